package gossip

import (
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

func TestCanReachRequiresOpenTCPPort(t *testing.T) {
	a, b := start(t, Options{Meta: MemberMeta{Broker: 1}}), start(t, Options{Meta: MemberMeta{Broker: 2}})
	if a.CanReach(t.Context(), 2) {
		t.Error("a broker that was never seen is reached")
	}
	if _, err := b.Join(t.Context(), []string{a.Addr()}); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "b is reached", func() bool { return a.CanReach(t.Context(), 2) })
	b.stop()
	testkit.Eventually(t, "b is not reached", func() bool { return !a.CanReach(t.Context(), 2) })
}
