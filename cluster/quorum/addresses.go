package quorum

import (
	"slices"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Raft applies nothing beyond the snapshot until there is a leader, and there is no leader until
// the voters know each other's addresses. So at startup, a server reads the addresses from the
// unapplied entries of its own log. Such an entry may be uncommitted or rejected, which is
// harmless, because the handshake verifies which broker responds.

// maxAddresses is how many addresses of one broker are tried.
const maxAddresses = 3

// addressChange is a broker registration or removal that Open has found in the log.
type addressChange struct {
	index       uint64
	broker      metadata.BrokerID
	addr        string    // empty for a removal
	incarnation uuid.UUID // the incarnation that registers
}

func addressChangesIn(logs []raft.Log) (changes []addressChange) {
	for _, l := range logs {
		if l.Type != raft.LogCommand {
			continue
		}
		_, commands, _ := decodeEntry(l.Data) // applying the entry reports the error
		for _, c := range commands {
			switch c := c.(type) {
			case metadata.RegisterBroker:
				b := c.Broker
				changes = append(changes, addressChange{l.Index, b.ID, b.ClusterAddr, b.Incarnation})
			case metadata.UnregisterBroker:
				changes = append(changes, addressChange{index: l.Index, broker: c.ID})
			}
		}
	}
	return changes
}

// BrokerAddresses returns where the cluster port of each broker may be, the newest address first.
// Once the log is applied, each broker has only its registered address.
func (q *Quorum) BrokerAddresses() map[metadata.BrokerID][]string {
	im, addrs := q.Image(), map[metadata.BrokerID][]string{}
	for _, b := range im.Brokers() {
		if b.ClusterAddr != "" {
			addrs[b.ID] = []string{b.ClusterAddr}
		}
	}
	for _, c := range q.readAhead {
		switch {
		case c.index <= im.Index():
		case c.addr == "":
			delete(addrs, c.broker)
		default:
			older := slices.DeleteFunc(addrs[c.broker], func(addr string) bool { return addr == c.addr })
			addrs[c.broker] = append([]string{c.addr}, older[:min(len(older), maxAddresses-1)]...)
		}
	}
	return addrs
}
