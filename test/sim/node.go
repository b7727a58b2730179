package sim

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/durability"
	"github.com/karstlog/karst/cluster/expiry"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/journal"
	"github.com/karstlog/karst/txn"
)

// node is a machine with a broker on it. A crash loses the fields from runID on, and the others
// survive.
type node struct {
	w          *World
	host       int
	id         metadata.BrokerID
	rack       string
	disk       *vfs.Mem
	boot       uuid.UUID            // changes with every boot of the machine
	durable    durableState         // small synced files of the log directory
	logsAtExit map[part]logContents // each log's contents when the process last ended
	skew       time.Duration

	static map[string]string // the broker's configuration file

	cleansFrom        time.Duration // the cleaner is idle until then
	syncsFrom         time.Duration // no requested or background sync completes until then
	fetchesFrom       time.Duration // the node's followers do not fetch before this time
	ignoreBoundsUntil time.Duration // before this time, followers ignore the high watermark and log start of responses
	uploadsFrom       time.Duration // until then only a backup starts an upload
	slowSync          time.Duration // added to each sync that a request waits for
	space             commitlog.DiskSpace
	diskStall         atomic.Pointer[files.StallError]

	voter  bool // a member of the quorum; only a disk loss deletes its Raft log
	stored int  // entries in the node's Raft log
	wiped  bool // was a voter before its disk was replaced

	up, paused bool
	runID      int // increases whenever the process starts or ends
	stalled    []func()
	conns      map[connKey]*conn

	image       *metadata.Image
	applied     int
	raftTerm    int
	raftLeader  *node // as this node knows
	leadTerm    int   // the term in which the node considers itself the quorum's leader; 0: none
	leads       bool  // and has passed the barrier
	waiters     map[uint64]func([]error, error)
	proposalSeq uint64

	incarnation      uuid.UUID
	lostCache        bool // before this run
	confirmed        bool // the image had this incarnation, not fenced
	cache            *commitlog.FileCache
	journal          *journal.Journal
	retirement       *journal.FileRemoval
	retiredLogs      int // how many logs of the retirement are synced
	replicas         map[part]*replica
	controller       *activeController
	impairmentDriver *impairmentDriver // nil in a world without racks
	keeper           txn.UnsyncedOutcomeReleaser
	synced           syncedTopics
	expiryDriver     *expiryDriver // nil in a world without a misconfigured broker
}

// durableState is what a log directory keeps in small files, each written atomically and synced.
type durableState struct {
	starts        []uuid.UUID // start ids: the last one that was confirmed, and those written since
	boot          uuid.UUID   // the boot id when the last start id was written
	clean         bool        // the last shutdown was clean
	unsyncedLost  bool        // unsynced data may have been lost since the confirmed start
	suspectedLoss bool        // since the confirmed start, a sync or the opening of a log has failed
	checkpoints   map[part]checkpoint
	unservable    map[part]bool                 // logs that are known to be corrupt
	formerEnds    map[part]replication.EpochEnd // the ends of the unservable logs, if a clean shutdown has recorded them
	quarantined   []int64                       // the values in the node's stray logs
	expiryState   expiry.PeerMessage
	synced        durability.SyncedTopics
}

// checkpoint is a log's entries in the offset checkpoint files.
type checkpoint struct{ recovery, hw, start, cleaned int64 }

// part is a partition of a topic. The id keeps a topic apart from an earlier one of its name.
type part struct {
	topic uuid.UUID
	name  string
	index int32
}

func (p part) compare(o part) int {
	return cmp.Or(cmp.Compare(p.name, o.name), p.topic.Compare(o.topic), cmp.Compare(p.index, o.index))
}

type connKey struct {
	to   int
	kind connKind
}

type connKind int

const (
	toRaft connKind = iota
	toControl
	toReplica
	toReplicaInBulk
	toClient
)

