package doctorfixes

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

// Broker 1 drops k=1 in favour of k=2, and stops long before its compaction has reached k=2. An
// unclean election then loses k=2, so only broker 2 still has a value for the key.
func TestInterruptedCompactionLosesNoKey(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3, "log.cleaner.io.max.bytes.per.second=2000000", "log.cleaner.backoff.ms=100")
	s.kctl("topic create t --assignments 0:1,2 -c segment.bytes=1048576 -c min.insync.replicas=1 -c flush.messages=1")
	write := func(first string, others int) {
		s.MustShell(fmt.Sprintf(`(echo %s; seq -f '%d-%%g:%s' %[2]d) | kctl produce t --parse '%%k:%%v\n'`,
			first, others, strings.Repeat("x", 1000)))
	}
	write("k:1", 6000)
	s.Broker(2).Stop()
	write("k:2", 2000)
	segment := s.segments(s.Broker(1).Data, "t")[0]
	before, err := os.Stat(segment)
	s.must(err)
	s.kctl("topic alter t -c cleanup.policy=compact -c min.cleanable.dirty.ratio=0.01 --yes")
	s.Broker(1).Await("replace its first segment", func() bool {
		now, err := os.Stat(segment)
		return err == nil && now.Size() != before.Size()
	})
	s.Broker(1).Stop()
	s.Broker(2).Start()
	s.await("partition elect t --unclean --yes", "")
	write("later:1", 1)
	s.Broker(1).Start()
	s.AwaitHealth()
	s.await("partition elect t", "")
	if first := s.kctl("consume t -s start -n 1"); first != "1\n" {
		t.Errorf("broker 1 has lost the key: its first value is %.20q", first)
	}
}
