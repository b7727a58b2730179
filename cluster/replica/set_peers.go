package replica

import (
	"slices"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
)

// peerLists lets partitions with the same replicas share one list of peers.
type peerLists struct {
	mu      sync.Mutex
	brokers []*metadata.Broker // the registered brokers when the lists were made
	lists   map[[usualReplicas]metadata.BrokerID][]replication.Peer
}

const (
	usualReplicas = 4
	maxPeerLists  = 4096
)

// peersOf returns the registered brokers among the replicas. The caller must not modify the result.
func (l *peerLists) peersOf(im *metadata.Image, replicas []metadata.BrokerID) []replication.Peer {
	key := [usualReplicas]metadata.BrokerID{-1, -1, -1, -1}
	if copy(key[:], replicas) < len(replicas) {
		return peers(im, replicas)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lists == nil || len(l.lists) == maxPeerLists || !slices.Equal(l.brokers, im.Brokers()) {
		l.brokers, l.lists = im.Brokers(), map[[usualReplicas]metadata.BrokerID][]replication.Peer{}
	}
	list, ok := l.lists[key]
	if !ok {
		list = peers(im, replicas)
		l.lists[key] = list
	}
	return list
}

func peers(im *metadata.Image, replicas []metadata.BrokerID) []replication.Peer {
	list := make([]replication.Peer, 0, len(replicas))
	for _, id := range replicas {
		if b, ok := im.Broker(id); ok {
			list = append(list, replication.Peer{
				Broker: id, Incarnation: b.Incarnation,
				Rack:       b.Rack,
				MayJoinISR: !b.Fenced && !b.Draining,
			})
		}
	}
	return list
}
