package replica

import (
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
)

func TestLeaderCheckSkipsSoleReplicaUnlessUnconfirmed(t *testing.T) {
	s := newTestBroker(t, vfs.NewMem(1))
	s.register()
	s.topic("t", 2, nil)
	p, clockReadings := s.get("t", 1), 0
	s.env.mono = func() time.Time { clockReadings++; return time.Now() }
	s.tickLeaders(0, 1)
	if clockReadings > 0 {
		t.Error("an idle leader without followers was visited")
	}
	p.maybeUnconfirmed.Store(true)
	s.tickLeaders(0, 1)
	if p.maybeUnconfirmed.Load() {
		t.Error("a doubt that is over was not settled")
	}
}
