package cluster

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// All brokers have lost power.
func TestLongestLogIsElectedWhenNoLogIsKnownComplete(t *testing.T) {
	s := startCluster(t, 3)
	s.topic(s.members[0], all...)
	for _, m := range s.members { // before any of them is queried
		for i := range all {
			m.ends[int32(i)] = int64(10 + 5*((i+int(m.id))%3))
		}
	}
	s.registerUnverified()
	for i := range all {
		var want metadata.BrokerID
		for _, m := range s.members {
			if want == 0 || m.ends[int32(i)] > s.members[want-1].ends[int32(i)] {
				want = m.id
			}
		}
		s.until(s.members[0], "the longest log leading", func(im *metadata.Image) bool {
			p := partition(im, i)
			return p.Leader == want && len(p.LastKnown) == 0 && slices.Equal(p.ISR, []metadata.BrokerID{want})
		})
	}
}

// registerUnverified registers each broker without evidence that its logs are complete, as if it
// had restarted. The processes keep running.
func (s *testCluster) registerUnverified() {
	s.t.Helper()
	var cmds []metadata.Command
	for id := metadata.BrokerID(1); id <= 3; id++ {
		b, _ := s.leader().Image().Broker(id)
		again := *b
		again.Incarnation = incarnationOf(id, 9)
		cmds = append(cmds, metadata.RegisterBroker{
			Broker: again, KnownIncarnations: []uuid.UUID{incarnationOf(id, 1), incarnationOf(id, 9)},
			Completeness: metadata.LogCompletenessSynced,
		})
	}
	for _, m := range s.members {
		m.mu.Lock()
		m.mu.incarnation, m.mu.registered = incarnationOf(m.id, 9), nil
		m.mu.Unlock()
	}
	if err := s.leader().quorum.Propose(s.within(), cmds...); err != nil {
		s.t.Fatal(err)
	}
}

// After a power loss, a broker hangs while the controller queries its log ends. The controller's
// failure detection must continue meanwhile.
func TestBrokerThatHangsDuringLogEndQueryIsFenced(t *testing.T) {
	s := startCluster(t, 3)
	s.topic(s.members[0], all...)
	victim := s.other(s.leader())
	end := make(chan struct{})
	t.Cleanup(func() { close(end) })
	victim.hangs.Store(&end)
	s.registerUnverified()
	victim.mu.Lock()
	victim.mu.incarnation = uuid.UUID{} // so that it sends no heartbeats
	victim.mu.Unlock()
	s.until(s.other(victim), "it fenced", func(im *metadata.Image) bool { return fenced(im, victim.id) })
}

func TestCorruptLogDoesNotBlockElection(t *testing.T) {
	s := startCluster(t, 3)
	s.topic(s.members[0], all[0])
	corrupt := s.other(s.leader())
	longest := s.other(corrupt)
	corrupt.ends[0], longest.ends[0] = 30, 20
	corrupt.corrupt.Store(true)
	s.registerUnverified()
	s.until(longest, "the longest sound log leading", func(im *metadata.Image) bool {
		p := partition(im, 0)
		return p.Leader == longest.id && len(p.ISR) == 1
	})
}
