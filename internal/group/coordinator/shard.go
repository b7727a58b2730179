package coordinator

import (
	"container/heap"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/storage/producer"
)

// shard holds the groups of one __consumer_offsets partition for one leader epoch.
//
// Invariants:
//  1. It serves requests only while this broker leads the partition in the shard's epoch, the
//     leadership is confirmed, and the partition is loaded.
//  2. Records are appended in the order in which they were decided, and applied in the order in
//     which they were appended.
//  3. The state that a group exposes (offsets, and members in the log) is below the high watermark.
type shard struct {
	c      *Coordinator
	part   *replica.Partition
	epoch  metadata.LeaderEpoch
	hadLog bool // the partition could be served when the shard was made

	next atomic.Int64 // when something is due, on the monotonic clock; maxTime: never

	mu struct {
		sync.Mutex
		phase    shardPhase
		groups   map[string]*groupEntry
		due      deadlineHeap
		calls    map[group.CallID]ReplyFunc // waiting for a reply
		tickets  group.CallID               // the last ticket issued
		queue    []write                    // decided, not appended
		flushing bool                       // some goroutine appends the queue
		inFlight []write                    // appended but not committed, by end offset
		pending  pendingGroups              // offsets of open transactions
	}
}

const maxTime = math.MaxInt64

// maxGroups limits how many groups requests can create in one shard. Loading from the log ignores
// the limit.
const maxGroups = 200_000

// shardPhase is a shard's lifecycle state.
type shardPhase int8

const (
	phaseLoading shardPhase = iota
	phaseActive
	phaseClosed
)

// groupEntry is a group with its next deadline.
type groupEntry struct {
	*group.Group
	due time.Duration
	at  int // index in the heap; -1: nothing is due
}

// write holds the records of one decision, or a transaction marker, until they are committed.
type write struct {
	txn      *txnWrite // set for transactional writes
	of       *groupEntry
	id       group.WriteID
	caller   group.CallID // see group.Decision
	records  []group.Record
	end      int64         // the offset after the write's records, once appended
	since    time.Duration // when the write was appended
	timedOut bool          // the write's callers have received a timeout
}

func newShard(c *Coordinator, p *replica.Partition, epoch metadata.LeaderEpoch) *shard {
	_, err := p.OffsetBounds(epoch)
	s := &shard{c: c, part: p, epoch: epoch, hadLog: err == nil}
	s.next.Store(maxTime)
	s.mu.groups = map[string]*groupEntry{}
	s.mu.calls = map[group.CallID]ReplyFunc{}
	s.mu.pending = pendingGroups{}
	return s
}

// outbox collects replies under the lock, to be delivered after unlocking.
type outbox []outgoingReply

type outgoingReply struct {
	done ReplyFunc
	resp group.Response
	err  error
}

func (o outbox) send() {
	for _, m := range o {
		m.done(m.resp, m.err)
	}
}

// leadershipConfirmed reports whether the followers confirm the leadership. If not, another broker
// may coordinate the groups by now, with newer offsets and generations. It takes the partition's
// lock, so call it without the shard's.
func (s *shard) leadershipConfirmed() bool { return s.part.IsLeadershipConfirmed() }

// readyLocked returns an error while the shard cannot serve requests. It detects a new leader or
// leader epoch of the partition even before the shard is notified.
func (s *shard) readyLocked() error {
	leader, epoch := s.part.Leader()
	switch {
	case s.mu.phase == phaseClosed || leader != s.c.self || epoch != s.epoch:
		return ErrNotCoordinator
	case s.mu.phase == phaseLoading:
		return ErrLoading
	}
	return nil
}

// call passes a request to a group and carries out its decision. guard is set only for an offset
// commit in a transaction.
func (s *shard) call(id string, r group.Request, guard *producer.TxnGuard, done ReplyFunc) error {
	now := s.c.now()
	s.mu.Lock()
	if err := s.readyLocked(); err != nil {
		s.mu.Unlock()
		return err
	}
	e := s.mu.groups[id]
	if e == nil {
		if len(s.mu.groups) >= maxGroups {
			s.mu.Unlock()
			return fmt.Errorf("%w: the group's partition of %s has reached the limit of %d groups; delete unused groups",
				ErrNotAvailable, OffsetsTopic, maxGroups)
		}
		e = s.addLocked(group.New(id, s.c.groups))
	}
	s.mu.tickets++
	t := s.mu.tickets
	s.mu.calls[t] = done
	var out outbox
	d, at := e.Decide(now, t, r), len(s.mu.queue)
	out = s.applyDecisionLocked(out, e, d)
	if d.Producer != nil {
		s.mu.queue[at].txn = &txnWrite{producer: *d.Producer, guard: guard}
	}
	s.updateDeadlineLocked()
	s.mu.Unlock()
	out.send()
	s.flush()
	return nil
}

