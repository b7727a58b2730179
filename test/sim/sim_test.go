package sim

import (
	"flag"
	"io"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
)

var (
	seeds = flag.Int("seeds", 40, "how many seeds to run")
	first = flag.Uint64("first", 1, "the first seed")
	more  = flag.Int("more", 1, "how many times as many worlds each scenario runs")
	one   = flag.Uint64("seed", 0, "run only this seed, and print a trace")
)

// regressions are seeds that once found a bug in the product or in the simulator.
var regressions = []uint64{
	8, 14, 31, 42, 60, 73, 91, 272, 314, 1959, 3000205, 6000327, 7000012, 7000296, 7000372, 7000448, 7002080,
	8000149, 10000062, 24000465, 25000070, 26000731, 27000300, 64000476, 128000230, 128000379,
}

// randomOptionsWithDurability gives three of four worlds the default karst.durability=fsync. The regressions
// keep cache, with which they were found.
func randomOptionsWithDurability(seed uint64) Options {
	o := RandomOptions(seed)
	o.Fsync = seed%4 != 0 && !slices.Contains(regressions, seed)
	return o
}

// TestSimulation runs many seeds, and a fraction as many with each of these features: transactions,
// compaction, both, a mirror, an object store, a journal and racks. A failure names its seed, and
// `go test ./test/sim -run TestSimulation -seed=N` prints the full trace.
func TestSimulation(t *testing.T) {
	if *one != 0 {
		r := Run(randomOptionsWithDurability(*one), os.Stdout)
		t.Logf("%s: %d events, trace %x, %d acknowledged", r.Options, r.Events, r.Trace, r.Acked)
		if r.Err != nil {
			t.Fatalf("seed %d: %v", *one, r.Err)
		}
		return
	}
	all, n := append([]uint64(nil), regressions...), *seeds
	if testing.Short() {
		n = 5
	}
	for i := range n {
		all = append(all, *first+uint64(i))
	}
	for _, features := range []uint64{TransactionSeedBase, CompactionSeedBase, TransactionSeedBase + CompactionSeedBase} {
		for i := range n / 5 {
			if *first < TransactionSeedBase { // a higher seed selects its own features
				all = append(all, features+*first+uint64(i))
			}
		}
	}
	for i := range uint64(n / 5) {
		if *first < TransactionSeedBase {
			all = append(all, MirrorSeedBase+i%4*TransactionSeedBase+*first+i, ObjectStoreSeedBase+i%4*TransactionSeedBase+*first+i)
			all = append(all, ZoneSeedBase+i%4*TransactionSeedBase+*first+i, DiskLossSeedBase+*first+i, RetentionSeedBase+*first+i)
		}
	}
	for i := range uint64(n / 3) {
		if *first < TransactionSeedBase {
			all = append(all, JournalSeedBase+i%12*TransactionSeedBase+*first+i)
		}
	}
	began := time.Now()
	var worlds []Options
	for _, seed := range all {
		worlds = append(worlds, randomOptionsWithDurability(seed))
	}
	sum := runAll(t, worlds)
	took := time.Since(began)
	t.Logf("%d seeds in %s, %.1f simulated hours, %d faults, %d events, %.0f a second", len(all),
		took.Round(time.Second), sum.Simulated.Hours(), sum.Faults, sum.Events, float64(sum.Events)/took.Seconds())
	t.Logf("%d records acknowledged, %d partitions lost what nobody could keep", sum.Acked, sum.UnavoidableLosses)
	t.Logf("%d transactions committed, %d lost markers written, %d passes of compaction, %d replicas copied again",
		sum.Commits, sum.MarkerRewrites, sum.CompactionPasses, sum.Rebuilds)
	t.Logf("archives: %+v", sum.ArchiveCounts)
}

// runAll runs worlds in parallel on all processors. Each world uses one goroutine.
func runAll(t *testing.T, all []Options) (sum Result) {
	var mu sync.Mutex
	var next, broken atomic.Int64
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for {
				i := int(next.Add(1) - 1)
				if i >= len(all) || broken.Load() >= 10 {
					return
				}
				r := Run(all[i], nil)
				if r.Err != nil {
					broken.Add(1)
					t.Errorf("seed %d: %v\n%s", all[i].Seed, r.Err, r.Options)
				}
				if i%100 == 0 { // checks that a seed replays exactly
					if again := Run(all[i], io.Discard); again.Trace != r.Trace {
						t.Errorf("seed %d: two runs have traces %x and %x", all[i].Seed, r.Trace, again.Trace)
					}
				}
				mu.Lock()
				sum.add(r)
				mu.Unlock()
			}
		})
	}
	workers.Wait()
	return sum
}

func (r *Result) add(o Result) {
	r.Events += o.Events
	r.Faults += o.Faults
	r.Acked += o.Acked
	r.Commits += o.Commits
	r.PipelinedTxns += o.PipelinedTxns
	r.CompactionPasses += o.CompactionPasses
	r.MarkerRewrites += o.MarkerRewrites
	r.JournalReplays += o.JournalReplays
	r.Rebuilds += o.Rebuilds
	r.Rewinds += o.Rewinds
	r.KeyComparisons += o.KeyComparisons
	r.Uploads += o.Uploads
	r.Fenced += o.Fenced
	r.Merges += o.Merges
	r.Restarts += o.Restarts
	r.Repairs += o.Repairs
	r.Backups += o.Backups
	r.Collected += o.Collected
	r.HandedOver += o.HandedOver
	r.HeldWrites += o.HeldWrites
	r.ExpiredHolds += o.ExpiredHolds
	r.UnavoidableLosses += o.UnavoidableLosses
	r.Simulated += o.Simulated
}

