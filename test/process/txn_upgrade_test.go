package process

import (
	"fmt"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// A producer that keeps its epoch has a transaction open across each restart. The new brokers keep
// decisions whose markers old leaders wrote, and none of those may end the open transaction.
func TestTransactionsOfOneEpochDuringAnUpgrade(t *testing.T) {
	testkit.SlowParallel(t)
	old, current := proc.Release(t, "0.2.0"), proc.Binary(t)
	c := proc.NewClusterOf(t, 3, func(int) proc.Options { return proc.Options{Binary: old} })
	c.Start()
	c.AwaitHealth()
	c.MustKctl("topic", "create", "t", "--assignments", "0:1,2,3")
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.Produce.Int16(), 10)
	versions.SetMaxKeyVersion(kmsg.EndTxn.Int16(), 3)
	cl := client(t, "", kgo.SeedBrokers(c.Bootstrap()...), kgo.TransactionalID("x"), kgo.MaxVersions(versions),
		kgo.RequestRetries(3000), kgo.ConsumeTopics("t"), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.TransactionTimeout(10*time.Minute))
	var next uint64
	var committed []uint64
	transact := func(commit bool, meanwhile func()) {
		t.Helper()
		if err := cl.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		produce(t, cl, "t", next, next+1, 20)
		meanwhile()
		produce(t, cl, "t", next+1, next+2, 20)
		if err := cl.EndTransaction(within(t), kgo.TransactionEndTry(commit)); err != nil {
			t.Fatal(err)
		}
		next += 2
		if commit {
			committed = append(committed, next-2, next-1)
		}
	}
	restart := func(id int, binary string, commit bool) {
		t.Helper()
		transact(!commit, func() {})
		transact(commit, func() {
			b := c.Broker(id)
			b.Stop()
			b.SetBinary(binary)
			b.Start()
			c.AwaitHealth()
		})
	}
	restart(1, current, false)

	// The release opens a snapshot that holds kept decisions.
	initMany(t, c.Bootstrap(), 5000)
	testkit.Eventually(t, "a decision is kept", func() bool { return c.Broker(1).Metric("karst_txn_kept_ids") == 1 })
	restart(1, old, true)
	found := 0
	for _, pattern := range []string{"*/snapshots/*", "*/*/snapshots/*", "*/*/*/snapshots/*"} {
		paths, _ := filepath.Glob(filepath.Join(c.Broker(1).Data, pattern))
		found += len(paths)
	}
	if found == 0 {
		t.Error("the stop left no snapshot")
	}

	restart(1, current, false)
	restart(2, current, true)
	restart(3, current, false)
	transact(true, func() {})
	for _, want := range committed {
		fetches := cl.PollRecords(within(t), 1)
		if err := fetches.Err(); err != nil {
			t.Fatal(err)
		}
		if got := number(t, fetches.Records()[0].Value); got != want {
			t.Fatalf("read %d in the place of %d, of %v", got, want, committed)
		}
	}
	for id := 1; id <= 3; id++ {
		b := c.Broker(id)
		testkit.Eventually(t, "all decisions are released", func() bool { return b.Metric("karst_txn_kept_ids") == 0 })
		if n := b.Metric("karst_txn_markers_rewritten_total"); n != 0 {
			t.Errorf("broker %d wrote %v markers again, and none was lost", id, n)
		}
	}
}

// initMany registers transactional ids. A connection serves one at a time, so it uses many.
func initMany(t *testing.T, seeds []string, n int) {
	const connections = 50
	var all sync.WaitGroup
	for i := range connections {
		cl := client(t, "", kgo.SeedBrokers(seeds...))
		all.Go(func() {
			defer cl.Close()
			ctx := within(t)
			for j := i; j < n; j += connections {
				req := kmsg.NewPtrInitProducerIDRequest()
				req.TransactionalID, req.TransactionTimeoutMillis = kmsg.StringPtr(fmt.Sprint("job-", j)), 60_000
				if resp, err := req.RequestWith(ctx, cl); err != nil || resp.ErrorCode != 0 {
					t.Errorf("InitProducerId: %+v, %v", resp, err)
					return
				}
			}
		})
	}
	all.Wait()
}
