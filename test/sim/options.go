package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/karstlog/karst/txn"
)

// Options configures a run. RandomOptions derives them from a seed, and a test may change them.
type Options struct {
	Seed    uint64
	Brokers int
	Racks   string // one letter for each broker, or empty
	Topics  []TopicOptions
	// Producers and Consumers run while faults are injected, for FaultPeriod. Then all faults end.
	Producers, Consumers int
	FaultPeriod          time.Duration
	MaxLag               time.Duration // replica.lag.time.max.ms
	FaultEvery           time.Duration // on average
	Faults               []Fault       // the possible faults; repeating one makes it more likely
	AcksAll              bool          // all producers use acks=all
	LeaderAcks           bool          // the first producer uses acks=1
	RaftLag              time.Duration // how late brokers may learn what the quorum committed
	ProduceInterval      time.Duration // between the batches of a producer; 0: random for each
	FailOnISRExpansion   bool          // see injector.failOnISRExpansion
	FetchBytes           int           // of a follower
	SegmentBytes         int32
	Journal              bool // small syncs go to the brokers' journals
	DiskLoss             bool // see faults_disk_loss.go
	MisconfiguredBroker  bool // see retention.go
	Fsync                bool // the brokers' default is karst.durability=fsync; RandomOptions leaves it at cache
	MixedDurability      bool // each run of a broker picks that default at random, and topics change theirs

	TxnProducers      int     // transactional ids; every second one bumps its epoch with each transaction
	PowerLossAfterTxn float64 // share of the transactions after whose end all brokers lose power
	TxnRules          txn.StateMachine
	DeleteRetention   time.Duration // delete.retention.ms of compacted topics; 0: no cleaner runs

	Source *MirrorSourceOptions // nil: the topics are local
	Store  *ObjectStoreOptions  // nil: nothing is archived
}

// TopicOptions describe a topic.
type TopicOptions struct {
	Partitions, Replicas, MinInsync int
	Fsync                           bool // karst.durability=fsync, whatever the brokers' default is
	Compact                         bool
}

// The millions of a seed are a bit set of its world's features. For example, seed 3,000,017 has
// transactions and compaction.
const (
	TransactionSeedBase = 1_000_000
	CompactionSeedBase  = 2_000_000
	MirrorSeedBase      = 4_000_000
	ObjectStoreSeedBase = 8_000_000 // not together with a mirror
	JournalSeedBase     = 16_000_000
	ZoneSeedBase        = 32_000_000
	DiskLossSeedBase    = 64_000_000  // with no other feature
	RetentionSeedBase   = 128_000_000 // likewise
)

// RandomOptions derives options from a seed.
func RandomOptions(seed uint64) Options {
	rng := rand.New(rand.NewPCG(seed, 1))
	o := Options{
		Seed: seed, Brokers: []int{3, 3, 3, 5, 4}[rng.IntN(5)], Producers: 1 + rng.IntN(3), Consumers: 1 + rng.IntN(2),
		FaultPeriod: time.Duration(3+rng.IntN(8)) * time.Second, MaxLag: time.Duration(300+rng.IntN(1500)) * time.Millisecond,
		FaultEvery: time.Duration(200+rng.IntN(1500)) * time.Millisecond, FetchBytes: 2048, SegmentBytes: 4096,
	}
	o.Topics = append(o.Topics, TopicOptions{1 + rng.IntN(2), 3, 2, rng.IntN(4) == 0, false})
	if rng.IntN(3) == 0 {
		o.Topics = append(o.Topics, TopicOptions{1, 1 + rng.IntN(3), 1, rng.IntN(4) == 0, false})
	}
	if rng.IntN(4) == 0 {
		o.RaftLag = time.Duration(rng.IntN(400)) * time.Millisecond
	}
	o.Journal = seed/JournalSeedBase%2 == 1
	all := allFaults()
	for range 2 + rng.IntN(len(all)) {
		o.Faults = append(o.Faults, all[rng.IntN(len(all))])
	}
	if seed/TransactionSeedBase%2 == 1 {
		o = o.WithTransactions()
	}
	if seed/CompactionSeedBase%2 == 1 {
		o = o.WithCompaction()
	}
	if seed/MirrorSeedBase%2 == 1 {
		o = o.WithMirror()
	} else if seed/ObjectStoreSeedBase%2 == 1 {
		o = o.WithObjectStore()
	}
	if seed/ZoneSeedBase%2 == 1 {
		o = o.WithZones()
	}
	if seed/DiskLossSeedBase%2 == 1 {
		o = o.WithDiskLoss()
	}
	if seed/RetentionSeedBase%2 == 1 {
		o = o.WithMisconfiguredBroker()
	}
	return o
}

