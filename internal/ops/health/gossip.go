package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// gossipUnreached lists, by broker, the others that cannot connect to its gossip port.
func (s *Snapshot) gossipUnreached() map[int32][]int32 {
	by := map[int32][]int32{}
	for _, l := range s.Logs {
		for _, id := range l.GossipUnreachable {
			if s.hasResponded(id) && !s.isImpaired(l.Broker) { // its own network may be the cause
				by[id] = append(by[id], l.Broker)
			}
		}
	}
	return by
}

func gossipRecheckDelay(s *Snapshot) time.Duration { return recheckIf(len(s.gossipUnreached()) > 0) }

// gossipUnreachable reports the gossip ports that are unreachable in both snapshots. A firewall may
// also block a broker's outgoing connections. So a broker's report about another one is ignored if
// more brokers fail to reach the reporter than fail to reach the other one.
func gossipUnreachable(s *Snapshot) (out []Finding) {
	first, second := s.gossipUnreached(), s.latest().gossipUnreached()
	for _, m := range s.RegisteredBrokers() {
		from := slices.DeleteFunc(slices.Clone(first[m.ID]), func(id int32) bool {
			return !slices.Contains(second[m.ID], id) || len(first[id]) > len(first[m.ID])
		})
		if len(from) > 0 {
			out = append(out, Finding{
				Severity: Warning, Subject: FindingSubjectForBroker(m.ID), brokers: s.isolationCauses(m.ID),
				Evidence: fmt.Sprintf("%s cannot connect to the gossip port of broker %d, so attempts to join the "+
					"cluster through broker %d can fail", FormatBrokerIDs(from), m.ID, m.ID),
				Fix: fmt.Sprintf("allow TCP and UDP traffic from all brokers to %s, and from broker %d to the gossip "+
					"ports of the other brokers",
					cmp.Or(m.Node.GossipAddr, "the unreachable gossip port (--gossip-addr)"), m.ID),
			})
		}
	}
	return out
}
