// Package quorum replicates the metadata log with Raft. It wraps hashicorp/raft and exposes no type
// of that library. Callers read the current metadata image, subscribe to changes, propose commands,
// and wait for earlier commands with a barrier.
//
// # Proposals
//
// Every node may propose. Followers forward to the leader (Network.Forward, HandlePropose), which
// batches concurrent proposals into one entry. A proposal completes when the proposer itself
// applies it. So the errors of Apply need no encoding, and a proposer reads its own writes. A node
// without a Network is the only member and opens no port.
//
// Raft's empty requests are delayed for up to 500 ms, so that an idle process seldom wakes up; see
// coalescer.
//
// # Storage
//
// The log is stored in a bbolt database, raft.db, in which each commit takes two syncs. Appends
// therefore go to raft.journal, which needs only one, and move to the database in the background;
// see journal. A clean shutdown removes the journal, and the startup after a crash reads both
// files. While the journal exists, the server-id file begins with a notice that keeps release 0.8.0
// from starting without the journal's entries; see journalNotice.
//
// A snapshot is taken after 16 MiB of entries, or after the size of the last snapshot if that is
// more. So the log stays bounded, and snapshots cost no more than the log; see trimmer.
//
// # Failures that Raft does not handle
//
// A leader whose disk hangs steps down (logStore). Corrupt or deleted files stop the node
// (CorruptionError). firstElection and rollbackDetector protect against disks that were restored
// from older snapshots. Recover rebuilds a quorum that has lost its majority.
package quorum

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/promutil"
	"github.com/karstlog/karst/internal/util/uuid"
)

const (
	heartbeatTimeout = 500 * time.Millisecond
	electionTimeout  = 500 * time.Millisecond
	// leaderLease is how long a leader remains leader without responses from a majority. It is the
	// longest that Raft allows, because it must cover the round trip to a distant zone. No read
	// relies on it.
	leaderLease = heartbeatTimeout
	// commitTimeout is Raft's delay before it sends a request without entries. A follower depends
	// on such a request only after a failure; see announce.
	commitTimeout = 5 * time.Millisecond
	// TrailingEntries is how many entries stay in the log after a snapshot, so that a follower that
	// was down for a minute needs no snapshot. Fewer stay if they are large; see trimmer.
	TrailingEntries   = 100_000
	snapshotThreshold = 20_000
	snapshotInterval  = 30 * time.Second
	retainSnapshots   = 2

	defaultStoreTimeout = 5 * time.Second
	defaultStallLimit   = time.Minute
	stopTimeout         = 900 * time.Millisecond
	transferTimeout     = 600 * time.Millisecond
	drainTimeout        = 200 * time.Millisecond
)

// Options configures a Quorum.
type Options struct {
	// Dir holds raft.db, raft.journal, snapshots/ and server-id. If it is empty, everything is in
	// memory and ends with the process.
	Dir string
	// LocalID is this node's id. A directory that belongs to another id is rejected.
	LocalID metadata.BrokerID
	// DirID is the directory part of a new server's id; see ServerID. Zero: a random one.
	DirID uuid.UUID
	// Network connects the servers. If it is nil, this node is permanently the only server.
	Network *Network
	// Bootstrap is the first configuration, written when the directory is empty. If it is nil and
	// there is no Network, this node is the only member. If it is nil and there is a Network, no
	// configuration is written, and this node waits until a leader adds it.
	Bootstrap []Server
	Logger    *slog.Logger
	Registry  prometheus.Registerer // nil: metrics are not registered
	// Fatal is called once, from any goroutine, when this node must stop, for example because its
	// log is corrupt or its disk stays unresponsive. Run returns the same error, but a process that
	// is stuck in I/O may not get that far.
	Fatal func(error)
	// StoreTimeout is how long one write to the log may take before this node steps down as leader. 0: 5 s.
	StoreTimeout time.Duration
	// StallLimit is how long one write may take before it is fatal. 0: 60 s. Neither counts time in which the process did not run.
	StallLimit time.Duration
	Random     io.Reader // nil: crypto/rand
	// Writing is called before each write of entries, and the function that it returns is called
	// after the write. It may be nil.
	Writing func() (done func())
	// OnTopics sees every change of topics after the snapshot that Open has restored, including
	// changes that a Subscription would merge with later ones. It must not block. It may be nil.
	OnTopics func([]metadata.TopicChange)
	// OnDeletion is like OnTopics for each topic that the entry at index deletes. It gets the image
	// from just before, and is called before anybody sees a later one.
	OnDeletion func(index uint64, before *metadata.Image, t *metadata.Topic)
	// OnChange is like OnDeletion for every command that takes effect. c is nil for a snapshot.
	OnChange func(before, after *metadata.Image, c metadata.Command, topics []metadata.TopicChange)
	// Applied is the newest result of Quorum.AppliedPosition that the caller has stored in an
	// earlier run. It is fatal if a leader is missing that entry (*RollbackError); see also
	// CheckForRollback.
	Applied LogPosition
	// OnApplied is called after entries were applied. OnRollback is called on a leader, with the id
	// of a broker that is stopping because this leader is missing its entries. They must not block,
	// and may be nil.
	OnApplied  func()
	OnRollback func(metadata.BrokerID)

	readOnly bool // Open changes nothing in Dir, and Run must not be called
}

