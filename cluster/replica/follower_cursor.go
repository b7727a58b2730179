package replica

import (
	"math"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage/commitlog"
)

// cursor is a follower's position in one partition of its FollowerSession.
type cursor struct {
	session    *FollowerSession
	key        partitionKey
	p          *Partition        // nil if this broker has no open replica; err then holds the reason
	startCheck *cachedStartCheck // used only by FollowerSession.RecordFetch

	// Guarded by p.mu. While p is nil, only the main lane uses them.
	sender      replication.SendAheadSender
	sentUpTo    int64 // p.appended when all records had last been sent; -1: not in this run
	sentHW      int64 // the high watermark that was last sent to the follower
	sentStart   int64
	resp        replication.FetchResponse // result of Leader.ValidateFetch
	err         error                     // an error to send instead of records
	maxBytes    int32
	sentOn      replication.FetchLane // where the last records were sent
	attached    bool                  // the cursor is in p.mu.cursors
	awaitsFetch bool                  // an error was sent, or a fetch is being checked
	reading     bool                  // a lane is reading the partition's records without the lock
	throttled   bool                  // the follower is throttled and gets no records for a while
	syncNow     bool                  // the next response asks for a sync; see Partition.WaitDurable

	// Guarded by session.mu.
	listed, urgent bool
	listedOn       replication.FetchLane
	next           *cursor
}

// beginFetch moves the cursor to the position of a fetch. Nothing is sent until the fetch has been
// validated.
func (c *cursor) beginFetch(q fetchPosition) {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	c.err, c.awaitsFetch = nil, true
	if q.grant.Run != c.sender.NextPosition().Run {
		c.sentUpTo = -1
	}
	c.sender.RecordFetch(q.From, q.grant)
}

// unsentLocked estimates the bytes that the follower has not been sent. It reads nothing, since it
// decides which lane may wait for the disk.
func (c *cursor) unsentLocked(end int64) int64 {
	switch {
	case c.sentOn == replication.BulkLane && c.sender.InFlight(): // later records must not overtake these
		return math.MaxInt64
	case c.sender.NextPosition().From >= end || c.failsLocked():
		return 0
	case c.sentUpTo < 0:
		return math.MaxInt64
	}
	return c.p.appended.Load() - c.sentUpTo
}

// failsLocked reports whether the response to the last fetch is an error or a divergence instead of
// records.
func (c *cursor) failsLocked() bool {
	return c.err != nil || c.resp.Diverging != nil || c.resp.Failure != replication.FetchFailureNone
}

// waitsLocked reports whether nothing may be sent now. While records are in flight, only further
// records may follow them. Anything else is sent in response to the fetch that acknowledges the
// last of them.
func (c *cursor) waitsLocked(end int64) bool {
	return c.awaitsFetch || c.reading || c.sender.InFlight() && (c.failsLocked() || !c.sender.MaySend(end))
}

// awaitEpoch holds the fetch of a follower that knows a later leader epoch than this broker's role
// r. When this broker applies that epoch, the fetch gets an error, so the follower retries once
// instead of polling. It returns false if the role is no longer r.
func (c *cursor) awaitEpoch(r *role) bool {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	if c.p.role.Load() != r {
		return false
	}
	if !c.session.MirroringEnded() {
		c.awaitsFetch = false
		c.p.attachLocked(c)
	}
	return true
}

// queueIfChangedLocked queues the cursor for the next response if there are new records or offsets
// to send to the follower. It is called with the partition's lock held whenever the log's end, high
// watermark or start may have moved.
func (c *cursor) queueIfChangedLocked(end, hw int64, w *DeferredFollowerWakeups) {
	start, from := c.p.log.Start(), c.sender.NextPosition().From
	switch {
	case c.throttled || c.waitsLocked(end):
	case c.failsLocked() || from != end || from < start || c.syncNow:
		if c.session.enqueue(c, c.unsentLocked(end), noDelay, w == nil) {
			w.add(c.session)
		}
	case start > c.sentStart || hw > c.sentHW && c.p.env.rackOf != nil:
		c.session.enqueueAndWake(c, awaitedOffsetDelay)
	case hw > c.sentHW:
		c.session.enqueueAndWake(c, highWatermarkDelay)
	}
}

// requeueLocked queues a cursor that was left out of responses for a while.
func (c *cursor) requeueLocked() {
	switch {
	case c.err != nil:
		c.session.enqueueAndWake(c, noDelay)
	case c.attached && c.p.mu.lead != nil:
		c.queueIfChangedLocked(c.p.log.End(), c.p.log.HighWatermark(), nil)
	}
}

// throttleLocked keeps the cursor out of responses for the given delay, to throttle the follower.
// The caller holds the partition's lock.
func (c *cursor) throttleLocked(delay time.Duration) {
	if c.throttled {
		return
	}
	c.throttled = true
	time.AfterFunc(delay, func() {
		c.p.mu.Lock()
		defer c.p.mu.Unlock()
		c.throttled = false
		c.requeueLocked()
	})
}

// FollowerPartitionResponse is one partition of a response to a follower.
type FollowerPartitionResponse struct {
	ReadResult
	TopicID   uuid.UUID
	Partition int32
	Position  replication.SendAheadPosition
	LogEnd    int64
	Err       error // an error to send instead of records

	RemovedBelow, RemovalVersion        int64 // see replication.CompactionRemovals
	ProducersDroppedBelow               int64
	SyncNow, MustRebuild, LeaderHasTail bool
	AgreedStart                         protocol.AgreedLogStart
	LeaderLoss                          *protocol.LeaderLossPoint
}

