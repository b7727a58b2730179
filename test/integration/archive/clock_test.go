package archive_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// awaitGC returns after a complete garbage collection. With such a short interval, each one begins
// by writing a backup.
func (s *testCluster) awaitGC() {
	for range 3 {
		before := s.list("points/")
		s.Eventually(func() error {
			written := slices.ContainsFunc(s.list("points/"), func(p string) bool { return !slices.Contains(before, p) })
			return testkit.ErrorUnless(written, "no garbage collection runs")
		})
	}
}

func TestStartupWithAWrongClockDeletesNothingFromTheStore(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for name, off := range map[string]time.Duration{"ahead": year, "behind": -year} {
		t.Run(name, func(t *testing.T) {
			testkit.SlowParallel(t)
			var shift atomic.Int64
			s := startCluster(t, 1, testcluster.OnDisk(t.TempDir()), testcluster.WithSettings("karst.backup=true"),
				testcluster.WithSettings("karst.store.sweep.interval.ms=100"),
				testcluster.WithClock(func() time.Time { return time.Now().Add(time.Duration(shift.Load())) }))
			s.CreateTopic("tiered", 1, tiered, keepsNone)
			s.CreateTopic("late", 1, tiered, "remote.copy.lag.ms=3600000", "karst.backup=false")
			s.fill("tiered", 0, 0, 50)
			s.fill("late", 0, 0, 50)
			s.awaitTiered("tiered", 0, 50)
			made := []kctlmsg.Backup{s.createCompleteBackup(), s.createCompleteBackup()}

			s.Brokers[0].Stop()
			shift.Store(int64(off))
			s.Brokers[0].Restart()
			s.ReconnectClients()
			s.awaitOwner()
			s.AlterConfigs("late", "remote.copy.lag.ms=0", "remote.copy.lag.bytes=0")
			s.awaitArchived("late", 0, 50)
			for range 2 {
				made = append(made, s.createCompleteBackup(), s.createCompleteBackup())
				s.awaitGC()
				shift.Store(0)
			}
			for _, p := range made {
				s.verifyBackup(p.Name)
			}
			s.checkFilled("tiered", 0, 0, 50)
			s.checkFilled("late", 0, 0, 50)
			s.AlterConfigs("tiered", "retention.ms=1")
			s.awaitOffset("tiered", 0, logStart, 50)
		})
	}
}
