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
	one   = flag.Uint64("seed", 0, "run this seed alone and tell what happens")
)

// regressions are seeds that found something once, in the product or in the simulator.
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

// TestSimulation runs many seeds, and a part as many with transactions, compaction, both,
// a source, a store, a journal and racks. A failure names its seed:
// go test ./test/sim -run TestSimulation -seed=N tells all.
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
	for _, features := range []uint64{TransactionSeeds, CompactionSeeds, TransactionSeeds + CompactionSeeds} {
		for i := range n / 5 {
			if *first < TransactionSeeds { // a higher one has chosen its features
				all = append(all, features+*first+uint64(i))
			}
		}
	}
	for i := range uint64(n / 5) {
		if *first < TransactionSeeds {
			all = append(all, MirrorSeeds+i%4*TransactionSeeds+*first+i, StoreSeeds+i%4*TransactionSeeds+*first+i)
			all = append(all, ZoneSeeds+i%4*TransactionSeeds+*first+i, DiskLossSeeds+*first+i, RetentionSeeds+*first+i)
		}
	}
	for i := range uint64(n / 3) {
		if *first < TransactionSeeds {
			all = append(all, JournalSeeds+i%12*TransactionSeeds+*first+i)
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

// runAll runs worlds on all processors; each world by itself is on one goroutine.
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
				if i%100 == 0 { // a seed replays bit for bit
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

// runBiased runs worlds in which a few faults happen again and again.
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

// TestLeaderCrashDuringISRChangeLosesNoRecord: members of a set that is proposed or committed count for the high watermark
// although the leader has not heard of it yet.
func TestLeaderCrashDuringISRChangeLosesNoRecord(t *testing.T) {
	runBiased(t, 40, func(o Options) Options {
		o = o.WithOnlyFaults(FalseFencing)
		o.FailOnISRExpansion, o.RaftLag, o.MaxLag = true, 500*time.Millisecond, 300*time.Millisecond
		return o
	})
}

// TestBrokerWithEmptyDiskIsNotTrusted: a broker with an empty disk is not taken for what it was before.
func TestBrokerWithEmptyDiskIsNotTrusted(t *testing.T) {
	runBiased(t, 200, func(o Options) Options {
		o = o.WithOnlyFaults(WipeDisk)
		o.FailOnISRExpansion, o.FaultEvery, o.MaxLag, o.ProduceInterval = true, time.Second, 5*time.Second, time.Second // mostly idle
		return o
	})
}

// TestLastReplicaStandingCommitsNothingAlone: what only the last of the in-sync set has is not committed.
func TestLastReplicaStandingCommitsNothingAlone(t *testing.T) {
	runBiased(t, 40, func(o Options) Options {
		o = o.WithOnlyFaults(LastReplicaFails)
		o.Brokers, o.FaultPeriod, o.FaultEvery = 5, 8*time.Second, 3*time.Second // a majority of the quorum stays
		return o
	})
}

// TestSyncedRecordsSurvivePowerLoss: with karst.durability=fsync nothing acknowledged is lost, whoever loses power.
func TestSyncedRecordsSurvivePowerLoss(t *testing.T) {
	runBiased(t, 40, func(o Options) Options {
		o = o.WithOnlyFaults(PowerLossAll, PowerLoss, PowerLoss, Isolate)
		o.Topics = []TopicOptions{{2, 3, 2, true, false}, {1, 1, 1, true, false}}
		return o
	})
}

// TestDeleteRecordsAdvancesLogStartOnAllReplicas: the log start moves on all replicas, and never past what is committed.
func TestDeleteRecordsAdvancesLogStartOnAllReplicas(t *testing.T) {
	runBiased(t, 40, func(o Options) Options { return o.WithOnlyFaults(Trim, Trim, Kill, Isolate, WipeDisk, PowerLoss) })
}

// TestCorruptReplicaLosesNoRecord: one damaged replica of three and kill -9 of all lose nothing, in whichever order brokers return.
func TestCorruptReplicaLosesNoRecord(t *testing.T) {
	runBiased(t, max(60, *seeds), func(o Options) Options {
		o = o.WithOnlyFaults(CorruptReplica)
		o.Brokers = 3 + 2*int(o.Seed%2) // of five, a quorum fences the sound replicas before they return
		return o
	})
}

// TestFailedSyncIsNotAcknowledgedAfterRestart: what a failed sync left in the page cache is not acknowledged after a restart.
func TestFailedSyncIsNotAcknowledgedAfterRestart(t *testing.T) {
	runBiased(t, 40, func(o Options) Options {
		o = o.WithOnlyFaults(FailedSync, FailedSync, PowerLossAll)
		o.Topics = []TopicOptions{{2, 3, 2, true, false}, {1, 1, 1, true, false}}
		return o
	})
}

// TestStaleLeaderRewindsNoConsumer: a leader that was replaced without knowing sends no consumer back.
//
// An unconfirmed leader or coordinator never makes a client rewind.
func TestStaleLeaderRewindsNoConsumer(t *testing.T) {
	runBiased(t, 20, func(o Options) Options {
		o = o.WithOnlyFaults(DropInbound)
		o.FaultPeriod, o.FaultEvery = 10*time.Second, 4*time.Second
		return o
	})
}

// TestStaleLeaderWithSmallISRRewindsNoConsumer: replicas outside a leader's ISR may form an ISR elsewhere.
func TestStaleLeaderWithSmallISRRewindsNoConsumer(t *testing.T) {
	runBiased(t, 10, func(o Options) Options {
		o = o.WithOnlyFaults(StaleLeader)
		o.FaultPeriod, o.FaultEvery, o.MaxLag = 10*time.Second, 4*time.Second, 300*time.Millisecond
		o.AcksAll = true
		return o
	})
}

// TestDiskLossIsNeverSilent: no replica deletes a committed record, and no known loss goes untold.
func TestDiskLossIsNeverSilent(t *testing.T) {
	runBiased(t, 150**more, func(o Options) Options { return o.WithDiskLoss() })
}

// TestEmptiedReplicaIsRebuilt: a replica that has deleted records on its own word is filled again, also if
// it leads.
func TestEmptiedReplicaIsRebuilt(t *testing.T) {
	runBiased(t, 10**more, func(o Options) Options {
		o = o.WithOnlyFaults(EmptiedReplica)
		o.Consumers, o.AcksAll, o.RaftLag, o.MaxLag = 0, true, 0, 5*time.Second
		return o
	})
}

// TestMisconfiguredBrokerDoesNotAffectRetention: one broker's defaults or clock neither delete a record early, nor keep it for ever.
func TestMisconfiguredBrokerDoesNotAffectRetention(t *testing.T) {
	runBiased(t, 20**more, Options.WithMisconfiguredBroker)
}
