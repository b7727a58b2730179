package broker

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage/commitlog"
)

// This file serves the Fetch requests that followers send to the cluster port, in
// protocol.FollowerFetchVersion only. They always use a session (KIP-227), which lasts as long as
// its connections. The replica id and epoch are checked against the broker's registration
// (KIP-903).
//
// Fetches are pipelined. Each is applied to the session when it arrives, and is then queued only as
// a credit for one response, whose content is decided when it is sent. If the queue is full, the
// oldest fetch gets its response immediately, so a follower can report its state at any time.

// followerAPI serves the fetches of followers.
type followerAPI struct {
	set      *replica.Set
	maxBytes int

	mu struct {
		sync.Mutex
		byID map[int32]*follower
	}
}

func (h *followerAPI) apis() []protocol.API {
	h.mu.byID = map[int32]*follower{}
	return []protocol.API{protocol.NewFetchAPI(protocol.FollowerFetchVersion, protocol.FollowerFetchVersion, h.fetch)}
}

// follower is a follower's fetch session.
type follower struct {
	feed  *replica.FollowerSession
	lanes [replication.NumLanes]followerLane
}

// followerLane holds the waiting fetches of one connection of a session.
type followerLane struct {
	*follower
	lane  replication.FetchLane
	first atomic.Pointer[protocol.Call] // any call of the connection, for scheduling serve
	timer *time.Timer
	wake  func(due time.Time) // serveAt, bound once

	mu struct {
		sync.Mutex       // serializes the fetches and responses of the connection
		epoch      int32 // of the last request
		waiting    []*protocol.Call
		maxWait    time.Duration
		deadline   time.Time // when the oldest fetch gets a response, even an empty one
		maxBytes   int
		reads      []replica.FollowerPartitionResponse
		resp       protocol.FetchResponse
		parts      []protocol.FetchPartitionResult
	}
}

// pollDeadline returns when a fetch that finds no data gets an empty response. The time is rounded
// to a shared tick, so that an idle process wakes once for all followers.
func pollDeadline(received time.Time, wait time.Duration) time.Time {
	end := received.Add(wait)
	if wait >= 2*timeutil.BaseInterval {
		end = end.Add(-timeutil.SinceTick(end, timeutil.BaseInterval))
	}
	return end
}

func (h *followerAPI) fetch(c *protocol.Call, r *protocol.FetchRequest) {
	s, err := h.session(c, r)
	if err != nil {
		c.ReplyFetch(&protocol.FetchResponse{ErrorCode: codeOf(err)})
		return
	}
	l := &s.lanes[replication.MainLane]
	if r.Pipelining.Bulk {
		l = &s.lanes[replication.BulkLane]
	}
	if l.first.CompareAndSwap(nil, c) {
		context.AfterFunc(c.Ctx(), func() { h.endSession(s) })
	}
	l.fetch(c, r, min(h.maxBytes, int(r.MaxBytes)))
}

// session returns the session that the request continues, or starts a new one.
func (h *followerAPI) session(c *protocol.Call, r *protocol.FetchRequest) (*follower, error) {
	if r.ReplicaID < 0 {
		return nil, &replica.NotReplicaError{Broker: metadata.BrokerID(r.ReplicaID)}
	}
	h.mu.Lock()
	s := h.mu.byID[r.SessionID]
	h.mu.Unlock()
	who := replica.Follower{Broker: metadata.BrokerID(r.ReplicaID), Epoch: r.ReplicaEpoch}
	switch {
	case r.SessionEpoch == 0:
		return h.startSession(who), nil
	case s == nil || s.feed.Follower() != who:
		return nil, errSessionNotFound
	case s.feed.MirroringEnded(): // the follower starts a new session, perhaps on this connection
		h.endSession(s)
		return nil, errSessionNotFound
	}
	return s, nil
}

func (h *followerAPI) startSession(who replica.Follower) *follower {
	s := &follower{feed: h.set.OpenFollowerSession(who)}
	for lane := range replication.NumLanes {
		l := &s.lanes[lane]
		l.follower, l.lane, l.wake = s, lane, l.serveAt
		l.mu.epoch = int32(lane) - 1 // the request with epoch 0 begins the session, on the main lane
		l.timer = time.AfterFunc(time.Hour, func() { l.serveAt(time.Time{}) })
		l.timer.Stop()
	}
	h.mu.Lock()
	h.mu.byID[s.feed.ID()] = s
	h.mu.Unlock()
	return s
}

func (h *followerAPI) endSession(s *follower) {
	s.feed.Close()
	h.mu.Lock()
	delete(h.mu.byID, s.feed.ID())
	h.mu.Unlock()
}

// fetch applies a request to the session, and queues it for a response.
func (l *followerLane) fetch(c *protocol.Call, r *protocol.FetchRequest, maxBytes int) {
	m := &l.mu
	m.Lock()
	defer m.Unlock()
	if len(m.waiting) == protocol.MaxPipelinedFetches {
		l.respondLocked()
	}
	if r.SessionEpoch != m.epoch+1 {
		c.ReplyFetch(&protocol.FetchResponse{ErrorCode: codeOf(errSessionEpoch)})
		return
	}
	m.epoch, m.maxBytes, m.maxWait = r.SessionEpoch, maxBytes, r.MaxWait
	sent := l.feed.AcknowledgeResponses(l.lane, r.Pipelining.Handled)
	if l.lane == replication.MainLane {
		l.applyRequestToSession(r)
		l.feed.RecordContact(sent)
	}
	c.ReleaseRequest()
	if len(m.waiting) == 0 {
		m.deadline = pollDeadline(c.ReceivedAt(), m.maxWait)
	}
	m.waiting = append(m.waiting, c)
	l.serveLocked()
}

