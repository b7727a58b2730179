package process

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// A released leader gets the request for a sync in the call for markers. It must neither hold the
// commit up nor write a marker, which would abort the open transaction.
func TestCommitThatNeedsASyncPassesAReleasedLeader(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 3)
	old := c.Broker(3)
	old.SetBinary(proc.Release(t, "0.2.0"))
	c.Start()
	c.AwaitHealth()
	for controller(t, c) == 3 {
		old.Stop()
		old.Start()
		c.AwaitHealth()
	}
	c.MustKctl("topic", "create", "synced", "--assignments", "0:1,2,3", "-c", "karst.durability=fsync")
	c.MustKctl("topic", "create", "old-leads", "--assignments", "0:3,1,2")
	c.MustKctl("topic", "create", "old-follows", "--assignments", "0:2,1,3")
	topics := []string{"synced", "old-leads", "old-follows"}
	cl := client(t, old.Addr, kgo.TransactionalID("x"), kgo.ConsumeTopics(topics...),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err := cl.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	for _, topic := range topics {
		produce(t, cl, topic, 0, 1, 20)
	}
	if err := cl.EndTransaction(within(t), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
	for range topics {
		if err := cl.PollRecords(within(t), 1).Err(); err != nil {
			t.Fatal(err)
		}
	}
}