// WithDiskLoss changes the disks of stopped brokers: a disk returns empty, older, with a partition
// missing, or with a repaired log. The seed selects among all combinations of up to three replicas
// and min.insync.replicas.
func (o Options) WithDiskLoss() Options {
	rng := rand.New(rand.NewPCG(o.Seed, 7))
	size := [][2]int{{1, 1}, {2, 1}, {2, 2}, {3, 1}, {3, 2}, {3, 3}, {3, 1}}[o.Seed%7]
	o.Topics = []TopicOptions{{Partitions: 2, Replicas: size[0], MinInsync: size[1]}}
	o.DiskLoss, o.AcksAll, o.Consumers, o.Producers = true, true, 0, 1
	o.Brokers, o.ProduceInterval = []int{3, 5, 5}[rng.IntN(3)], time.Duration(20+rng.IntN(500))*time.Millisecond
	o.FaultPeriod, o.FaultEvery = 12*time.Second, time.Duration(500+rng.IntN(1500))*time.Millisecond
	o.Faults = []Fault{FaultKill, FaultKillAll, FaultRestart, FaultIsolate, FaultSnapshotDisks}
	for range 4 {
		o.Faults = append(o.Faults, []Fault{FaultEmptyDisk, FaultOlderDisk, FaultOlderDisk, FaultMissingLog, FaultRepairedLog}[rng.IntN(5)])
	}
	return o
}

// WithZones puts the brokers into three racks, and adds the faults that impair a broker. Detecting
// those takes seconds, so these worlds run longer and have fewer faults per second.
func (o Options) WithZones() Options {
	o.Racks = "abcab"[:o.Brokers]
	o.FaultPeriod, o.FaultEvery, o.ProduceInterval = 30*time.Second, 2*time.Second, 100*time.Millisecond
	for range 1 + len(o.Faults)/4 {
		o.Faults = append(slices.Clip(o.Faults), FaultClosedPort, FaultCutLinks, FaultLostPackets, FaultSlowDisk)
	}
	return o
}

// WithOnlyFaults returns a short world of three brokers in which only the given faults occur, and
// occur often.
func (o Options) WithOnlyFaults(faults ...Fault) Options {
	o.Brokers, o.Topics, o.Faults = 3, []TopicOptions{{Partitions: 2, Replicas: 3, MinInsync: 2}}, faults
	o.FaultEvery, o.FaultPeriod = 400*time.Millisecond, 5*time.Second
	return o
}

// WithTransactions adds transactional producers of both protocols, and more power losses. Some of
// these worlds have one broker, few epochs for a producer id, or transactional ids that expire
// almost immediately.
func (o Options) WithTransactions() Options {
	rng := rand.New(rand.NewPCG(o.Seed, 3))
	o.TxnProducers, o.Producers, o.Consumers = 2+rng.IntN(2), 1, 1
	o.FaultPeriod = min(o.FaultPeriod, 6*time.Second)
	for range 1 + len(o.Faults)/2 {
		o.Faults = append(slices.Clip(o.Faults), []Fault{
			FaultPowerLoss, FaultPowerLossAll, FaultPowerLossAll, FaultRaftElection, FaultDelayedSync, FaultOnlyLeaderSyncs,
		}[rng.IntN(6)])
	}
	if rng.IntN(4) == 0 {
		o.TxnRules.MaxEpoch = 4
	}
	if rng.IntN(4) == 0 {
		o.TxnRules.Expiry = 100 * time.Millisecond
	}
	if rng.IntN(3) == 0 {
		o.PowerLossAfterTxn = 0.05
	}
	if rng.IntN(5) == 0 {
		o.Brokers, o.Topics = 1, []TopicOptions{{Partitions: 2, Replicas: 1, MinInsync: 1}}
	}
	return o
}

