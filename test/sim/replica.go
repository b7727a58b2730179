package sim

import (
	"errors"
	"fmt"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

// replica drives a partition's leader and follower state machines on one node. In the product,
// package replica does this.
type replica struct {
	n    *node
	part part
	log  *commitlog.Log
	base int64 // offset of recs[0]
	recs []rec // what the log holds, as far as the simulator knows
	// checked is the offset up to which the records were verified against the committed ones.
	checked int64
	// leaderCheckPending is set until checkLeader has run for this leadership. The check waits
	// while a corrupt replica has not verified its log, because that replica may be missing
	// committed records.
	leaderCheckPending bool

	view            replication.PartitionView
	tail            replication.LogTailVerification
	leader          *replication.Leader
	follower        *replication.Follower
	inFlight        int64 // the last request, until a response has come; else 0
	receiver        replication.SendAheadReceiver
	followerStreams map[metadata.BrokerID]*followerStream // of a leader
	waits           []*ackWait
	held            []func() // writes that wait for a handover
	ackedEnd        int64    // of the writes with acks=1 in this leadership
	parked          []*parkedFetch
	fsync           bool // only what is synced counts for the high watermark
	syncing         bool
	ingest          *metadata.Ingest
	rewind          metadata.IngestRewind // the last one that was executed
	archiveState

	settledAt time.Duration // when the replica learns the retention that the brokers agree on
	fetchedAt time.Time     // when a follower last sent a fetch that counted
}

// ackWait is a write with acks=all that waits for the high watermark to pass it.
type ackWait struct {
	end   int64
	epoch metadata.LeaderEpoch
	done  func(error)
}

var (
	errNotLeader            = errors.New("not leader")
	errNotEnough            = errors.New("not enough replicas")
	errNotEnoughAfterAppend = errors.New("not enough replicas after append") // the outcome is unknown
	errOutOfRange           = errors.New("offset out of range")
)

// logConfig has small segments, so that rolls, indexes and truncations across segments are common.
func (w *World) logConfig(p part) commitlog.Config {
	c := commitlog.DefaultConfig()
	c.SegmentBytes, c.IndexIntervalBytes, c.RetentionAge, c.SegmentAge = w.o.SegmentBytes, 256, -1, 0
	c.Replicated = true
	if w.topicOf(p).Compact {
		c.Compact, c.DeleteRetention, c.FileDeleteDelay = true, w.o.DeleteRetention, 0
	}
	if a := p.policy(w); a.Tiered {
		c.Archive, c.FileDeleteDelay = commitlog.ArchiveConfig{Tiered: true, LocalBytes: a.LocalBytes, LocalAge: a.LocalAge}, 0
	}
	return c
}

func (n *node) openReplica(p part, sameBoot bool) (*replica, error) {
	r, err := n.openLog(p, sameBoot)
	if err != nil {
		return nil, err
	}
	return r, r.readBack()
}

// openLog opens a log as storage.Dirs does.
func (n *node) openLog(p part, sameBoot bool) (*replica, error) {
	lower := func(_ *commitlog.Log, to int64) error {
		at := n.durable.checkpoints[p]
		at.recovery, at.hw, at.cleaned = min(at.recovery, to), min(at.hw, to), min(at.cleaned, to)
		n.durable.checkpoints[p] = at
		return nil
	}
	at := n.durable.checkpoints[p]
	l, err := commitlog.Open(commitlog.Options{
		FS: n.disk, Dir: n.dirOf(p), Topic: p.name, Partition: p.index, TopicID: p.topic, Config: n.w.logConfig(p),
		RecoveryPoint: at.recovery, HighWatermark: at.hw, LogStart: at.start, Cleaned: at.cleaned,
		SameBoot: sameBoot, GapsTracked: true,
		Cache: n.cache, Space: &n.space, Stalled: &n.diskStall, Wall: n.stamp, BeforeTruncate: lower,
		LeaveJournal: func(*commitlog.Log) error { return n.leaveJournal(p) },
		OnOffline:    func(err error) { n.w.fail("broker %d: %s: %v", n.id, p.name, err) },
	})
	if err != nil {
		return nil, err
	}
	r := &replica{n: n, part: p, log: l, settledAt: n.w.now + 50*time.Millisecond}
	l.TombstoneRemovals().SetKeepFromOffset(r.keepFrom)
	l.StartState().SetIsLeader(r.appliesRetention)
	return r, lower(l, l.End())
}

func (n *node) dirOf(p part) string {
	return fmt.Sprintf("%s/%s-%s-%d", logDir, p.name, p.topic, p.index)
}

func (r *replica) String() string {
	return fmt.Sprintf("%s-%d on %d", r.part.name, r.part.index, r.n.id)
}

// advanceStart deletes the records below an offset.
func (r *replica) advanceStart(to int64) { r.raiseStart(r.log.AdvanceStartOffset, to) }

func (r *replica) raiseStart(raise func(int64) error, to int64) {
	err := errors.Join(raise(min(to, r.log.HighWatermark())), r.log.StartState().Sync())
	if err != nil && !isDiskUnwritable(err) {
		r.n.w.fail("%s: log start %d: %v", r, to, err)
	}
	at := r.n.durable.checkpoints[r.part]
	at.start = r.log.Start()
	r.n.durable.checkpoints[r.part] = at
	r.trackTruncation()
}

func (r *replica) state() replication.LogState {
	return replication.LogState{
		Start: r.log.Start(), End: r.log.End(), HighWatermark: r.log.HighWatermark(), LastEpoch: metadata.LeaderEpoch(r.log.LastEpoch()),
		Eligible: r.view.IsEligibleLeader(r.n.id), HasOpenTxn: r.log.ShutdownState().Stable >= 0,
		CompactedBelow: r.log.TombstoneRemovals().CompactedBelow(), InheritedVersion: r.log.TombstoneRemovals().InheritedVersion(),
		LocalStart: r.log.LocalStart(), Archive: archiver{r}.archived(), Mark: r.log.IncompleteMark(),
		AgreedStart: r.agreedStart(), Ingesting: r.view.Ingesting, RetentionUnknown: r.n.w.now < r.settledAt,
	}
}

func (r *replica) endOf(e metadata.LeaderEpoch) replication.EpochEnd {
	x := r.log.EndOffsetForEpoch(int32(e))
	return replication.EpochEnd{Epoch: metadata.LeaderEpoch(x.Epoch), End: x.End}
}

// applyView applies the partition's state from a new image.
func (r *replica) applyView(v replication.PartitionView) {
	if v.LeaderEpoch < r.view.LeaderEpoch {
		return
	}
	moved := v.LeaderEpoch > r.view.LeaderEpoch || (r.leader == nil && r.follower == nil && !r.busy)
	r.view = v
	if v.Leader != r.n.id { // a leader may first have to catch up with the archive
		r.settleMark()
	}
	switch {
	case !moved && r.leader != nil:
		r.applyEffects(r.leader.Update(v, r.n.mono()))
	case !moved && r.follower != nil:
		r.follower.Update(v)
	case moved:
		r.newRole()
	}
}

func (r *replica) newRole() {
	r.leader, r.follower, r.inFlight = nil, nil, 0
	r.followerStreams = map[metadata.BrokerID]*followerStream{}
	r.receiver.EndRun()
	r.busy = false
	r.endWaits(errNotLeader)
	r.wake()
	if err := r.log.SetEpoch(int32(r.view.LeaderEpoch)); err != nil {
		r.n.w.fail("%s: epoch %d: %v", r, r.view.LeaderEpoch, err)
		return
	}
	switch r.view.Leader {
	case r.n.id:
		archiver{r}.leadOrRepair()
	case metadata.NoBroker:
	default:
		o := replication.FollowerOptions{Self: r.n.id, StartInspector: r.log.StartState(), HasStore: r.n.w.store != nil}
		r.follower = new(replication.NewFollower(o, r.view))
		r.fetch()
	}
}

func (r *replica) lead() {
	r.n.w.logf("%s leads epoch %d, end %d, hw %d, isr %v", r, r.view.LeaderEpoch, r.log.End(), r.log.HighWatermark(), r.view.ISR)
	r.traceOpenTransactions()
	r.settleMark()
	l, effects := replication.NewLeader(replication.LeaderOptions{
		Self: r.n.self(), View: r.view,
		End: r.log.End(), Committable: r.counted(), HighWatermark: r.log.HighWatermark(),
		MaxLag: r.n.w.o.MaxLag, FetchWait: fetchWait, Now: r.n.mono(),
		Tail: &r.tail, LastEpoch: metadata.LeaderEpoch(r.log.LastEpoch()), Impaired: r.n.impaired,
		PowerLoss: r.n.lostCache,
	})
	r.leader = l
	r.leaderCheckPending = true
	r.noteSuccessor()
	r.startIngester()
	r.applyEffects(effects)
}

// applyEffects executes the effects that the leader's state machine returns.
func (r *replica) applyEffects(e replication.LeaderActions) {
	if mayMissRecords := r.n.w.oracleOf(r.part).corrupted == r.n && !r.tail.Verified() &&
		len(r.view.ISR)+len(r.view.ELR) > 1; r.leaderCheckPending && !mayMissRecords {
		r.leaderCheckPending = false
		r.n.w.checkLeader(r)
	}
	r.setHighWatermark(e.HighWatermark)
	if start := r.leader.TargetLogStart(); start > r.log.Start() {
		r.advanceStart(start)
	}
	r.completeWaits()
	if e.Advanced {
		r.wake()
	}
	if p := e.Propose; p != nil {
		r.n.changeISR(r, p)
	}
}

func (r *replica) setHighWatermark(hw int64) {
	before := r.log.HighWatermark()
	r.log.SetHighWatermark(hw)
	switch after, c := r.log.HighWatermark(), r.n.w.mirrors[r.part]; {
	case after <= before:
	case r.n.w.diskLossOracle != nil:
		r.n.w.diskLossOracle.noteCommitted(r, before, after)
	case c != nil:
		c.checkCommitted(r, before, after)
	default:
		r.n.w.checkCommitted(r, after)
	}
}

// completeWaits responds to the writes with acks=all whose outcome is known.
func (r *replica) completeWaits() {
	waits := r.waits
	r.waits = nil
	for _, w := range waits {
		done, err := r.waitResult(w)
		if done {
			w.done(err)
		} else {
			r.waits = append(r.waits, w)
		}
	}
}

func (r *replica) waitResult(w *ackWait) (bool, error) {
	if r.leader == nil || w.epoch != r.view.LeaderEpoch {
		return true, errNotLeader
	}
	if !r.leader.IsCommitted(w.end) {
		return false, nil
	}
	if have, want := r.leader.ISRSize(); have < want {
		return true, errNotEnoughAfterAppend
	}
	return true, nil
}

func (r *replica) endWaits(err error) {
	waits := r.waits
	r.waits = nil
	for _, w := range waits {
		w.done(err)
	}
}

// tick runs the replica's periodic work.
func (r *replica) tick() {
	if r.n.w.store != nil {
		archiver{r}.applyLocalRetention()
		if r.leader != nil && !r.uploading {
			archiver{r}.startUpload(noBackupEnd, func(error) {})
		}
	}
	if r.leader != nil {
		r.applyEffects(r.leader.Tick(r.n.mono()))
		r.confirm()
	}
	if r.follower != nil && r.inFlight == 0 {
		r.fetch()
	}
}

// counted is the end of a leader's log that counts for the high watermark.
func (r *replica) counted() int64 {
	if r.fsync {
		return r.log.SyncedEnd()
	}
	r.n.w.oracleOf(r.part).usedCache = true
	return r.log.End()
}

// requestSync schedules one sync for everything that is appended until then, and notifies the state
// machine afterwards.
func (r *replica) requestSync() {
	if r.syncing {
		return
	}
	r.syncing = true
	late := r.n.slowSync + max(0, r.n.syncsFrom-r.n.w.now)
	r.n.schedule(late+r.n.w.between(100*time.Microsecond, 10*time.Millisecond), func() {
		r.syncing = false
		if r.n.replicas[r.part] != r {
			return
		}
		r.sync()
		r.synced()
	})
}

// synced advances a leader's high watermark, or makes a follower report the sync immediately.
func (r *replica) synced() {
	switch {
	case r.leader != nil:
		if hw, advanced := r.leader.RecordAppend(r.log.End(), r.counted()); advanced {
			r.setHighWatermark(hw)
			r.completeWaits()
			r.wake()
		}
	case r.follower != nil:
		r.inFlight = 0
		r.fetch()
	}
}

// sync syncs the log and updates its checkpoint.
func (r *replica) sync() {
	if !r.syncByJournal() {
		if err := r.log.Sync(); err != nil {
			r.n.w.fail("%s: sync: %v", r, err)
		}
	}
	at := r.checkpoint()
	if r.n.w.chance(0.5) { // written less often than logs are synced
		at.hw = r.n.durable.checkpoints[r.part].hw
	}
	r.n.durable.checkpoints[r.part] = at
}

func (r *replica) checkpoint() checkpoint {
	c := r.log.CheckpointOffsets()
	return checkpoint{recovery: c.RecoveryPoint, hw: c.HighWatermark, start: c.Start, cleaned: c.Cleaned}
}

// append handles a produce request. done receives the first offset, either immediately or when the
// acknowledgement is due.
func (r *replica) append(b batch.Batch, acks int8, done func(offset int64, err error)) {
	r.write(b, acks, func(epoch int32) (commitlog.AppendResult, error) {
		return r.log.Append(b, commitlog.AppendOptions{Epoch: epoch, Now: r.n.wall()})
	}, done)
}

// write appends b on the leader, with the function store. A marker is accepted even while the ISR
// is too small.
func (r *replica) write(b batch.Batch, acks int8, store func(epoch int32) (commitlog.AppendResult, error),
	done func(offset int64, err error),
) {
	if r.leader == nil || r.leader.IsVerifyingLog(r.n.mono()) {
		done(-1, errNotLeader)
		return
	}
	if have, want := r.leader.ISRSize(); acks == -1 && have < want && !b.Control() {
		done(-1, errNotEnough)
		return
	}
	a, err := store(int32(r.view.LeaderEpoch))
	if err != nil {
		done(-1, err)
		return
	}
	if !a.Duplicate {
		r.n.w.checkAppend(r)
		r.traceAppend(b)
		if err := r.trackBatches(b); err != nil {
			r.n.w.fail("%v", err)
			return
		}
	}
	w := &ackWait{end: a.Last + 1, epoch: r.view.LeaderEpoch, done: func(err error) { done(a.First, err) }}
	if acks == 1 {
		r.noteAcked(w.end)
	}
	if acks != -1 {
		w.done(nil)
	} else {
		r.waits = append(r.waits, w)
	}
	if r.fsync {
		r.requestSync()
	}
	hw, advanced := r.leader.RecordAppend(r.log.End(), r.counted())
	r.setHighWatermark(hw)
	r.completeWaits()
	if !a.Duplicate || advanced {
		r.wake()
	}
}

func (r *replica) traceOpenTransactions() {
	if r.n.w.traceOut == nil {
		return
	}
	for _, p := range r.log.Producers() {
		if g, err := r.log.TxnGuard(p.ID); err == nil && g.First >= 0 {
			r.n.w.logf("%s: producer %d has a transaction open: %+v", r, p.ID, g)
		}
	}
}

func (r *replica) traceAppend(b batch.Batch) {
	if r.n.w.traceOut != nil && b.Transactional() {
		_ = eachRecord(b, func(offset int64, x rec) error { // trackBatches reports the error
			r.n.w.logf("%s: offset %d, producer epoch %d: %+v, %v", r, offset, b.ProducerEpoch(), x, r.n.w.transactions[x.value])
			return nil
		})
	}
}

const (
	fetchWait    = 150 * time.Millisecond
	fetchTimeout = 600 * time.Millisecond
)
