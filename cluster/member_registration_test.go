package cluster

import (
	"net"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

// The test performs the steps of Register itself, and fences the broker between the command and
// recordRegistration.
func TestBrokerFencedDuringRegisterRegistersAgain(t *testing.T) {
	s := startCluster(t, 3)
	leader := s.leader()
	old := s.other(leader)
	old.kill()
	fenced := func(im *metadata.Image) bool { b, _ := im.Broker(old.id); return b.Fenced }
	s.until(leader, "the old process is fenced", fenced)
	l, err := net.Listen("tcp", s.addrs[old.id-1])
	if err != nil {
		t.Fatal(err)
	}
	m := s.start(old.id, l, 2)
	cmd, err := m.registration(metadata.Broker{
		ClusterAddr: s.addrs[m.id-1], Endpoints: []metadata.Endpoint{{Name: "PLAINTEXT", Host: "h", Port: 1}},
	})
	if err == nil {
		err = m.register(s.within(), cmd)
	}
	if err != nil {
		t.Fatal(err)
	}
	s.until(m, "it is fenced for its silence", fenced)
	if err := m.quorum.Barrier(s.within()); err != nil {
		t.Fatal(err)
	}
	m.recordRegistration(cmd, true)
	s.until(m, "it has registered again", func(im *metadata.Image) bool { return !fenced(im) })
}
