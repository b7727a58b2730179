package process

import (
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestStoreWaitsForTheLastUpgrade(t *testing.T) {
	testkit.SlowParallel(t)
	released, store := proc.Release(t, "0.2.0"), t.TempDir()
	aged := newAgedCluster(t, released, "log.retention.check.interval.ms=100")
	s := mirrorSite{t: t, Cluster: aged.c}
	s.topic("t", 1, "local.retention.ms=1") // the release stores it and ignores it
	s.write("t", "a", "b")
	upgrade := func(id int) {
		b := s.Broker(id)
		b.Stop()
		b.SetBinary(proc.Binary(t))
		b.AddSettings("karst.store=file://"+store, "karst.backup=true", "remote.log.manager.task.interval.ms=50")
		s.whole()
	}
	upgrade(1)
	upgrade(2)

	tier := []string{"topic", "alter", "t", "-c", "remote.storage.enable=true"}
	for _, command := range [][]string{
		tier,
		{"topic", "create", "new", "-c", "remote.storage.enable=true"},
		{"topic", "create", "new", "-c", "karst.backup=true"},
	} {
		if out, said, status := s.Kctl(command...); status == 0 {
			t.Fatalf("%v beside a released broker: %s%s", command, out, said)
		}
	}
	s.write("t", "c")
	cl := s.client(kgo.MaxVersions(nil), kgo.SoftwareNameAndVersion("kctl", "1"))
	describe := func(id int) private.Archive {
		a, _ := private.DescribeArchive.Call(within(t), cl.Broker(id), private.ArchiveRequest{Topic: "t"})
		return a // empty after an error, so that the caller asks again
	}
	testkit.Eventually(t, "the status names the old broker", func() bool {
		return strings.Contains(describe(1).Halted, "broker 3")
	})
	if objects, err := os.ReadDir(store); len(objects) > 0 || err != nil || !s.Broker(3).Running() {
		t.Fatalf("the store has %v (%v), or the released broker has ended", objects, err)
	}

	upgrade(3)
	testkit.Eventually(t, "tiering is accepted", func() bool {
		_, _, status := s.Kctl(tier...)
		return status == 0
	})
	testkit.Eventually(t, "the release's records have left the leader's disk", func() bool {
		for id := 1; id <= 3; id++ {
			if a := describe(id); len(a.Topics) == 1 && a.Topics[0].Led == 1 {
				return a.Topics[0].Partitions[0].LocalStart == 3
			}
		}
		return false
	})
	s.write("t", "d")
	s.demandValues("t", "a b c d")
	s.MustKctl("backup", "create")
	aged.end()

	b := s.Broker(3)
	b.Stop()
	b.SetBinary(released)
	b.Launch()
	testkit.Eventually(t, "the others refuse the release", func() bool {
		return strings.Contains(s.Broker(1).Log()+s.Broker(2).Log(), "uses an object store, but broker 3")
	})
}
