package doctorfixes

import (
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
)

// A consumer that prefetches a lot commits each skip long after the log start offset has advanced.
func TestAllRecordsLostByASlowConsumerAreCounted(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1)
	s.kctl("topic create t -p 1")
	s.MustShell("seq 100 | kctl produce t")
	admin := kadm.NewClient(s.client())
	commit := func(offset int64) {
		offsets := kadm.Offsets{}
		offsets.AddOffset("t", 0, offset, -1)
		testkit.AwaitCostly(t, func() error { return admin.CommitAllOffsets(t.Context(), "g", offsets) })
	}
	commit(5)
	for _, jump := range [][2]int64{{10, 30}, {40, 50}, {70, 90}} {
		s.kctl(fmt.Sprint("topic trim t --yes --before-offset ", jump[1]))
		from := map[string]map[int32]kgo.Offset{"t": {0: kgo.NewOffset().At(jump[0])}}
		consumer := s.client(kgo.ConsumePartitions(from), kgo.ConsumeResetOffset(kgo.NoResetOffset()))
		if err := consumer.PollFetches(t.Context()).Err(); !errors.Is(err, kerr.OffsetOutOfRange) {
			t.Fatalf("a fetch of a trimmed record: %v", err)
		}
		consumer.Close()
	}
	for _, offset := range []int64{8, 35, 60, 65, 100} {
		commit(offset)
	}
	s.requireText(s.AwaitFinding("group-lost-records").Evidence, "The group has lost 50 records")
}