func (s *follower) applyRequestToSession(r *protocol.FetchRequest) {
	for i := range r.Forgotten {
		for _, p := range r.Forgotten[i].Partitions {
			s.feed.ForgetPartition(r.Forgotten[i].ID, p)
		}
	}
	for i := range r.Topics {
		t := &r.Topics[i]
		for j := range t.Partitions {
			p := &t.Partitions[j]
			if p.HighWatermark == math.MaxInt64 { // not reported
				p.HighWatermark = 0
			}
			s.feed.RecordFetch(replica.FollowerPartitionRequest{
				TopicID: t.ID, Partition: p.Index, Epoch: metadata.LeaderEpoch(p.CurrentEpoch), From: p.Offset,
				LastEpoch: metadata.LeaderEpoch(p.LastFetchedEpoch), LogStart: p.LogStart, SyncedEnd: p.SyncedEnd, MaxBytes: p.MaxBytes,
				AgreedStart:   p.AgreedStart.Offset,
				HighWatermark: p.HighWatermark, Grant: replication.SendAheadWindow(p.Grant),
			})
		}
	}
}

// serveAt schedules the response to the oldest fetch for the given time. It is called with other
// locks held.
func (l *followerLane) serveAt(due time.Time) {
	if wait := time.Until(due); wait > 0 {
		l.timer.Reset(wait)
	} else {
		l.first.Load().RunAsync(l.serve)
	}
}

func (l *followerLane) serve() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.serveLocked()
}

// serveLocked responds to the oldest fetch if a response is due, and schedules the next call. It
// builds one response at a time, so that records for the next are read only after the connection
// has accepted this one.
func (l *followerLane) serveLocked() {
	m := &l.mu
	if len(m.waiting) > 0 && l.feed.IsResponseDue(l.lane, m.deadline) {
		l.respondLocked()
	}
	if len(m.waiting) > 0 {
		l.feed.NotifyWhenResponseDue(l.lane, m.deadline, l.wake)
	}
}

// respondLocked responds to the oldest fetch with the partitions that are ready.
func (l *followerLane) respondLocked() {
	m := &l.mu
	c := m.waiting[0]
	m.waiting = slices.Delete(m.waiting, 0, 1)
	m.deadline = pollDeadline(time.Now(), m.maxWait)
	ahead := protocol.ResponsePipelining{Set: true}
	m.reads, ahead.After = l.feed.BuildResponse(l.lane, m.maxBytes, m.reads[:0])
	m.parts = resize(m.parts, len(m.reads))
	m.resp = protocol.FetchResponse{SessionID: l.feed.ID(), Pipelining: ahead, Topics: m.resp.Topics[:0]}
	first := 0
	for i := range m.reads {
		read := &m.reads[i]
		fillFollowerResult(read, &m.parts[i])
		if i == 0 || read.TopicID != m.reads[i-1].TopicID {
			first = i
			m.resp.Topics = append(m.resp.Topics, protocol.FetchTopicResult{ID: read.TopicID})
		}
		m.resp.Topics[len(m.resp.Topics)-1].Partitions = m.parts[first : i+1 : i+1]
	}
	if l.feed.MirroringEnded() {
		m.resp.ErrorCode = codeOf(errSessionNotFound)
	}
	c.ReplyFetch(&m.resp)
	clear(m.reads)
	if cap(m.reads) > maxPooledResults {
		m.reads, m.parts, m.resp.Topics = nil, nil, nil
	}
}

// fillFollowerResult writes one partition's part of the response. With OFFSET_OUT_OF_RANGE, the
// stable offset field carries the log end offset.
func fillFollowerResult(r *replica.FollowerPartitionResponse, out *protocol.FetchPartitionResult) {
	*out = protocol.FetchPartitionResult{Index: r.Partition, HighWatermark: -1, StableOffset: -1, LogStart: -1}
	out.LossPoint, out.Position = r.LeaderLoss, protocol.FetchStreamPosition(r.Position)
	out.AgreedStart, out.MustRebuild = r.AgreedStart, r.MustRebuild
	var outside *commitlog.OffsetRangeError
	var archived *commitlog.NotLocalError
	switch {
	case errors.As(r.Err, &archived): // consumers would read from the object store
		out.ErrorCode, out.LogStart = kerr.OffsetMovedToTieredStorage.Code, r.LogStart
		return
	case errors.As(r.Err, &outside):
		out.LogStart, out.StableOffset = outside.Start, outside.End
		fallthrough
	case r.Err != nil:
		out.ErrorCode = codeOf(r.Err)
		return
	}
	out.HighWatermark, out.StableOffset, out.LogStart = r.HighWatermark, r.StableOffset, r.LogStart
	out.RemovedBelow, out.RemovalVersion, out.SyncNow = r.RemovedBelow, r.RemovalVersion, r.SyncNow
	out.ProducersDroppedBelow, out.LeaderHasTail = r.ProducersDroppedBelow, r.LeaderHasTail
	if d := r.Diverging; d != nil {
		out.Diverging = &protocol.EpochEnd{Epoch: d.Epoch, End: d.End}
	}
	if r.Slice.Len() > 0 {
		slice := r.Slice
		r.Slice = commitlog.Slice{}
		out.Records = unmappedFileRange{&slice}
	}
}

// unmappedFileRange wraps a file range so that a follower's records are not sent from a memory
// mapping. Mappings save no CPU time there, and raise the p99 latency of producers.
type unmappedFileRange struct{ *commitlog.Slice }

func (unmappedFileRange) MappedBytes() []byte { return nil }