// read returns the response for one cursor. It returns false if there is nothing to send now.
func (c *cursor) read(lane replication.FetchLane, maxBytes int) (FollowerPartitionResponse, bool) {
	if c.p == nil {
		return FollowerPartitionResponse{TopicID: c.key.topic, Partition: c.key.index, Position: c.sender.NextPosition(), Err: c.err}, true
	}
	return c.readWithRemovals(lane, maxBytes)
}

// readForFollower reads what a follower gets next. It returns false while the cursor waits for the
// follower or a throttle, and if the records belong on the other lane.
func (p *Partition) readForFollower(c *cursor, lane replication.FetchLane, maxBytes int) (res FollowerPartitionResponse, ok bool) {
	p.mu.Lock()
	r, appended := p.role.Load(), p.appended.Load()
	res, ok = c.beginResponseLocked(r, lane)
	from, end := res.Position.From, res.LogEnd
	reads := ok && res.Err == nil && res.Diverging == nil && from < end
	c.reading = c.reading || reads
	maxBytes = min(maxBytes, int(c.maxBytes))
	p.mu.Unlock()
	if !reads {
		return res, ok
	}
	next := p.readSliceForFollower(r, c.session.follower.Broker, &res, maxBytes)
	if n := res.Slice.Len(); n > 0 {
		p.topic.replicated.Add(int64(n))
		p.countBacklog(c.session.follower.Broker, n)
		p.countSent(c.session.follower.Broker, n)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	c.reading = false
	switch {
	case c.sender.NextPosition().Run != res.Position.Run: // the follower will drop this response
	case res.Err != nil:
		c.awaitsFetch = true
	case res.Slice.Len() > 0:
		c.sender.RecordSent(res.Position, next, res.Slice.Len())
		c.sentOn = lane
		if next == end {
			c.sentUpTo = appended
		}
	case c.err == nil && p.log.End() == end: // the log start has moved; read again at the next change
		return res, true
	}
	c.requeueLocked()
	return res, true
}

// beginResponseLocked returns the next response without its records.
func (c *cursor) beginResponseLocked(r *role, lane replication.FetchLane) (res FollowerPartitionResponse, ok bool) {
	p := c.p
	res = FollowerPartitionResponse{TopicID: c.key.topic, Partition: c.key.index, Position: c.sender.NextPosition()}
	var end int64
	if p.log != nil {
		end = p.log.End()
	}
	if c.waitsLocked(end) {
		return res, false
	}
	if res.Err = c.err; res.Err == nil {
		res.Err = r.checkLeader()
	}
	if res.Err != nil {
		c.awaitsFetch = true
		return res, true
	}
	if unsent := c.unsentLocked(end); lane == replication.MainLane && c.session.laneFor(unsent) != lane {
		c.session.enqueue(c, unsent, noDelay, true)
		return res, false
	}
	from, hw := res.Position.From, p.log.HighWatermark()
	res.HighWatermark, res.StableOffset, res.LogStart, res.LogEnd = hw, hw, p.log.Start(), end
	if from < end {
		if delay := p.throttleDelay(c.session.follower.Broker, r.meta.ISR); delay > 0 {
			c.throttleLocked(delay)
			return res, false
		}
	}
	switch {
	case c.resp.Failure == replication.FetchFailureLeaderUnavailable:
		res.Err = r.unconfirmedError()
	case c.resp.Diverging != nil:
		res.Diverging = &commitlog.EpochEnd{Epoch: int32(c.resp.Diverging.Epoch), End: c.resp.Diverging.End}
		res.LeaderHasTail = c.resp.LeaderHasTail
	case from < res.LogStart || from > end:
		res.Err = &commitlog.OffsetRangeError{Offset: from, Start: res.LogStart, End: end}
	case from < p.log.LocalStart():
		res.Err = &commitlog.NotLocalError{Offset: from, LocalStart: p.log.LocalStart()}
	case c.resp.Failure != replication.FetchFailureNone: // the offset was out of range when the fetch arrived
		res.Err = &commitlog.OffsetRangeError{Offset: from, Start: c.resp.LogStart, End: c.resp.LeaderEnd}
	}
	if b := p.log.IncompleteMark().LossPoint; b.Epoch > 0 || c.resp.Unverified {
		res.LeaderLoss = &protocol.LeaderLossPoint{
			Epoch: b.Epoch, Offset: b.Offset, HolesFrom: b.Holes.From, HolesTo: b.Holes.To,
			Unverified: c.resp.Unverified,
		}
	}
	if below := p.log.IdleProducerSet().DroppedBelowOffset(); from < below {
		res.ProducersDroppedBelow = below
	}
	c.sentHW, c.sentStart = hw, res.LogStart
	res.MustRebuild = c.resp.MustRebuild
	// A follower whose own default is karst.durability=cache would not sync until its next
	// background flush.
	res.SyncNow, c.syncNow = c.syncNow || from < end && p.Settings().Log.Fsync, false
	c.awaitsFetch = res.Err != nil || res.Diverging != nil
	return res, true
}

// readSliceForFollower puts records or an error into res, and returns the offset after the records.
func (p *Partition) readSliceForFollower(r *role, follower metadata.BrokerID, res *FollowerPartitionResponse, maxBytes int) (next int64) {
	from, end := res.Position.From, res.LogEnd
	slice, err := p.log.Read(commitlog.ReadOptions{
		From: from, Before: end, MaxBytes: maxBytes, WholeFirst: true, Reader: commitlog.FollowerReaderID(int32(follower)),
	})
	next, known := p.log.TrimToBatches(&slice, from, end)
	switch now := p.role.Load(); {
	case now.meta.LeaderEpoch != r.meta.LeaderEpoch: // another leader may have written what was read
		slice.Release()
		res.Err = now.notLeaderError()
	case err != nil:
		res.Err = p.handleReadError(err)
	}
	res.Slice = slice
	if !known {
		return replication.NoOffset
	}
	return next
}
