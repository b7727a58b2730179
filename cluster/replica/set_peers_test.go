package replica

import (
	"errors"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/vfs"
)

// A restart takes broker 2 out of one ISR. It is in no ISR of the other partitions, so they stay
// as they are, but they too must know its new incarnation.
func TestEveryPartitionLearnsOfAPeersRestart(t *testing.T) {
	s := newTestBroker(t, vfs.NewMem(1))
	s.register()
	create := func(name string, replicas ...metadata.BrokerID) {
		s.apply(metadata.CreateTopic{ID: newID(), Name: name, Partitions: [][]metadata.BrokerID{replicas}})
	}
	create("unchanged", 1, 2)
	create("wide", 1, 3, 4, 5, 2)
	old, current := newID(), newID()
	s.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Incarnation: old}})
	create("changed", 1, 2)
	s.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Incarnation: current}})
	for _, name := range []string{"unchanged", "wide", "changed"} {
		p := s.get(name, 0)
		p.mu.Lock()
		_, stale := p.checkIncarnationLocked(Follower{Broker: 2, Epoch: BrokerEpoch(old)})
		_, err := p.checkIncarnationLocked(Follower{Broker: 2, Epoch: BrokerEpoch(current)})
		p.mu.Unlock()
		if !errors.As(stale, new(*StaleBrokerError)) || err != nil {
			t.Errorf("%s answers the old incarnation with %v, the new one with %v", name, stale, err)
		}
	}
}
