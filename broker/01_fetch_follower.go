package broker

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage/commitlog"
)

// Fetch as followers send it on the cluster's port, in protocol.FollowerFetchVersion only. Always a session (KIP-227), which
// lives as long as its connection; replica id and epoch are checked against the registration (KIP-903). After a response
// with records, a diverging epoch or an error, a partition is not served until a request names it again.
//
// A new fetch may arrive while one is waiting. The waiting fetch is then answered at once, so a follower can add partitions
// or report a sync at any time.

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
	return []protocol.API{protocol.RouteFetch(protocol.FollowerFetchVersion, protocol.FollowerFetchVersion, h.fetch)}
}

// follower is a follower's fetch session and its parked fetch.
type follower struct {
	api  *followerAPI
	feed *replica.FollowerSession
	wake func(urgent bool) // called by the feed when there is something to send

	mu struct {
		sync.Mutex              // serializes the fetches of the session
		epoch      int32        // expected in the next request
		answered   [2]time.Time // when the last answer and the one before were made
		maxBytes   int
		reads      []replica.FollowerRead
		resp       protocol.FetchResponse
		parts      []protocol.FetchPartitionResult
	}

	// wait holds the fetch that is waiting for records. No other lock may be taken under its lock,
	// because the wake-up callback takes it while holding other locks.
	wait struct {
		sync.Mutex
		call     *protocol.Call // nil: none
		resume   func()
		deadline time.Time
		timer    *time.Timer
		soon     bool // the timer was set to offsetUpdateDelay
	}
}

const (
	// offsetUpdateDelay is how long a new high watermark or log start offset is held back, so that it can be sent together with
	// records.
	offsetUpdateDelay = 3 * time.Millisecond
)

// pollDeadline returns when a fetch that finds nothing is answered. The time is rounded to a shared
// tick, so that an idle process wakes once for all followers.
func pollDeadline(received time.Time, wait time.Duration) time.Time {
	end := received.Add(wait)
	if wait >= 2*tick.Base {
		end = end.Add(-tick.Since(end, tick.Base))
	}
	return end
}

func (h *followerAPI) fetch(c *protocol.Call, r *protocol.FetchRequest) {
	s, err := h.session(c, r)
	if err != nil {
		c.ReplyFetch(&protocol.FetchResponse{ErrorCode: codeOf(err)})
		return
	}
	s.fetch(c, r)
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
		return h.startSession(c, who), nil
	case s == nil || s.feed.Follower() != who:
		return nil, errSessionNotFound
	case s.feed.Ended(): // the follower starts a new session, perhaps on this connection
		h.mu.Lock()
		delete(h.mu.byID, r.SessionID)
		h.mu.Unlock()
		return nil, errSessionNotFound
	}
	return s, nil
}

func (h *followerAPI) startSession(c *protocol.Call, who replica.Follower) *follower {
	s := &follower{api: h, feed: h.set.OpenFollowerSession(who)}
	s.wake = s.wakeParkedFetch
	s.wait.timer = time.AfterFunc(time.Hour, func() { s.wakeParkedFetch(true) })
	s.wait.timer.Stop()
	h.mu.Lock()
	h.mu.byID[s.feed.ID()] = s
	h.mu.Unlock()
	context.AfterFunc(c.Ctx(), func() {
		s.feed.Close()
		h.mu.Lock()
		delete(h.mu.byID, s.feed.ID())
		h.mu.Unlock()
		s.wait.timer.Stop()
	})
	return s
}

// fetch applies the request to the session, then responds or parks.
func (s *follower) fetch(c *protocol.Call, r *protocol.FetchRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if earlier := s.takeParked(); earlier != nil {
		s.answer(earlier)
	}
	if r.SessionEpoch != s.mu.epoch {
		c.ReplyFetch(&protocol.FetchResponse{ErrorCode: codeOf(errSessionEpoch)})
		return
	}
	s.mu.epoch++
	s.mu.maxBytes = min(s.api.maxBytes, int(r.MaxBytes))
	s.applyRequestToSession(r)
	s.feed.Touch(s.earliestSendTime(r))
	if r.MaxWait <= 0 || !s.park(c, pollDeadline(c.Received(), r.MaxWait)) {
		s.answer(c)
	}
}

