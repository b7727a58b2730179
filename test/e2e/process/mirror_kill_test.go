package process

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/test/internal/workload"
)

// TestMirrorKilledAtRandom kills the leaders and controllers of both clusters in a random order,
// under transactional load. It kills more at random moments of the cutover and of the rollback.
func TestMirrorKilledAtRandom(t *testing.T) {
	testkit.SlowParallel(t)
	source, local := e2ekit.StartMirrorClusters(t, 3, 3, proc.Options{})
	source.CreateTopic("orders", 3)
	source.CreateTopic("table", 3, "cleanup.policy=compact", "segment.ms=1000", "min.cleanable.dirty.ratio=0.01")
	load := newTransactor(source, 3, 100, "orders", "table")
	load.Start()
	local.Mirror(0, "create", "old", "--from", source.BootstrapList())

	victims := []struct {
		name string
		site e2ekit.ClusterDriver
		id   func() int
	}{
		{"the source's leader", source, func() int { return leaderOf(t, source.Cluster, "orders") }},
		{"the source's controller", source, func() int { return controller(t, source.Cluster) }},
		{"the leader", local, func() int { return leaderOf(t, local.Cluster, "orders") }},
		{"the controller", local, func() int { return controller(t, local.Cluster) }},
	}
	for range repeats(1) {
		for _, i := range rand.Perm(len(victims)) {
			v := victims[i]
			id := v.id()
			t.Logf("kill %s, broker %d", v.name, id)
			v.site.Broker(id).Kill()
			verifying := launchMirror(local, "verify", "old", "--wait", "60s")
			load.AwaitCommits(3)
			e2ekit.RequireText(t, verifying.mustSucceed(t), "identical in both clusters")
			v.site.AwaitAllUp()
		}
	}
	load.Stop()
	load.Run(1)
	source.CommitOffset("orders", 5)

	// interrupted kills a command and a victim at some moment, and runs the command again.
	interrupted := func(within time.Duration, args ...string) {
		v, after := victims[rand.N(len(victims))], rand.N(within)
		t.Logf("kill kctl and %s %s into %s", v.name, after, args[0])
		id, job := v.id(), launchMirror(local, args...)
		time.Sleep(after)
		job.kill()
		v.site.Broker(id).Kill()
		launchMirror(local, args...).mustSucceed(t)
		v.site.AwaitAllUp()
	}
	compare := func(withOffsets bool) {
		checkTransactions(local, load, "orders", withOffsets)
		for p := range load.Partitions {
			here := local.CommittedRecords("orders", p)
			requireSameRecords(t, source.CommittedRecords("orders", p), here, withOffsets)
			there, here := tableOf(source.CommittedRecords("table", p)), local.CommittedRecords("table", p)
			if !maps.Equal(there, tableOf(here)) || len(there) == 0 {
				t.Fatalf("table-%d is %v at the source and %v here", p, there, tableOf(here))
			}
		}
	}
	interrupted(3*time.Second, "cutover", "old", "--freeze")
	compare(true)
	if got := local.CommittedOffset("orders"); got != 5 {
		t.Errorf("the group is at %d, want 5", got)
	}
	load.SwitchCluster(local.BootstrapServers())
	load.Run(12)
	interrupted(300*time.Millisecond, "back", "old")
	compare(false)
	local.AwaitMirrorEqual("old")
	load.SwitchCluster(source.BootstrapServers())
	load.Run(2)
	checkTransactions(source, load, "orders", false)
}

// tableOf returns the number of the last transaction for each key.
func tableOf(records []*kgo.Record) map[string]string {
	table := map[string]string{}
	for _, r := range records {
		table[string(r.Key)] = string(r.Headers[0].Value)
	}
	return table
}

// TestMirrorKilledAtEachStep holds one mirror at each step of the cutover, and later at each step
// of the rollback. It then kills kctl together with the controller, or with all brokers of both
// clusters.
func TestMirrorKilledAtEachStep(t *testing.T) {
	testkit.SlowParallel(t)
	holds := t.TempDir()
	source, local := e2ekit.StartMirrorClusters(t, 1, 3, proc.Options{
		Binary: proc.BinaryWithTag(t, "failpoint"), Env: []string{"KARST_TEST_FAILPOINTS=" + holds},
	})
	for _, victim := range []string{"controller", "all"} {
		s := &mirrorSteps{t: t, source: source, local: local, holds: holds, victim: victim}
		s.create()
		s.killAt([]string{"cutover-freeze", "cutover-check", "cutover-offsets", "cutover-stop", "cutover-finish"},
			"cutover", "--freeze")
		s.checkCutover()
		s.killAt([]string{"back-thaw", "back-marked", "back-sent", "back-offsets", "back-finish"}, "back")
		s.checkRollback()
	}
}

