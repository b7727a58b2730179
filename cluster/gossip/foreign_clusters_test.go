package gossip

import (
	"errors"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
)

func TestNewBrokerFailsCleanlyOnForeignCluster(t *testing.T) {
	outsider := start(t, Options{Meta: MemberMeta{ClusterID: newID(t), Broker: 1}})
	g, err := New(Options{
		BindAddr: "127.0.0.1:0", Label: "karst", Meta: MemberMeta{ClusterID: newID(t), Broker: 1},
		Missing: func([]Member) []string { return []string{outsider.Addr()} },
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Run(t.Context()); !errors.As(err, new(*ForeignClusterError)) {
		t.Errorf("Run: %v", err)
	}
	g.Leave()
}

func TestIncomingForeignClusterIsNotAttributedToJoinAddress(t *testing.T) {
	g := start(t, Options{Meta: MemberMeta{ClusterID: newID(t), Broker: 1}})
	outsider := start(t, Options{Meta: MemberMeta{ClusterID: newID(t), Broker: 1}})
	if _, err := outsider.Join(t.Context(), []string{g.Addr()}); !errors.As(err, new(*ForeignClusterError)) {
		t.Fatalf("join: %v", err)
	}
	testkit.Eventually(t, "the stranger is refused", func() bool {
		g.table.mu.Lock()
		defer g.table.mu.Unlock()
		return g.table.mu.recentErrors != nil
	})
	outsider.stop()
	if _, err := g.Join(t.Context(), []string{outsider.Addr()}); err == nil || errors.As(err, new(*ForeignClusterError)) {
		t.Errorf("an address where nobody listens: %v", err)
	}
}

func TestRegisteredBrokerReportsForeignClusterWhilePresent(t *testing.T) {
	outsider := start(t, Options{Meta: MemberMeta{ClusterID: newID(t), Broker: 1}})
	addr := outsider.Addr()
	g := start(t, Options{
		Meta: MemberMeta{ClusterID: newID(t), Broker: 1}, Registered: func() bool { return true },
		Missing: func([]Member) []string { return []string{addr} },
	})
	testkit.Eventually(t, "the stranger is reported", func() bool { return g.ForeignClusters()[addr] == outsider.Meta().ClusterID })
	outsider.stop()
	testkit.Eventually(t, "the report ends", func() bool { return len(g.ForeignClusters()) == 0 })
}

func TestForeignClustersKeepReportingEachOther(t *testing.T) {
	outsider := start(t, Options{Meta: MemberMeta{ClusterID: newID(t), Broker: 1}})
	own := newID(t)
	g := start(t, Options{Meta: MemberMeta{ClusterID: own, Broker: 1}})
	for _, missing := range [][]string{{outsider.Addr()}, nil} { // it then has met its own cluster
		if err := g.dialMissing(t.Context(), missing); err == nil || len(g.ForeignClusters()) != 1 {
			t.Errorf("missing %v: %v, strangers %v", missing, err, g.ForeignClusters())
		}
	}
	testkit.Eventually(t, "the visitor is reported", func() bool { return outsider.RejectedClusters(time.Now())[g.Addr()] == own })
	if twice, old := g.RejectedClusters(time.Now()), outsider.RejectedClusters(time.Now().Add(2*rejectionTTL)); len(twice)+len(old) > 0 {
		t.Errorf("reported twice: %v; never forgotten: %v", twice, old)
	}
}