func newNode(w *World, host int) *node {
	n := &node{
		w: w, host: host, id: metadata.BrokerID(host), voter: true, boot: w.newID(),
		disk: vfs.NewMem(w.rng.Uint64()), skew: w.between(-time.Hour, time.Hour),
	}
	n.format()
	return n
}

// format initializes an empty disk.
func (n *node) format() {
	n.durable = durableState{checkpoints: map[part]checkpoint{}, unservable: map[part]bool{}, formerEnds: map[part]replication.EpochEnd{}}
	if err := cmp.Or(n.disk.MkdirAll(logDir, 0o755), n.disk.SyncDir("/")); err != nil {
		panic(err)
	}
}

const logDir = "/log"

// mono is the node's monotonic clock, wall its wall clock, which is wrong by the node's skew.
func (n *node) mono() time.Time { return startTime.Add(n.w.now) }
func (n *node) wall() time.Time { return startTime.Add(n.w.now + n.skew) }

// schedule runs do on this node after a delay. A restart of the process cancels it.
func (n *node) schedule(d time.Duration, do func()) {
	runID := n.runID
	n.w.after(d, func() {
		if n.runID == runID {
			n.deliver(do)
		}
	})
}

// deliver runs do now, or when a paused process resumes.
func (n *node) deliver(do func()) {
	switch {
	case !n.up:
	case n.paused:
		n.stalled = append(n.stalled, do)
	default:
		do()
	}
}

// conn is the connection over which this node talks to another one.
func (n *node) conn(to *node, kind connKind) *conn { return n.connTo(to.host, kind) }

func (n *node) connTo(host int, kind connKind) *conn {
	k := connKey{host, kind}
	c := n.conns[k]
	if c == nil || c.broken {
		c = n.w.net.dial(n.host, host)
		n.conns[k] = c
	}
	return c
}

// start starts the process.
func (n *node) start() {
	n.runID++
	n.up, n.paused, n.stalled = true, false, nil
	n.conns = map[connKey]*conn{}
	n.image, n.applied = metadata.EmptyImage(), 0
	if n.voter { // it begins with its snapshot, which may be old
		n.applied = max(n.w.raft.recoveredAt, n.w.rng.IntN(min(n.stored, len(n.w.raft.log))+1))
		n.image = n.w.snapshotAt(n.applied)
	}
	n.raftTerm, n.raftLeader, n.leadTerm, n.leads = 0, nil, 0, false
	n.waiters = map[uint64]func([]error, error){}
	n.incarnation, n.confirmed = n.w.newID(), false
	n.diskStall.Store(nil) // a new process has not yet seen a write stall
	n.chooseDurability()
	n.cache = commitlog.NewFileCache(64)
	n.openJournal()
	n.replicas = map[part]*replica{}
	n.controller, n.keeper = nil, txn.UnsyncedOutcomeReleaser{}
	n.w.logf("broker %d starts", n.id)
	n.beginMembership()
	n.schedule(n.w.between(0, flushEvery), n.flush)
	n.schedule(n.w.between(0, tickEvery), n.tick)
	if n.rack != "" {
		n.startImpairmentDriver()
	}
	if n.w.retentionOracle != nil {
		startExpiryDriver(n)
	}
	if n.w.o.DeleteRetention > 0 {
		n.schedule(n.w.between(0, compactEvery), n.runCleaner)
	}
}

// crash simulates kill -9. All written data survives.
func (n *node) crash() {
	n.w.logf("broker %d is killed", n.id)
	n.end()
	n.disk.KillProcess()
	n.recoverDisk(true)
}

// stop ends the process cleanly, with all data synced.
func (n *node) stop() {
	for _, r := range n.sortedReplicas() {
		if err := r.log.Close(); err != nil {
			n.w.fail("%s: close: %v", r, err)
		}
		n.durable.checkpoints[r.part] = r.checkpoint()
	}
	if err := n.journal.Close(); err != nil {
		n.w.fail("broker %d: close the journal: %v", n.id, err)
	}
	n.durable.clean = true
	n.end()
	n.disk.KillProcess()
	n.recoverDisk(true)
}

