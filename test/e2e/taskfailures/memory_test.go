package taskfailures

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestMemoryOverTheLimitIsReported(t *testing.T) {
	testkit.SlowParallel(t)
	s := &testCluster{T: t, Cluster: proc.NewCluster(t, 1, "karst.memory.limit=64MiB"), part: taskhealth.KindMemory}
	s.Start()
	const partitions = 100
	s.MustKctl("topic", "create", "t", "-p", fmt.Sprint(partitions))
	s.AwaitNoFinding("memory-over-limit")
	admin := kadm.NewClient(s.client())
	var groups []string
	for g := range 170 { // 68 MB
		var offsets kadm.Offsets
		for p := range int32(partitions) {
			offsets.Add(kadm.Offset{Topic: "t", Partition: p, Metadata: fmt.Sprintf("%04000d", g*partitions+int(p))})
		}
		groups = append(groups, fmt.Sprint("g", g))
		s.must(admin.CommitAllOffsets(s.timeoutContext(), groups[g], offsets))
	}
	testkit.AwaitCostly(t, func() error {
		return testkit.ErrorUnless(s.metric("karst_background_failures") == 1, "the metric does not show one failure")
	})
	found, status, _ := s.Findings("memory-over-limit")
	if status != 10 || len(found) != 1 || !strings.Contains(found[0].Evidence, "the largest share is used by groups") {
		t.Errorf("status %d: %+v", status, found)
	}
	if !strings.Contains(s.Broker(1).Log(), "memory usage exceeds its memory limit") {
		t.Error("the log does not say so")
	}
	deleted, err := admin.DeleteGroups(s.timeoutContext(), groups...)
	s.must(err)
	s.must(deleted.Error())
	s.AwaitNoFinding("memory-over-limit")
	s.awaitRecovery()
}
