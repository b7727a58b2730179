package process

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

var largeGroupMembers = flag.Int("large-group", 3, "members of the large group, with 1 MB each")

func requestOnce[A kmsg.Response](t *testing.T, c *proc.Cluster, req kmsg.Request) (a A, err error) {
	cl, err := kgo.NewClient(kgo.SeedBrokers(c.BootstrapServers()...), kgo.RequestTimeoutOverhead(time.Minute))
	if err != nil {
		return a, err
	}
	defer cl.Close()
	resp, err := cl.Request(t.Context(), req)
	a, _ = resp.(A)
	return a, err
}

// formLargeGroup makes the stable classic group "sink". Its members are static, so another attempt
// replaces them.
func formLargeGroup(t *testing.T, c *proc.Cluster, subscription []byte) error {
	var wg sync.WaitGroup
	joined := make([]*kmsg.JoinGroupResponse, *largeGroupMembers)
	for i := range joined {
		wg.Go(func() {
			joined[i], _ = requestOnce[*kmsg.JoinGroupResponse](t, c, &kmsg.JoinGroupRequest{
				Group: "sink", SessionTimeoutMillis: 1_800_000, RebalanceTimeoutMillis: 20_000, ProtocolType: "test",
				InstanceID: new(fmt.Sprint(i)), Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "p", Metadata: subscription}},
			})
		})
	}
	wg.Wait()
	for _, j := range joined {
		if j == nil {
			return fmt.Errorf("not all %d members were answered", len(joined))
		}
	}
	errs := make([]error, len(joined))
	for i, j := range joined {
		wg.Go(func() {
			a, err := requestOnce[*kmsg.SyncGroupResponse](t, c, &kmsg.SyncGroupRequest{
				Group: "sink", Generation: j.Generation, MemberID: j.MemberID, ProtocolType: j.ProtocolType, Protocol: j.Protocol,
			})
			errs[i] = testkit.ErrorUnless(err == nil && a.ErrorCode == 0, "SyncGroup: %+v, %v", a, err)
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}

func TestLargeGroupsSurviveCompactionAndARestart(t *testing.T) {
	testkit.SlowParallel(t)
	store := "karst.store=file://" + t.TempDir()
	c := proc.NewCluster(t, 3, store, "karst.backup=true", "offsets.topic.num.partitions=1",
		fmt.Sprint("group.initial.rebalance.delay.ms=", 500+50**largeGroupMembers), "log.cleaner.backoff.ms=200")
	c.Start()

	// Every offset's key repeats the group's id, so 40 offsets exceed a producer's batch.
	kept, deleted := strings.Repeat("k", 30_000), strings.Repeat("d", 30_000)
	c.MustShell("kctl topic create t -p 40")
	for _, id := range []string{kept, deleted} {
		c.MustShell("seq -f t,%g,0 0 39 | kctl group import " + id + " --yes")
	}
	c.MustShell("kctl config set topic __consumer_offsets segment.ms=100 min.cleanable.dirty.ratio=0")
	subscription := bytes.Repeat([]byte("s"), 1_000_000)
	testkit.AwaitCostly(t, func() error { return formLargeGroup(t, c, subscription) })
	c.MustKctl("group", "reset", kept, "--to", "earliest", "--yes")
	c.MustKctl("group", "delete", deleted, "--yes")
	testkit.AwaitCostly(t, func() error {
		c.MustShell("echo t,0,0 | kctl group import rolls-the-segment --yes")
		c.MustKctl("backup", "create") // compaction waits for the upload
		removed := c.Broker(1).Metric("karst_storage_cleaner_removed_bytes_total")
		return testkit.ErrorUnless(removed > 2e6, "compaction has removed %v bytes", removed)
	})
	c.MustShell("kctl backup verify --deep")
	intact := func() error {
		a, err := requestOnce[*kmsg.DescribeGroupsResponse](t, c, &kmsg.DescribeGroupsRequest{Groups: []string{"sink", deleted}})
		if err != nil {
			return err
		}
		members := a.Groups[0].Members
		offsets, _, _ := c.Kctl("group", "export", kept, "-o", "go={{.partition}}")
		n := len(strings.Fields(offsets))
		return testkit.ErrorUnless(len(members) == *largeGroupMembers && bytes.Equal(members[0].ProtocolMetadata, subscription) &&
			n == 40 && a.Groups[1].State == "Dead", "%d members, %d offsets, %q", len(members), n, a.Groups[1].State)
	}
	testkit.AwaitCostly(t, intact)

	c.Stop()
	c.Start()
	testkit.AwaitCostly(t, intact)
	c.MustKctl("group", "delete", kept, "--yes")
}