// Quorum is this node's replica of the metadata log. Open restores the last snapshot, and Run
// applies the entries after it.
type Quorum struct {
	o             Options
	serverID      raft.ServerID
	log           *logStore
	journal       *journal    // nil in memory
	writable      bool        // Open has succeeded, and Dir may be changed
	file          fs.FileInfo // raft.db as Open found it; nil for an in-memory log
	stable        raft.StableStore
	snaps         raft.SnapshotStore
	machine       *stateMachine
	queue         *queue
	leadership    *leadership
	firstElection *firstElection
	metrics       *metrics
	node          atomic.Pointer[raft.Raft]      // nil before Run
	trans         atomic.Pointer[raft.Transport] // the transport of the running Raft instance
	streams       atomic.Pointer[streamLayer]    // the transport's connections; nil without a Network
	coalescer     atomic.Pointer[coalescer]      // delays empty AppendEntries; nil without a Network
	deadBrokers   chan metadata.BrokerID
	halted        atomic.Pointer[chan struct{}] // closed when the Raft instance has stopped
	batcherDone   chan struct{}                 // closed when batchProposals has returned
	restart       chan struct{}                 // capacity 1: Raft must restart
	fresh         bool                          // this run has written the first configuration
	readAhead     []addressChange               // set by Open; see BrokerAddresses
	stateAtOpen   StateAtOpen                   // set by Open
	tune          func(*raft.Config)            // set only by tests, before Run

	support atomic.Pointer[func() metadata.SupportedLevels] // see SetSupportedLevels

	fatalOnce sync.Once
	fatal     chan error // capacity 1

	closeOnce sync.Once
	closeErr  error
}

// Open opens the log and restores the image of its newest snapshot. It starts nothing. Errors:
// *CorruptionError if the files are corrupt, *IdentityError if they belong to another node,
// *LockedError if another process has them open, and file system errors.
func Open(o Options) (*Quorum, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	o.StoreTimeout = cmp.Or(o.StoreTimeout, defaultStoreTimeout)
	if o.Random == nil {
		o.Random = rand.Reader
	}
	q := &Quorum{
		o: o, queue: newQueue(), leadership: newLeadership(), metrics: newMetrics(), fatal: make(chan error, 1),
		deadBrokers: make(chan metadata.BrokerID, 16), restart: make(chan struct{}, 1), batcherDone: make(chan struct{}),
		firstElection: newFirstElection(),
	}
	if err := q.open(); err != nil {
		return nil, errors.Join(withErrno(err), q.Close())
	}
	if err := q.metrics.register(o.Registry, q); err != nil {
		return nil, errors.Join(err, q.Close())
	}
	q.writable = !o.readOnly
	return q, nil
}

// fail reports a fatal error. Only the first call counts.
func (q *Quorum) fail(err error) {
	q.fatalOnce.Do(func() {
		q.fatal <- err
		if q.o.Fatal != nil {
			q.o.Fatal(err)
		}
	})
}