// WithCompaction compacts all topics, and adds long broker outages and elections.
func (o Options) WithCompaction() Options {
	rng := rand.New(rand.NewPCG(o.Seed, 4))
	o.Topics = slices.Clone(o.Topics)
	for i := range o.Topics {
		o.Topics[i].Compact = true
	}
	o.DeleteRetention = time.Duration(1+rng.IntN(300)) * time.Millisecond
	o.FetchBytes, o.SegmentBytes = 256<<rng.IntN(4), 1024
	o.FaultPeriod, o.Consumers = min(o.FaultPeriod, 6*time.Second), 1
	for range 1 + len(o.Faults)/2 {
		o.Faults = append(slices.Clip(o.Faults), []Fault{
			FaultLongOutage, FaultLongOutage, FaultStaleTailReturns, FaultOnlyFollowersSync,
			FaultKillLeader, FaultStaleLeader,
		}[rng.IntN(6)])
	}
	return o
}

// WithMirror makes the topics mirror topics. The source replaces the clients. Its faults replace
// those that need clients, and those that a mirror topic would reject.
func (o Options) WithMirror() Options {
	rng := rand.New(rand.NewPCG(o.Seed, 5))
	o.Source = &MirrorSourceOptions{Failover: rng.IntN(3) == 0, Transactions: o.TxnProducers > 0, FollowStart: rng.IntN(2) == 0}
	o.Source.Rebatch = !o.Source.Transactions && o.DeleteRetention == 0 && rng.IntN(2) == 0
	o.Producers, o.Consumers, o.TxnProducers, o.FaultPeriod = 0, 0, 0, min(o.FaultPeriod, 5*time.Second)
	o.Faults = slices.DeleteFunc(slices.Clone(o.Faults), func(f Fault) bool {
		return slices.Contains([]Fault{
			FaultTrim, FaultRecreateTopic, FaultCorruptReplica, FaultUnwritableDisk, FaultWipeDisk,
			FaultOnlyLeaderSyncs, FaultOnlyFollowersSync, FaultStaleTailReturns,
		}, f)
	})
	for range 1 + len(o.Faults)/2 {
		o.Faults = append(o.Faults, []Fault{FaultSourceTrim, FaultSourceTruncate, FaultSourceOutage, FaultKillLeader}[rng.IntN(4)])
	}
	return o
}

// WithObjectStore tiers the topics, backs them up, or both. It adds faults of the object store, and
// faults after which a leader is missing records.
func (o Options) WithObjectStore() Options {
	rng := rand.New(rand.NewPCG(o.Seed, 6))
	kind := rng.IntN(3)
	o.Store = &ObjectStoreOptions{
		Tiered: kind != 0, Backup: kind != 1, DataObjectBytes: 512 << (2 * rng.IntN(4)),
		LocalBytes: int64(rng.IntN(3)) * 1024, RetentionBytes: []int64{-1, -1, 4096}[rng.IntN(3)],
		MaxWait:         time.Duration(rng.IntN(3)) * 200 * time.Millisecond,
		BackupEvery:     time.Duration(200+rng.IntN(800)) * time.Millisecond,
		BackupRetention: time.Duration(1+rng.IntN(2)) * time.Second,
	}
	o.SegmentBytes, o.FaultPeriod, o.Consumers = min(o.SegmentBytes, 1024<<rng.IntN(3)), min(o.FaultPeriod, 5*time.Second), 1
	if o.Store.DataObjectBytes > 8192 && o.DeleteRetention == 0 { // many small data objects in one segment, which are merged
		o.SegmentBytes, o.Store.MaxWait = o.SegmentBytes*16, 0
	}
	more := []Fault{
		FaultStoreOutage, FaultStoreSlow, FaultStoreSlow, FaultStoreFlaky, FaultUncleanElection, FaultUncleanElection,
		FaultLaggingSuccessor, FaultWipeDisk, FaultLongOutage, FaultPauseLeader,
	}
	for range 2 + len(o.Faults) {
		o.Faults = append(slices.Clip(o.Faults), more[rng.IntN(len(more))])
	}
	o.FaultEvery = min(o.FaultEvery, 700*time.Millisecond)
	return o
}

// topicOf returns the options of a partition's topic, whose name has their index.
func (w *World) topicOf(p part) TopicOptions {
	i, _ := strconv.Atoi(p.name[1:])
	return w.o.Topics[i]
}

// String summarizes the options.
func (o Options) String() string {
	return fmt.Sprintf("seed %d: %d brokers, topics %v, %d producers, %d consumers, %s of %v every %s, lag %s, fsync %t",
		o.Seed, o.Brokers, o.Topics, o.Producers, o.Consumers, o.FaultPeriod, o.Faults, o.FaultEvery, o.MaxLag, o.Fsync)
}