// earliestSendTime returns a time before which the follower cannot have sent r. A follower normally
// sends a request only after it has received all earlier answers. If the request changes the
// session and the session's id is known, the last answer may still be outstanding.
func (s *follower) earliestSendTime(r *protocol.FetchRequest) time.Time {
	if len(r.Topics)+len(r.Forgotten) > 0 && r.SessionEpoch != 1 {
		return s.mu.answered[1]
	}
	return s.mu.answered[0]
}

func (s *follower) applyRequestToSession(r *protocol.FetchRequest) {
	for i := range r.Forgotten {
		for _, p := range r.Forgotten[i].Partitions {
			s.feed.Forget(r.Forgotten[i].ID, p)
		}
	}
	for i := range r.Topics {
		t := &r.Topics[i]
		for j := range t.Partitions {
			p := &t.Partitions[j]
			if p.HighWatermark == math.MaxInt64 { // not reported
				p.HighWatermark = 0
			}
			s.feed.Fetch(replica.FollowerFetch{
				TopicID: t.ID, Partition: p.Index, Epoch: metadata.LeaderEpoch(p.CurrentEpoch), From: p.Offset,
				LastEpoch: metadata.LeaderEpoch(p.LastFetchedEpoch), LogStart: p.LogStart, SyncedEnd: p.SyncedEnd, MaxBytes: p.MaxBytes,
				HighWatermark: p.HighWatermark,
			})
		}
	}
}

// park makes a fetch wait, unless data is ready for it.
func (s *follower) park(c *protocol.Call, deadline time.Time) bool {
	w := &s.wait
	w.Lock()
	w.call, w.deadline, w.soon = c, deadline, false
	w.Unlock()
	waits, lesser := s.feed.Wait(s.wake)
	if !waits {
		s.takeParked()
		return false
	}
	w.Lock()
	defer w.Unlock()
	if w.call != c {
		return true // woken already
	}
	left := time.Until(deadline)
	if lesser || w.soon {
		w.soon = true
		left = min(left, offsetUpdateDelay)
	}
	w.timer.Reset(left)
	return true
}

// wakeParkedFetch wakes the parked fetch. It is called by the replicas, with locks held, and by the
// timer.
func (s *follower) wakeParkedFetch(urgent bool) {
	w := &s.wait
	w.Lock()
	defer w.Unlock()
	switch {
	case w.call == nil:
	case urgent:
		c := w.call
		c.Later(func() { s.answerParkedFetch(c) })
	case !w.soon:
		w.soon = true
		w.timer.Reset(min(time.Until(w.deadline), offsetUpdateDelay))
	}
}

// answerParkedFetch answers the waiting fetch. It does nothing if a newer fetch has arrived,
// because the waiting one was answered then.
func (s *follower) answerParkedFetch(c *protocol.Call) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := &s.wait
	w.Lock()
	waits := w.call == c
	w.Unlock()
	if waits {
		s.takeParked()
		s.answer(c)
	}
}

// takeParked removes and returns the parked fetch, or nil.
func (s *follower) takeParked() *protocol.Call {
	s.feed.CancelWait()
	w := &s.wait
	w.Lock()
	defer w.Unlock()
	c := w.call
	w.call = nil
	w.timer.Stop()
	return c
}

// answer responds with the partitions that are ready.
func (s *follower) answer(c *protocol.Call) {
	m := &s.mu
	m.answered = [2]time.Time{time.Now(), m.answered[0]}
	m.reads = s.feed.Read(m.maxBytes, m.reads[:0])
	m.parts = resize(m.parts, len(m.reads))
	m.resp = protocol.FetchResponse{SessionID: s.feed.ID(), Topics: m.resp.Topics[:0]}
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
	if s.feed.Ended() {
		m.resp.ErrorCode = codeOf(errSessionNotFound)
	}
	c.ReplyFetch(&m.resp)
	clear(m.reads)
	if cap(m.reads) > maxKeptResults {
		m.reads, m.parts, m.resp.Topics = nil, nil, nil
	}
}

// fillFollowerResult writes one partition's part of the answer. With OFFSET_OUT_OF_RANGE, the
// stable offset field carries the log end offset.
func fillFollowerResult(r *replica.FollowerRead, out *protocol.FetchPartitionResult) {
	*out = protocol.FetchPartitionResult{Index: r.Partition, HighWatermark: -1, StableOffset: -1, LogStart: -1}
	out.Lacks = r.Lacks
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

func (unmappedFileRange) Mapped() []byte { return nil }