// withEachDurability returns a world whose brokers use cache, and for every second seed the same world
// with fsync. Most faults can do more harm under cache.
func withEachDurability(o Options) []Options {
	if o.Seed%2 == 0 || o.MixedDurability {
		return []Options{o}
	}
	synced := o
	synced.Fsync = true
	return []Options{o, synced}
}

// runBiased runs worlds in which a few faults happen repeatedly.
func runBiased(t *testing.T, n int, change func(Options) Options) {
	t.Helper()
	testkit.Slow(t)
	var traceOut io.Writer
	from := *first
	if *one != 0 {
		from, n, traceOut = *one, 1, os.Stdout
	}
	for i := range n {
		for _, o := range withEachDurability(change(RandomOptions(from + uint64(i)))) {
			if r := Run(o, traceOut); r.Err != nil {
				t.Fatalf("seed %d: %v\n%s", o.Seed, r.Err, o)
			}
		}
	}
}

// The members of a proposed or committed ISR count for the high watermark, even if the leader has
// not learned of the commit yet.
func TestLeaderCrashDuringISRChangeLosesNoRecord(t *testing.T) {
	runBiased(t, 40, func(o Options) Options {
		o = o.WithOnlyFaults(FaultFalseFencing)
		o.FailOnISRExpansion, o.RaftLag, o.MaxLag = true, 500*time.Millisecond, 300*time.Millisecond
		return o
	})
}

// A broker with an empty disk is not assumed to have its former records.
func TestBrokerWithEmptyDiskIsNotTrusted(t *testing.T) {
	runBiased(t, 200, func(o Options) Options {
		o = o.WithOnlyFaults(FaultWipeDisk)
		o.FailOnISRExpansion, o.FaultEvery, o.MaxLag, o.ProduceInterval = true, time.Second, 5*time.Second, time.Second // mostly idle
		return o
	})
}

// Records that only the last member of the ISR has are not committed.
func TestLastReplicaStandingCommitsNothingAlone(t *testing.T) {
	runBiased(t, 40, func(o Options) Options {
		o = o.WithOnlyFaults(FaultLastReplicaFails)
		o.Brokers, o.FaultPeriod, o.FaultEvery = 5, 8*time.Second, 3*time.Second // a majority of the quorum stays
		return o
	})
}

// With karst.durability=fsync, no acknowledged record is lost, whichever brokers lose power.
func TestSyncedRecordsSurvivePowerLoss(t *testing.T) {
	runBiased(t, 40, func(o Options) Options {
		o = o.WithOnlyFaults(FaultPowerLossAll, FaultPowerLoss, FaultPowerLoss, FaultIsolate)
		o.Topics = []TopicOptions{{2, 3, 2, true, false}, {1, 1, 1, true, false}}
		return o
	})
}

// The log start advances on all replicas, and never past the committed records.
func TestDeleteRecordsAdvancesLogStartOnAllReplicas(t *testing.T) {
	runBiased(t, 40, func(o Options) Options {
		return o.WithOnlyFaults(FaultTrim, FaultTrim, FaultKill, FaultIsolate, FaultWipeDisk, FaultPowerLoss)
	})
}

// One corrupt replica of three, together with kill -9 of all brokers, loses nothing, in whichever
// order the brokers return.
func TestCorruptReplicaLosesNoRecord(t *testing.T) {
	runBiased(t, max(60, *seeds), func(o Options) Options {
		o = o.WithOnlyFaults(FaultCorruptReplica)
		o.Brokers = 3 + 2*int(o.Seed%2) // with five, a quorum fences the intact replicas before they return
		return o
	})
}

// Data that a failed sync left in the page cache is not acknowledged after a restart.
func TestFailedSyncIsNotAcknowledgedAfterRestart(t *testing.T) {
	runBiased(t, 40, func(o Options) Options {
		o = o.WithOnlyFaults(FaultFailedSync, FaultFailedSync, FaultPowerLossAll)
		o.Topics = []TopicOptions{{2, 3, 2, true, false}, {1, 1, 1, true, false}}
		return o
	})
}

// An unconfirmed leader or coordinator never makes a client rewind. This test covers a leader that
// does not know that it was replaced.
func TestStaleLeaderRewindsNoConsumer(t *testing.T) {
	runBiased(t, 20, func(o Options) Options {
		o = o.WithOnlyFaults(FaultDropInbound)
		o.FaultPeriod, o.FaultEvery = 10*time.Second, 4*time.Second
		return o
	})
}

// Replicas outside a leader's ISR may form a new ISR without it.
func TestStaleLeaderWithSmallISRRewindsNoConsumer(t *testing.T) {
	runBiased(t, 10, func(o Options) Options {
		o = o.WithOnlyFaults(FaultStaleLeader)
		o.FaultPeriod, o.FaultEvery, o.MaxLag = 10*time.Second, 4*time.Second, 300*time.Millisecond
		o.AcksAll = true
		return o
	})
}

// No replica deletes a committed record, and every known loss is reported.
func TestDiskLossIsNeverSilent(t *testing.T) {
	runBiased(t, 150**more, func(o Options) Options { return o.WithDiskLoss() })
}

// A replica that has deleted records on its own is refilled, even if it is the leader.
func TestEmptiedReplicaIsRebuilt(t *testing.T) {
	runBiased(t, 10**more, func(o Options) Options {
		o = o.WithOnlyFaults(FaultEmptiedReplica)
		o.Consumers, o.AcksAll, o.RaftLag, o.MaxLag = 0, true, 0, 5*time.Second
		return o
	})
}

// One broker's defaults or clock neither delete a record early, nor keep it indefinitely.
func TestMisconfiguredBrokerDoesNotAffectRetention(t *testing.T) {
	runBiased(t, 20**more, Options.WithMisconfiguredBroker)
}