// mirrorSteps is five mirrors. Each has one topic and one group of its own name.
type mirrorSteps struct {
	t             *testing.T
	source, local e2ekit.ClusterDriver
	holds, victim string
	load          *workload.TxnProducer
}

// stepsLimit is the source's max.message.bytes. It makes the rollback take several batches.
const stepsLimit = "4000"

func (s *mirrorSteps) create() {
	s.load = newTransactor(s.source, 1, 500)
	for i := range 5 {
		name := fmt.Sprint(s.victim, i)
		s.source.CreateTopic(name, 1, "max.message.bytes="+stepsLimit)
		s.source.CommitOffset(name, 1)
		s.local.Mirror(0, "create", name, "--from", s.source.BootstrapList(), "--topics", name)
		s.load.Topics = append(s.load.Topics, name)
	}
	s.load.Run(6)
	for _, name := range s.load.Topics {
		s.source.CommitOffset(name, 4)
	}
}

// killAt runs a command for each mirror up to its step, kills, and runs it again.
func (s *mirrorSteps) killAt(steps []string, command ...string) {
	launch := func() (jobs []*mirrorJob) {
		for _, name := range s.load.Topics {
			jobs = append(jobs, launchMirror(s.local, append([]string{command[0], name}, command[1:]...)...))
		}
		return jobs
	}
	var files []string
	for i, name := range s.load.Topics {
		files = append(files, filepath.Join(s.holds, steps[i]+"."+name))
		if err := os.WriteFile(files[i], nil, 0o600); err != nil {
			s.t.Fatal(err)
		}
	}
	jobs := launch()
	for _, file := range files {
		testkit.Eventually(s.t, filepath.Base(file)+" is reached", func() bool {
			_, err := os.Stat(file + ".held")
			return err == nil
		})
	}
	victims := append(s.source.Brokers[:1:1], s.local.Brokers...)
	if s.victim == "controller" {
		victims = []*proc.Broker{s.local.Broker(controller(s.t, s.local.Cluster))}
	}
	for _, job := range jobs {
		job.kill()
	}
	for _, b := range victims {
		b.Kill()
	}
	release(s.t, s.holds)
	if s.victim == "all" {
		s.source.Start()
		s.local.Start()
	}
	for _, job := range launch() {
		job.mustSucceed(s.t)
	}
	s.local.AwaitAllUp()
}

func (s *mirrorSteps) requireSourceLimit(topic, want string) {
	s.t.Helper()
	got := s.source.MustKctl("config", "get", "topic", topic, "max.message.bytes", "-o", "go={{.value}}")
	if strings.TrimSpace(got) != want {
		s.t.Errorf("%s has max.message.bytes=%s at the source, want %s", topic, got, want)
	}
}

func (s *mirrorSteps) checkCutover() {
	for _, name := range s.load.Topics {
		here := s.local.CommittedRecords(name, 0)
		checkTransactions(s.local, s.load, name, true)
		requireSameRecords(s.t, here, s.source.CommittedRecords(name, 0), true)
		s.requireSourceLimit(name, "78")
		if got := s.local.CommittedOffset(name); got != 4 {
			s.t.Errorf("group %s is at %d, want 4", name, got)
		}
	}
	s.load.SwitchCluster(s.local.BootstrapServers())
	s.load.Run(12)
	for _, name := range s.load.Topics {
		here := s.local.CommittedRecords(name, 0)
		s.local.CommitOffset(name, here[len(here)-3].Offset)
	}
}

func (s *mirrorSteps) checkRollback() {
	for _, name := range s.load.Topics {
		there := s.source.CommittedRecords(name, 0)
		checkTransactions(s.source, s.load, name, false)
		requireSameRecords(s.t, there, s.local.CommittedRecords(name, 0), false)
		s.requireSourceLimit(name, stepsLimit)
		if got, want := s.source.CommittedOffset(name), there[len(there)-3].Offset; got != want {
			s.t.Errorf("group %s is at %d at the source, want %d", name, got, want)
		}
	}
}
