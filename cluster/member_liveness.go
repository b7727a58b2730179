package cluster

import (
	"cmp"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// liveness tracks the other brokers' processes. Every broker tracks them, so that a new controller
// already knows which brokers are alive.
type liveness struct {
	wake chan struct{} // capacity 1: a process has exited
	mu   struct {
		sync.Mutex
		live    *controller.FailureDetector
		applied map[metadata.BrokerID]brokerProgress
		differ  map[metadata.BrokerID]uint64    // the log index since which a broker's metadata checksum differs
		agreed  map[metadata.BrokerID]uint64    // the highest log index at which a broker's checksum matched
		fenced  map[metadata.BrokerID]time.Time // when a broker was first seen fenced
	}
}

// brokerProgress is what a broker's last heartbeat reported.
type brokerProgress struct {
	from  metadata.Member
	level metadata.ClusterLevel // the highest cluster level that the broker supports
	index uint64                // the last metadata log index that the broker has applied
	at    time.Time
}

func newLiveness(now time.Time) *liveness {
	s := &liveness{wake: make(chan struct{}, 1)}
	s.mu.live = controller.NewFailureDetector(now)
	s.mu.applied = map[metadata.BrokerID]brokerProgress{}
	s.mu.differ, s.mu.agreed = map[metadata.BrokerID]uint64{}, map[metadata.BrokerID]uint64{}
	return s
}

func (s *liveness) beginTerm(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.live.BeginTerm(now)
	clear(s.mu.differ)
}

func (s *liveness) recordHeartbeat(m metadata.Member, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.live.RecordHeartbeat(m, now)
}

func (s *liveness) recordHeartbeatResponse(m metadata.Member, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.live.RecordHeartbeatResponse(m, now)
}

func (s *liveness) recordHeartbeatSent(id metadata.BrokerID, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.live.RecordHeartbeatSent(id, now)
}

func (s *liveness) recordOpenPort(m metadata.Member, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.live.RecordPortOpen(m, now)
}

// recordProgress records a broker's progress. It is called only for registered brokers, which
// bounds the map.
func (s *liveness) recordProgress(p brokerProgress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.applied[p.from.Broker] = p
}

// reportedLevel returns the cluster level that this incarnation of a broker has reported. An
// earlier incarnation's report does not count, because it may have run another release.
func (s *liveness) reportedLevel(m metadata.Member) metadata.ClusterLevel {
	if p := s.progress(m.Broker); p.from == m {
		return p.level
	}
	return metadata.UnknownLevel
}

func (s *liveness) progress(id metadata.BrokerID) brokerProgress {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.applied[id]
}

func (s *liveness) recordGossipState(m metadata.Member, alive bool, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.live.RecordGossip(m, alive, now)
}

func (s *liveness) recordProcessExit(m metadata.Member, now time.Time) {
	s.mu.Lock()
	s.mu.live.RecordExit(m, now)
	s.mu.Unlock()
	timeutil.Wake(s.wake)
}

func (s *liveness) checkBrokers(now time.Time, brokers []*metadata.Broker, self metadata.Member) []controller.FenceDecision {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.live.Tick(now, brokers, self)
}

func (s *liveness) silentFor(m metadata.Member, now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.live.TimeSinceContact(m, now)
}

// recordChecksumMatch records whether the image of broker id has the same checksum as the local one
// at index, and returns how many brokers currently differ. outvoted is set if broker id differs,
// and a third broker has matched the local image at or after the index where that difference began.
func (s *liveness) recordChecksumMatch(id metadata.BrokerID, index uint64, same bool) (differ int, outvoted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if same {
		delete(s.mu.differ, id)
		s.mu.agreed[id] = max(s.mu.agreed[id], index)
		return len(s.mu.differ), false
	}
	since := cmp.Or(s.mu.differ[id], index)
	s.mu.differ[id] = since
	for other, at := range s.mu.agreed {
		outvoted = outvoted || other != id && at >= since
	}
	return len(s.mu.differ), outvoted
}

// noteFenced records when each registered broker was first seen to be fenced.
func (s *liveness) noteFenced(brokers []*metadata.Broker, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fenced := map[metadata.BrokerID]time.Time{}
	for _, b := range brokers {
		if b.Fenced {
			fenced[b.ID] = cmp.Or(s.mu.fenced[b.ID], now)
		}
	}
	s.mu.fenced = fenced
}

// FencedFor returns how long this process has known a broker to be fenced, or 0 if the broker is
// not fenced.
func (m *Member) FencedFor(id metadata.BrokerID) time.Duration {
	now := m.o.Mono()
	m.liveness.mu.Lock()
	defer m.liveness.mu.Unlock()
	return now.Sub(cmp.Or(m.liveness.mu.fenced[id], now))
}