// losePower simulates a power loss. Unsynced data may be lost, and the machine gets a new boot id.
func (n *node) losePower() {
	n.w.logf("broker %d loses power", n.id)
	n.end()
	n.disk.PowerLoss()
	n.boot = n.w.newID()
	n.recoverDisk(false)
	n.w.accountForLoss(n, false)
}

// wipe replaces the disk with an empty one.
func (n *node) wipe() {
	n.w.logf("broker %d loses its disk", n.id)
	n.end()
	n.disk = vfs.NewMem(n.w.rng.Uint64())
	n.format()
	n.boot = n.w.newID()
	n.logsAtExit, n.w.diskFaultInjected = nil, true
	n.wiped = n.wiped || n.voter
	n.voter, n.stored = false, 0
	n.w.accountForLoss(n, true)
}

// recoverDisk recovers the logs that the process left on the disk. Without sameBoot, unsynced pages
// may be missing.
func (n *node) recoverDisk(sameBoot bool) {
	n.replayJournal()
	n.logsAtExit = map[part]logContents{}
	n.cache = commitlog.NewFileCache(64)
	for _, p := range n.w.parts {
		if _, err := n.disk.Stat(n.dirOf(p)); err != nil || n.durable.unservable[p] {
			continue
		}
		r, err := n.openReplica(p, sameBoot)
		if err != nil {
			n.w.fail("broker %d: open %s-%d after its end: %v", n.id, p.name, p.index, err)
			return
		}
		n.logsAtExit[p] = logContents{r.base, r.recs}
		r.log.CloseWithoutSync()
	}
	n.disk.KillProcess()
}

func (n *node) end() {
	if n.up {
		n.runID++
	}
	n.up, n.paused, n.stalled = false, false, nil
	n.leadTerm, n.leads, n.controller = 0, false, nil
	for _, r := range n.replicas { // drop messages in flight to the old process
		r.leader, r.follower, r.waits, r.parked = nil, nil, nil, nil
	}
	n.replicas = nil
	for _, m := range n.w.nodes { // its connections are reset
		delete(m.conns, connKey{n.host, toReplica})
		delete(m.conns, connKey{n.host, toReplicaInBulk})
	}
}

func (n *node) pause() {
	n.w.logf("broker %d is stopped", n.id)
	n.paused = true
}

// resume continues a paused process, beginning with its pending events.
func (n *node) resume() {
	n.w.logf("broker %d goes on", n.id)
	n.paused = false
	stalled := n.stalled
	n.stalled = nil
	for _, do := range stalled {
		n.schedule(0, do)
	}
}

const (
	flushEvery = 400 * time.Millisecond
	tickEvery  = 100 * time.Millisecond
)

// flush is the background flusher: what is older than the interval is synced.
func (n *node) flush() {
	for _, r := range n.sortedReplicas() {
		if n.w.now >= n.syncsFrom && n.w.chance(0.7) {
			r.sync()
		}
	}
	n.retireJournal()
	n.schedule(n.w.between(flushEvery/2, flushEvery), n.flush)
}

// tick runs the partitions' periodic work.
func (n *node) tick() {
	for _, r := range n.sortedReplicas() {
		r.tick()
		r.rebuildRepaired()
	}
	n.resign()
	n.storeSyncedTopics()
	if n.w.o.TxnProducers > 0 && n.w.chance(0.4) {
		n.txns().releaseOutcomes()
	}
	n.schedule(tickEvery, n.tick)
}

func (n *node) sortedReplicas() []*replica {
	rs := make([]*replica, 0, len(n.replicas))
	for _, r := range n.replicas {
		rs = append(rs, r)
	}
	slices.SortFunc(rs, func(a, b *replica) int { return a.part.compare(b.part) })
	return rs
}
