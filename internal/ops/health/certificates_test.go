package health

import (
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func clientCertificate(untrusted bool) fault {
	return func(s *Snapshot) {
		for id, n := range s.Nodes {
			n.ClientCertificates = []kctlmsg.ClientCertificate{{Listener: "SSL", Subject: "CN=a b", Untrusted: untrusted}}
			s.Nodes[id] = n
		}
	}
}

func handshakeFailsOn2(addr string) fault {
	return func(s *Snapshot) {
		s.Brokers[2].ClusterAddr = "k3:9093"
		onBroker2(func(n *kctlmsg.Node) { n.RefusedHandshakes = map[string]string{addr: "x509: why"} })(s)
	}
}

func TestRejectedTLSHandshakeIsReportedAsRootCause(t *testing.T) {
	s := healthySnapshot()
	handshakeFailsOn2("stranger:9093")(s)
	if found := findingTexts(s, ""); len(found) > 0 {
		t.Errorf("an address of no broker: %q", found)
	}
	s.Controller = -1
	for _, cause := range []fault{
		handshakeFailsOn2("k3:9093"), deadBroker3, placed(-1, all[2:], all[2:]),
		onBroker2(func(n *kctlmsg.Node) { n.LapsedLeaders = 1 }),
	} {
		cause(s)
	}
	byID := map[string]Finding{}
	for _, f := range RunChecks(s, Checks()) {
		byID[f.ID] = f
	}
	for _, id := range []string{noControllerID, brokerDownID, leaderlessID, "leader-cut-off"} {
		if f := byID[id]; !f.IsCausedBy(byID["certificate-refused"]) || f.Fix != "resolve the other findings about the certificates" {
			t.Errorf("%s: %+v", id, f)
		}
	}
}
