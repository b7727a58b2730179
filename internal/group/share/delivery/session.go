package delivery

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/group/share"
)

// Errors of share sessions.
var (
	ErrNoSession           = errors.New("the share session does not exist")
	ErrInvalidSessionEpoch = errors.New("invalid share session epoch")
	ErrSessionLimit        = errors.New("the broker has reached its share session limit (group.share.max.share.sessions)")
	ErrSessionTooLarge     = errors.New("the share session lists more partitions than exist in the cluster")
)

// The share session epochs that have a special meaning.
const (
	OpenSessionEpoch  = 0
	CloseSessionEpoch = -1
)

// maxUnknownPartitions is how many partitions a session may name beyond those that exist, for topics being created or deleted.
const maxUnknownPartitions = 1000

type sessionKey struct{ group, member string }

// session is a member's state at this broker. It ends with the connection that opened it.
type session struct {
	key sessionKey
	// fetching is locked from the time a fetch acquires records until it either sends or returns
	// them.
	fetching sync.Mutex

	// Guarded by Service.mu.
	epoch      int32                  // expected next
	partitions []share.TopicPartition // replaced, never changed in place
	rotation   rotation
	holds      map[share.TopicPartition]struct{} // where the member may have locks
	conn       context.Context
	unhook     func() bool
	interrupt  context.CancelFunc // ends the wait of the last fetch
}

// advanceSession checks the session epoch of a request, and advances the session.
func (s *Service) advanceSession(x *shareCall) error {
	key := sessionKey{x.Group, x.Member}
	s.mu.Lock()
	defer s.mu.Unlock()
	ss := s.sessions[key]
	switch {
	case x.Epoch == OpenSessionEpoch && x.Fetch == nil:
		return ErrInvalidSessionEpoch
	case x.Epoch == OpenSessionEpoch && ss == nil:
		if len(s.sessions) >= s.o.Config.MaxSessions {
			return ErrSessionLimit
		}
		ss = &session{key: key, holds: map[share.TopicPartition]struct{}{}, unhook: func() bool { return false }, interrupt: func() {}}
	case ss == nil:
		return ErrNoSession
	case x.Epoch == CloseSessionEpoch:
		x.session = ss
		s.removeLocked(ss)
		return nil
	case x.Epoch != OpenSessionEpoch && x.Epoch != ss.epoch:
		return ErrInvalidSessionEpoch
	}
	if x.Fetch != nil {
		if err := s.beginFetchLocked(ss, x); err != nil {
			return err
		}
	}
	conn := x.Conn
	if x.Epoch == OpenSessionEpoch { // a member that opens its session again keeps its locks
		ss.unhook()
		ss.conn, ss.unhook = conn, context.AfterFunc(conn, func() { s.endOnDisconnect(ss, conn) })
		s.sessions[key] = ss
	}
	x.session, ss.epoch = ss, x.Epoch%math.MaxInt32+1
	return nil
}

// beginFetchLocked updates the partitions of a session. A session has one waiting fetch at most.
func (s *Service) beginFetchLocked(ss *session, x *shareCall) error {
	partitions := ss.partitions
	if x.Epoch == OpenSessionEpoch {
		partitions = nil
	}
	if len(x.Partitions)+len(x.Fetch.Forget) > 0 {
		wanted := make(map[share.TopicPartition]bool, len(partitions))
		for _, tp := range partitions {
			wanted[tp] = true
		}
		for _, p := range x.Partitions {
			if !wanted[p.TopicPartition] {
				wanted[p.TopicPartition], x.added = true, append(x.added, p.TopicPartition)
			}
		}
		for _, tp := range x.Fetch.Forget {
			delete(wanted, tp)
		}
		if len(wanted) > max(len(partitions), s.o.Set.Image().PartitionCount()+maxUnknownPartitions) {
			return ErrSessionTooLarge
		}
		partitions = slices.DeleteFunc(slices.Concat(partitions, x.added), func(tp share.TopicPartition) bool { return !wanted[tp] })
	}
	ss.interrupt()
	x.waiting, ss.interrupt = context.WithCancel(x.Conn)
	acks := slices.ContainsFunc(x.Partitions, func(p PartitionAcks) bool { return len(p.Acks) > 0 })
	first := ss.rotation.next(s.now(), acks) % max(1, len(partitions))
	x.fetchable = slices.Concat(partitions[first:], partitions[:first])
	ss.partitions = partitions
	return nil
}

// rotation lets each partition of a session be the first that a fetch reads.
type rotation struct {
	turns     int
	rotatedAt time.Duration
}

// rotationInterval is how long a partition stays first while the fetches carry acknowledgements.
// The acknowledgements and the new locks then concern the same partition, and one write of its
// state covers both.
const rotationInterval = 100 * time.Millisecond

func (r *rotation) next(now time.Duration, acks bool) int {
	if !acks || r.turns == 0 || now-r.rotatedAt >= rotationInterval {
		r.turns, r.rotatedAt = r.turns+1, now
	}
	return r.turns - 1
}

func (s *Service) removeLocked(ss *session) {
	delete(s.sessions, ss.key)
	ss.unhook()
	ss.interrupt()
}

func (s *Service) endOnDisconnect(ss *session, conn context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sessions[ss.key] == ss && ss.conn == conn {
		s.removeLocked(ss)
		if !s.stopping.Load() { // otherwise the member is healthy, and can renew its locks at the next leader
			s.tasks.Go(func(context.Context) { s.releaseRecords(ss) })
		}
	}
}

// releaseRecords frees the records of a removed session. It waits for a fetch in progress, which
// takes its own records back without counting a delivery.
func (s *Service) releaseRecords(ss *session) {
	ss.fetching.Lock()
	defer ss.fetching.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	successor := s.sessions[ss.key]
	for tp := range ss.holds {
		if successor != nil {
			if _, ok := successor.holds[tp]; ok { // locks belong to the member id, so the old ones must time out
				continue
			}
		}
		if q := s.queues[share.Key{Group: ss.key.group, TopicPartition: tp}]; q != nil {
			q.update(func(p *share.Partition) { p.ReleaseMemberRecords(s.now(), ss.key.member) })
			q.flush()
		}
	}
}

// trackPartition records that a session is about to acquire records of a partition, so that they
// are released when the session ends.
func (s *Service) trackPartition(ss *session, tp share.TopicPartition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ss.holds[tp] = struct{}{}
}
