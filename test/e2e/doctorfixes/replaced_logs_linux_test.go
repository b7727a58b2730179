package doctorfixes

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// missTombstone fills the compacted topic "table" on brokers 1 and 2. It stops broker 2, and
// returns when the leader has removed a tombstone, so that broker 2 will have to rebuild its log.
func (s testCluster) missTombstone(keys int) {
	s.kctl("topic create table -p 1 -r 2 -c cleanup.policy=compact -c min.insync.replicas=1 -c segment.bytes=1048576")
	s.kctl("partition reassign table --to 1,2 --wait --yes")
	cl := s.client()
	put := func(key string, value []byte) {
		s.must(cl.ProduceSync(s.t.Context(), &kgo.Record{Topic: "table", Key: []byte(key), Value: value}).FirstErr())
	}
	for i := range keys {
		put(fmt.Sprint("key-", i), randomRecord("table", 0).Value)
	}
	s.Broker(2).Stop()
	put("deleted", nil)
	s.kctl("topic alter table -c delete.retention.ms=1 -c segment.ms=100 -c min.cleanable.dirty.ratio=0 --yes")
	testkit.AwaitCostly(s.t, func() error {
		put("filler", []byte("v"))
		read := s.kctl(fmt.Sprint("consume table --exit -o jsonl -s ", keys))
		return testkit.ErrorUnless(!strings.Contains(read, "deleted"), "the tombstone is still there")
	})
	s.kctl("topic alter table -c min.cleanable.dirty.ratio=0.9 --yes")
}

func TestReplacedLogThatFillsADiskIsReportedFirst(t *testing.T) {
	testkit.SlowParallel(t)
	dir, s := diskOf(t, "32m"), newCluster(t, 3, "log.cleaner.backoff.ms=50", "log.segment.delete.delay.ms=0")
	s.Broker(1).AddSettings(smallDisk(t))
	s.Broker(2).AddSettings("log.dirs=" + dir)
	s.Broker(3).AddSettings(smallDisk(t))
	s.Start()
	s.AwaitHealth()
	s.kctl("topic create t -p 1 -r 3 -c segment.bytes=1048576")
	s.produceOldRecords(14)
	s.missTombstone(220)
	lastCopy := filepath.Join(dir, "table-0.0123456789abcdef0123456789abcdef-stray")
	s.MustShell(fmt.Sprintf("mkdir '%s' && touch '%[1]s/karst.keep'", lastCopy))
	s.Broker(2).Start()
	s.ApplyDoctorFixWith("dir-full", func(f proc.Finding) {
		before, _, _ := strings.Cut(f.Fix, "retention.")
		s.requireText(before, "`kctl broker prune 2 table")
		s.requireText(s.kctl("doctor --only stray-logs -o json"), "being rebuilt")
		s.requireText(s.kctl("broker prune 2 --yes -o go={{.status}}"), "kept")
		s.RunFixCommands(f, "prune")
	})
	s.AwaitHealth()
	s.requireText(s.kctl("broker prune 2 --yes -o go={{.path}}"), lastCopy)
}

func TestReplacedLogThatIsTheLastCopyIsKeptAlsoByThePreviousRelease(t *testing.T) {
	testkit.SlowParallel(t)
	released := proc.PreviousReleaseBinary(t)
	s := startCluster(t, 3, "log.cleaner.backoff.ms=50")
	s.missTombstone(5)
	leader, follower := s.Broker(1), s.Broker(2)
	leader.Stop()
	segment := s.segments(leader.Data, "table")[0]
	whole, err := os.ReadFile(segment)
	s.must(err)
	s.must(os.WriteFile(segment, bytes.Replace(whole, []byte("key-2"), []byte("KEY-2"), 1), 0o644))
	leader.Start()
	follower.Start()
	old := filepath.Join(follower.Data, "log", "table-0.*-stray")
	has := func(file string) bool {
		found, err := filepath.Glob(filepath.Join(old, file))
		s.must(err)
		return len(found) > 0
	}
	testkit.Eventually(t, "the log is replaced", func() bool { return has("karst.replaced") })

	var dump string
	s.ApplyDoctorFixWith("log-damaged", func(f proc.Finding) {
		dump = f.Commands()[0]
		leader.Stop()
		s.RunFixCommands(f, "repair")
		leader.Start()
	})
	s.AwaitHealth()
	testkit.Eventually(t, "the replacement is over", func() bool { return !has("karst.replaced") })
	if !has("karst.keep") {
		t.Fatal("the old log is not kept")
	}
	follower.SetBinary(released)
	s.restart(2)
	s.AwaitHealth()
	s.requireText(s.kctl("broker prune 2 --yes -o go={{.status}}"), "kept")
	s.requireText(s.MustShell(dump), "key-2")
}