// runJob runs a group's job outside the lock, on the goroutine of the call that caused it.
func (s *shard) runJob(e *groupEntry, j *group.BackgroundJob) {
	s.flush()
	j.Run()
	now := s.c.now()
	var out outbox
	s.mu.Lock()
	if s.mu.phase == phaseActive {
		out = s.applyDecisionLocked(out, e, e.FinishJob(now, j))
		s.updateDeadlineLocked()
	}
	s.mu.Unlock()
	out.send()
}

func (s *shard) viewGroup(id string, f func(*group.Group)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.readyLocked(); err != nil {
		return err
	}
	if e := s.mu.groups[id]; e != nil {
		f(e.Group)
		return nil
	}
	f(group.New(id, s.c.groups))
	return nil
}

func (s *shard) eachGroup(f func(*group.Group)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.phase == phaseClosed {
		return nil
	}
	if err := s.readyLocked(); err != nil {
		return err
	}
	for _, e := range s.mu.groups {
		if e.State() != group.Dead {
			f(e.Group)
		}
	}
	return nil
}

func (s *shard) addLocked(g *group.Group) *groupEntry {
	e := &groupEntry{Group: g, at: -1}
	s.mu.groups[g.ID()] = e
	return e
}

// applyDecisionLocked carries out a group's decision: it puts the replies into the outbox and
// queues the records for writing. It drops a group that has no state left.
func (s *shard) applyDecisionLocked(out outbox, e *groupEntry, d group.Decision) outbox {
	for _, r := range d.Replies {
		out = s.replyLocked(out, r)
	}
	s.queueLocked(e, d)
	if e.PartitionCountsStale() {
		s.queueLocked(e, e.SyncPartitionCounts(s.c.now()))
	}
	if d.Job != nil {
		out = append(out, outgoingReply{done: func(group.Response, error) { s.runJob(e, d.Job) }})
	}
	if e.IsRemovable() {
		if s.mu.groups[e.ID()] == e {
			delete(s.mu.groups, e.ID())
		}
		s.mu.due.set(e, maxTime)
		return out
	}
	when, ok := e.NextDeadline()
	if !ok {
		when = maxTime
	}
	s.mu.due.set(e, when)
	return out
}

func (s *shard) queueLocked(e *groupEntry, d group.Decision) {
	if d.Write != 0 {
		s.mu.queue = append(s.mu.queue, write{of: e, id: d.Write, caller: d.Caller, records: d.Records})
	}
}

func (s *shard) replyLocked(out outbox, r group.Reply) outbox {
	done := s.mu.calls[r.Ticket]
	if done == nil { // the shard itself made the request
		return out
	}
	delete(s.mu.calls, r.Ticket)
	return append(out, outgoingReply{done, r.Response, r.Err})
}

// close fails all waiting calls with err. Appended records may still be committed; the next leader then finds them in the
// log.
func (s *shard) close(err error) {
	if s == nil {
		return
	}
	var out outbox
	s.mu.Lock()
	s.mu.phase = phaseClosed
	for _, e := range s.mu.groups {
		for _, r := range e.Close(err) {
			out = s.replyLocked(out, r)
		}
	}
	out = s.failMarkersLocked(out, err)
	for t, done := range s.mu.calls { // none should be left
		out = append(out, outgoingReply{done, nil, err})
		delete(s.mu.calls, t)
	}
	s.mu.groups, s.mu.queue, s.mu.inFlight, s.mu.due = nil, nil, nil, nil
	s.next.Store(maxTime)
	s.mu.Unlock()
	out.send()
}

// deadlineHeap orders the groups by deadline.
type deadlineHeap []*groupEntry

func (h deadlineHeap) Len() int           { return len(h) }
func (h deadlineHeap) Less(i, j int) bool { return h[i].due < h[j].due }
func (h deadlineHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].at, h[j].at = i, j
}

// Push implements heap.Interface.
func (h *deadlineHeap) Push(x any) {
	e := x.(*groupEntry)
	e.at = len(*h)
	*h = append(*h, e)
}

// Pop implements heap.Interface.
func (h *deadlineHeap) Pop() any {
	old := *h
	e := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	e.at = -1
	return e
}

// set updates e's deadline. maxTime removes e from the heap.
func (h *deadlineHeap) set(e *groupEntry, when time.Duration) {
	switch {
	case when == maxTime && e.at >= 0:
		heap.Remove(h, e.at)
	case when == maxTime:
	case e.at < 0:
		e.due = when
		heap.Push(h, e)
	case e.due != when:
		e.due = when
		heap.Fix(h, e.at)
	}
}