// Run runs Raft until ctx ends or a fatal error occurs, and then stops its goroutines. A leader
// first transfers its leadership. Run may be called only once.
func (q *Quorum) Run(ctx context.Context) error {
	stop := make(chan struct{})
	q.log.enableWriter()
	go q.log.runWriter() // ended by stop, unless the disk hangs
	var rest sync.WaitGroup
	notify, observed := make(chan bool, 16), make(chan raft.Observation, 64)
	rest.Go(func() { q.leadership.consumeRaftEvents(notify, observed, stop) })
	rest.Go(func() { q.watchDeadBrokers(stop) })
	rest.Go(func() { q.watchMembership(stop) })
	rest.Go(func() { q.watchFiles(stop) })
	rest.Go(func() { q.log.trimmer.run(q, stop) })
	if q.o.Network != nil {
		rest.Go(q.acceptStreams)
	}
	var batching sync.Once
	err := q.runWithRestarts(ctx, func() error {
		node, err := q.startRaft(notify, observed)
		if err == nil {
			batching.Do(func() {
				rest.Go(func() {
					defer close(q.batcherDone)
					q.batchProposals()
				})
			})
			err = q.serveNode(ctx, node)
		}
		return err
	})
	q.queue.close()
	q.machine.attempts.stop()
	close(stop)
	if q.o.Network != nil {
		err = errors.Join(err, q.o.Network.Listener.Close())
	}
	rest.Wait()
	q.log.stop()
	return err
}

// runWithRestarts calls the function run, and calls it again whenever it returns errRestart.
func (q *Quorum) runWithRestarts(ctx context.Context, run func() error) error {
	for {
		if err := run(); err != errRestart {
			return err
		}
		q.metrics.restarts.Inc()
		q.o.Logger.Warn("restarting Raft: it received the same snapshot twice without progress")
		if ctx.Err() != nil {
			return nil
		}
	}
}

var errRestart = errors.New("this broker's Raft node must restart")

// serveNode waits until one Raft instance must stop or restart, and stops it.
func (q *Quorum) serveNode(ctx context.Context, node *raft.Raft) error {
	var err error
	select {
	case <-ctx.Done():
		select {
		case err = <-q.fatal: // a fatal error has arrived meanwhile
		default:
			q.transferBeforeStop()
		}
	case err = <-q.fatal:
	case <-q.restart:
		if err := q.stopNode(node); err != nil {
			return err
		}
		return errRestart
	}
	q.drainProposals()
	if err == nil {
		if err := q.machine.snapshotAtShutdown(node); err != nil {
			q.o.Logger.Warn("failed to take a metadata snapshot at shutdown; the next startup will take longer", "err", err)
		}
	}
	return errors.Join(err, q.stopNode(node))
}

// drainProposals closes the queue and waits for the entry in flight. Once stopped, Raft never completes an entry that it has handed
// to the machine.
func (q *Quorum) drainProposals() {
	q.queue.close()
	select {
	case <-q.batcherDone:
	case <-time.After(drainTimeout):
	}
}

// transferBeforeStop tries to transfer the leadership before this node stops. The node stops even if that
// fails.
func (q *Quorum) transferBeforeStop() {
	if q.o.Network == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), transferTimeout)
	defer cancel()
	if err := q.TransferLeadership(ctx); err != nil {
		q.o.Logger.Debug("leadership not handed over", "err", err)
	}
}

func (q *Quorum) startRaft(notify chan<- bool, observed chan raft.Observation) (*raft.Raft, error) {
	term, err := q.storedTerm()
	if err != nil {
		return nil, err
	}
	q.log.watch.stopping.Store(false)
	trans := q.transport(term)
	node, err := raft.NewRaft(q.config(notify), q.machine, q.log, q.newTermStore(term), q.snaps, trans)
	if err != nil {
		return nil, readFailure(q.o.Dir, err)
	}
	node.RegisterObserver(observer(observed))
	halted := make(chan struct{})
	q.halted.Store(&halted)
	q.node.Store(node)
	q.trans.Store(&trans)
	voters, self := q.voters(node)
	if !self && q.o.Network == nil {
		return nil, errors.Join(&IdentityError{Dir: q.o.Dir, Want: string(q.serverID)}, q.stopNode(node))
	}
	if len(voters) > 0 && voters[0] == q.serverID && (len(voters) == 1 || q.fresh) {
		// There is no other leader, so skip the heartbeat timeout.
		q.campaignNow(node)
	}
	q.fresh = false
	return node, nil
}

