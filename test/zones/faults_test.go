//go:build zones && linux

package zones

import (
	"slices"
	"time"

	"github.com/karstlog/karst/test/internal/network"
)

// fault breaks something at a broker, its zone, or the link from its zone to the next.
type fault func(s *site, id int) blame

func impaired(id int) blame { return blame{[]int{id}, []string{brokerImpaired}} }

// unheard brokers may be fenced.
func unheard(ids ...int) blame { return blame{ids, []string{brokerDown, brokerImpaired}} }

func killZone(s *site, id int) blame {
	for _, id := range s.zone(id) {
		s.kill(id)
	}
	return blame{s.zone(id), []string{brokerDown}}
}

func cutZone(s *site, id int) blame {
	network.Apart(s.t, s.at(s.zone(id)...), s.around(s.zone(id)...))
	return unheard(s.zone(id)...)
}

func silenceZone(s *site, id int) blame {
	network.Apart(s.t, s.at(s.zone(id)...), s.hosts)
	network.CutClients(s.t, s.at(s.zone(id)...)...)
	return blame{s.zone(id), []string{brokerDown}}
}

func cutLink(s *site, id int) blame {
	cutLinkOut(s, id)
	return cutLinkIn(s, id)
}

func cutLinkOut(s *site, id int) blame { return cutOneWay(s, s.zone(id), s.zone(s.across(id))) }
func cutLinkIn(s *site, id int) blame  { return cutOneWay(s, s.zone(s.across(id)), s.zone(id)) }

func cutOneWay(s *site, from, to []int) blame {
	network.Drop.OneWay(s.t, s.at(from...), s.at(to...))
	return blame{slices.Concat(from, to), []string{linkImpaired, brokerImpaired}}
}

func dropPort(s *site, id int) blame   { return closePort(s, id, network.DropPort) }
func rejectPort(s *site, id int) blame { return closePort(s, id, network.RejectPort) }

func closePort(s *site, id int, how func(port int) network.Fault) blame {
	for _, port := range s.peerPorts() {
		how(port).OneWay(s.t, s.around(id), s.at(id))
	}
	return impaired(id)
}

func blockOutgoing(s *site, id int) blame {
	network.DropDialled.OneWay(s.t, s.at(id), s.around(id))
	return impaired(id)
}

func cutBroker(s *site, id int) blame {
	network.Apart(s.t, s.at(id), s.around(s.zone(id)...))
	return impaired(id)
}

func cutNeighbour(s *site, id int) blame {
	return cutBroker(s, slices.DeleteFunc(s.zone(id), func(other int) bool { return other == id })[0])
}

func wrongMTU(s *site, id int) blame {
	network.WrongMTU.Between(s.t, s.at(id), s.around(id))
	return impaired(id)
}

func losePackets(s *site, id int) blame {
	network.Lose(10).Between(s.t, s.at(id), s.around(id))
	return impaired(id)
}

func slowSyncs(s *site, id int) blame {
	s.disks[id-1].delay.Store(int64(500 * time.Millisecond))
	return impaired(id)
}

func killBroker(s *site, id int) blame {
	s.kill(id)
	return unheard(id)
}

// replaceMachine leaves the old address silent for good, so that no peer ever gets a reset.
func replaceMachine(s *site, id int) blame {
	old := s.at(id)
	network.Apart(s.t, old, s.around(id))
	network.CutClients(s.t, old...)
	s.kill(id)
	s.hosts[id-1] = network.Add(s.load.t) // it lasts as long as the cluster
	network.Name(s.t, s.names[id-1], s.hosts[id-1])
	return unheard(id)
}
