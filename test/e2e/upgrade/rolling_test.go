package upgrade

import (
	"cmp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/test/internal/workload"
)

// upgrade is an aged cluster that changes its binary under a load of plain writes and transactions.
type upgrade struct {
	t     *testing.T
	c     *proc.Cluster
	aged  *agedCluster
	plain *workload.Load
	txns  *txnWorkload
	// trimmed writes to a topic whose log start offsets keep rising, which must not move those of
	// any other topic.
	trimmed *workload.Load
}

func beginUpgrade(t *testing.T, released string) *upgrade {
	t.Helper()
	aged := newAgedCluster(t, released)
	c := aged.Cluster
	c.MustKctl("topic", "create", "t", "trimmed", "-p", "3", "-r", "3")
	u := &upgrade{t: t, c: c, aged: aged, plain: e2ekit.Drive(t, c, "t", 3, 300), txns: newTxnWorkload(t, c.BootstrapServers())}
	u.trimmed = e2ekit.Drive(t, c, "trimmed", 3, 50)
	u.txns.Start()
	u.progress()
	return u
}

func (u *upgrade) progress() {
	u.t.Helper()
	u.trimmed.AwaitAcks(3)
	u.trim()
	u.plain.AwaitAcks(50)
	u.txns.AwaitCommits(3)
	u.txns.RequireNoErrors()
}

func (u *upgrade) trim() {
	u.t.Helper()
	var ends kadm.Offsets
	for p := range int32(3) {
		ends.AddOffset("trimmed", p, -1, -1)
	}
	cl := u.trimmed.Client()
	defer cl.Close()
	testkit.Await(u.t, func() error {
		deleted, err := kadm.NewClient(cl).DeleteRecords(u.t.Context(), ends)
		return cmp.Or(err, deleted.Error())
	})
}

func (u *upgrade) restart(id int, binary string) {
	u.t.Helper()
	b := u.c.Broker(id)
	if b.Running() {
		b.Stop()
	}
	b.SetBinary(binary)
	b.Start()
	u.c.AwaitHealth()
	u.progress()
}

// removeTombstones lets compaction drop tombstones and markers once, while all brokers are up. A
// broker of the release that was down at that time would miss them.
func (u *upgrade) removeTombstones() {
	u.t.Helper()
	u.c.MustKctl("config", "set", "topic", tableTopic, "delete.retention.ms=1")
	u.txns.awaitRemoval()
	u.c.MustKctl("config", "unset", "topic", tableTopic, "delete.retention.ms")
}

// end stops the load, and checks that no client had an error and that all data is there.
func (u *upgrade) end() {
	u.t.Helper()
	u.plain.RequireNoErrors()
	u.plain.Verify(u.c.BootstrapServers()[0])
	u.txns.Stop()
	u.txns.check()
	u.aged.end()
}

// The rollback begins with a broker that was killed, and must first shut down cleanly.
func TestRollingUpgradeAndBack(t *testing.T) {
	testkit.SlowParallel(t)
	old, current := proc.PreviousReleaseBinary(t), proc.Binary(t)
	u := beginUpgrade(t, old)
	for id := 1; id <= 3; id++ {
		u.restart(id, current)
		u.aged.check()
	}
	u.txns.check()
	u.removeTombstones()
	u.c.Broker(2).Kill()
	u.c.Broker(2).Start()
	for _, id := range []int{2, 3, 1} {
		u.restart(id, old)
		u.txns.check()
	}
	proc.AwaitKctl(t, u.c, "\ncluster level 6\n", "cluster", "status")
	u.end()
}

// Each run opens what the previous one has written, after a clean shutdown and after a kill, and
// adds to it.
func TestDataMovesBetweenThePreviousReleaseAndThisBuild(t *testing.T) {
	testkit.SlowParallel(t)
	old := proc.PreviousReleaseBinary(t)
	const each = 300
	current := proc.Binary(t)
	b := proc.New(t, proc.Options{Settings: append([]string{"offsets.topic.num.partitions=2", "log.cleaner.delete.retention.ms=1"}, quickCleaner...)})
	var l *txnWorkload
	for i, binary := range []string{old, current, old, current, old, current} {
		b.SetBinary(binary)
		b.Start()
		written := uint64(i * each)
		cl := e2ekit.Client(t, b.Addr)
		if i == 0 {
			e2ekit.Create(t, cl, "t", 1, "segment.bytes", "1048576")
			e2ekit.Create(t, cl, "txn", 1)
			l = newTxnWorkload(t, []string{b.Addr})
		} else if at := e2ekit.CommittedOffset(t, b.Addr, "g"); at != int64(written) {
			t.Errorf("start %d: the group is at %d, want %d", i, at, written)
		}
		e2ekit.Produce(t, cl, "t", written, written+each, 2000)
		e2ekit.RequireNumbers(t, e2ekit.Read(t, b.Addr, "t"), written+each)
		testkit.Eventually(t, "the offset is committed", func() bool {
			return e2ekit.TryCommitOffset(e2ekit.Within(t), kadm.NewClient(cl), "g", int64(written+each)) == nil
		})
		cl.Close()
		l.awaitRemoval()
		l.check()
		e2ekit.AbortOneCommitOne(t, b.Addr, uint64(i))
		if i < 2 {
			b.Stop()
		} else {
			b.Kill()
		}
		if i >= 2 && binary == current { // a rollback needs a clean shutdown
			b.Start()
			b.Stop()
		}
	}
	if log := b.Log(); strings.Contains(log, "ERROR") || strings.Contains(log, "karst.cluster.level") {
		t.Error("a broker logged an error, or stumbled over the level")
	}
}
