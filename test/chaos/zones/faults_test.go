//go:build zones && linux

package zones

import (
	"slices"
	"time"

	"github.com/karstlog/karst/test/internal/network"
)

// fault breaks something at a broker, its zone, or the link from its zone to the next.
type fault func(s *zonedCluster, id int) diagnosis

func impaired(id int) diagnosis { return diagnosis{[]int{id}, []string{brokerImpaired}} }

// downOrImpaired is the diagnosis for brokers that the controller cannot reach, and may therefore
// fence.
func downOrImpaired(ids ...int) diagnosis {
	return diagnosis{ids, []string{brokerDown, brokerImpaired}}
}

func killZone(s *zonedCluster, id int) diagnosis {
	for _, id := range s.zone(id) {
		s.kill(id)
	}
	return diagnosis{s.zone(id), []string{brokerDown}}
}

func cutZone(s *zonedCluster, id int) diagnosis {
	network.Partition(s.t, s.hostsOf(s.zone(id)...), s.otherHosts(s.zone(id)...))
	return downOrImpaired(s.zone(id)...)
}

func silenceZone(s *zonedCluster, id int) diagnosis {
	network.Partition(s.t, s.hostsOf(s.zone(id)...), s.hosts)
	network.IsolateFromClients(s.t, s.hostsOf(s.zone(id)...)...)
	return diagnosis{s.zone(id), []string{brokerDown}}
}

func cutLink(s *zonedCluster, id int) diagnosis {
	cutLinkOut(s, id)
	return cutLinkIn(s, id)
}

func cutLinkOut(s *zonedCluster, id int) diagnosis {
	return cutOneWay(s, s.zone(id), s.zone(s.counterpart(id)))
}

func cutLinkIn(s *zonedCluster, id int) diagnosis {
	return cutOneWay(s, s.zone(s.counterpart(id)), s.zone(id))
}

func cutOneWay(s *zonedCluster, from, to []int) diagnosis {
	network.FaultDropAll.ApplyOneWay(s.t, s.hostsOf(from...), s.hostsOf(to...))
	return diagnosis{slices.Concat(from, to), []string{linkImpaired, brokerImpaired}}
}

func dropPort(s *zonedCluster, id int) diagnosis   { return closePort(s, id, network.DropPort) }
func rejectPort(s *zonedCluster, id int) diagnosis { return closePort(s, id, network.RejectPort) }

func closePort(s *zonedCluster, id int, how func(port int) network.Fault) diagnosis {
	for _, port := range s.peerPorts() {
		how(port).ApplyOneWay(s.t, s.otherHosts(id), s.hostsOf(id))
	}
	return impaired(id)
}

func blockOutgoing(s *zonedCluster, id int) diagnosis {
	network.FaultDropOutgoing.ApplyOneWay(s.t, s.hostsOf(id), s.otherHosts(id))
	return impaired(id)
}

func cutBroker(s *zonedCluster, id int) diagnosis {
	network.Partition(s.t, s.hostsOf(id), s.otherHosts(s.zone(id)...))
	return impaired(id)
}

func cutNeighbour(s *zonedCluster, id int) diagnosis {
	return cutBroker(s, slices.DeleteFunc(s.zone(id), func(other int) bool { return other == id })[0])
}

func wrongMTU(s *zonedCluster, id int) diagnosis {
	network.FaultWrongMTU.ApplyBetween(s.t, s.hostsOf(id), s.otherHosts(id))
	return impaired(id)
}

func losePackets(s *zonedCluster, id int) diagnosis {
	network.DropPercent(10).ApplyBetween(s.t, s.hostsOf(id), s.otherHosts(id))
	return impaired(id)
}

func slowSyncs(s *zonedCluster, id int) diagnosis {
	s.disks[id-1].delay.Store(int64(500 * time.Millisecond))
	return impaired(id)
}

func killBroker(s *zonedCluster, id int) diagnosis {
	s.kill(id)
	return downOrImpaired(id)
}

// replaceMachine leaves the old address silent permanently, so that no peer ever gets a reset.
func replaceMachine(s *zonedCluster, id int) diagnosis {
	old := s.hostsOf(id)
	network.Partition(s.t, old, s.otherHosts(id))
	network.IsolateFromClients(s.t, old...)
	s.kill(id)
	s.hosts[id-1] = network.AddHost(s.load.t) // it lasts as long as the cluster
	network.SetHostName(s.t, s.names[id-1], s.hosts[id-1])
	return downOrImpaired(id)
}