func (q *Quorum) config(notify chan<- bool) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = q.serverID
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = heartbeatTimeout, electionTimeout, leaderLease
	c.CommitTimeout = commitTimeout
	// One entry is in flight at a time. A buffered channel could strand it when Raft stops.
	c.BatchApplyCh = false
	c.TrailingLogs, c.SnapshotThreshold, c.SnapshotInterval = TrailingEntries, snapshotThreshold, snapshotInterval
	c.NoSnapshotRestoreOnStart = true // Open has restored it, with stricter checks
	c.NotifyCh = notify
	c.ShutdownOnRemove = false // stateMachine handles a removal, also on a follower
	c.Logger = raftLogger(q.o.Logger)
	c.NoLegacyTelemetry = true
	if q.tune != nil {
		q.tune(c)
	}
	return c
}

// voters returns the voters, and whether this node is a member.
func (q *Quorum) voters(node *raft.Raft) (voters []raft.ServerID, self bool) {
	for _, s := range configuration(node).Servers {
		if s.Suffrage == raft.Voter {
			voters = append(voters, s.ID)
		}
		self = self || s.ID == q.serverID
	}
	return voters, self
}

// stopNode ends Raft's goroutines. A goroutine that is stuck in I/O is left running, because the
// process is about to end.
func (q *Quorum) stopNode(node *raft.Raft) error {
	if halted := q.halted.Load(); halted != nil {
		defer close(*halted)
	}
	stopped := make(chan error, 1)
	future := node.Shutdown()
	q.log.watch.stopping.Store(true)
	if s := q.streams.Swap(nil); s != nil {
		_ = s.Close() // unblocks Raft's goroutines that wait for a peer
	}
	go func() { stopped <- future.Error() }()
	select {
	case err := <-stopped:
		return err
	case <-time.After(stopTimeout):
		q.log.markDiskHung()
		return &ShutdownTimeoutError{Dir: q.o.Dir, After: stopTimeout}
	}
}

// Close empties the journal and releases the log. Call it after Run has returned, or instead of Run.
func (q *Quorum) Close() error {
	q.closeOnce.Do(func() {
		if q.log != nil {
			q.closeErr = q.log.close()
		}
		promutil.Unregister(q.o.Registry, q.metrics.collectors...)
	})
	return q.closeErr
}

// Image returns the newest metadata image that this node has applied. An image never changes; call
// again for a newer one.
func (q *Quorum) Image() *metadata.Image { return q.machine.image.Load() }

// Leader is the node that leads the quorum, the cluster's controller; false when it is not known.
func (q *Quorum) Leader() (metadata.BrokerID, bool) {
	node := q.node.Load()
	if node == nil {
		return metadata.NoBroker, false
	}
	_, id := node.LeaderWithID()
	return nodeOf(id)
}

// nodeOf returns the broker id that a Raft server id contains.
func nodeOf(id raft.ServerID) (metadata.BrokerID, bool) {
	number, _, ok := strings.Cut(string(id), "-")
	n, err := strconv.ParseInt(number, 10, 32)
	if !ok || err != nil {
		return metadata.NoBroker, false
	}
	return metadata.BrokerID(n), true
}

// IsLeader reports whether this node leads, as far as it knows. Call Barrier before acting as the leader.
func (q *Quorum) IsLeader() bool {
	node := q.node.Load()
	return node != nil && node.State() == raft.Leader
}

// LeadershipChanged returns a channel that is closed when IsLeader may have changed. Call it before IsLeader.
func (q *Quorum) LeadershipChanged() <-chan struct{} {
	_, changed := q.leadership.get()
	return changed
}

// Term returns Raft's current term. It never decreases.
func (q *Quorum) Term() uint64 {
	node := q.node.Load()
	if node == nil {
		return 0
	}
	return node.CurrentTerm()
}
