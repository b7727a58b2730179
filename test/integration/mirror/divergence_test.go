package mirror_test

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// produceBatch writes the values to partition 0 in one batch.
func (s *site) produceBatch(topic string, values ...string) {
	s.T.Helper()
	c := s.NewClient(kgo.ManualFlushing())
	written := kgo.AbortingFirstErrPromise(c)
	for _, v := range values {
		c.Produce(s.Ctx(), &kgo.Record{Topic: topic, Value: []byte(v)}, written.Promise())
	}
	s.Must(c.Flush(s.Ctx()))
	s.Must(written.Err())
}

// wantRecovery waits until a topic has failed, recovers it, and checks that the given offsets are
// lost.
func (s *site) wantRecovery(topic, reason string, from, to int64) {
	s.T.Helper()
	s.awaitFailure(topic, reason)
	losses := s.change("old", kctlmsg.MirrorActionRecover, topic).Losses
	if len(losses) != 1 || losses[0].From != from || losses[0].To != to {
		s.T.Errorf("%s loses %+v, want the offsets from %d up to %d", topic, losses, from, to)
	}
}

func TestFailbackFindsADivergenceThatTheStandbyHasTrimmed(t *testing.T) {
	testkit.SlowParallel(t)
	main, standby := startSite(t, 1), startSite(t, 1)
	trimmedTo := map[string]int64{"inside": 12, "end": 13, "beyond": 14, "late": 13, "same": 13, "txn": 13}
	for topic := range trimmedTo {
		main.CreateTopic(topic, 1)
		main.Produce(topic, 0, "a", "b", "c")
	}
	open := main.NewClient(kgo.TransactionalID("open"), kgo.TransactionTimeout(10*time.Minute))
	main.Must(open.BeginTransaction())
	main.Must(open.ProduceSync(main.Ctx(), &kgo.Record{Topic: "txn", Value: []byte("aborted")}).FirstErr())
	standby.create("main", main)
	standby.change("main", kctlmsg.MirrorActionCutover, "late")
	standby.await("main", "the copy", func(m kctlmsg.Mirror) bool {
		return m.Records == 16 && topicOf(m, "late").State == kctlmsg.MirrorStateStopped
	})
	standby.end("main", kctlmsg.MirrorActionFailover, "")
	standby.change("main", kctlmsg.MirrorActionDelete)

	main.Must(open.EndTransaction(main.Ctx(), kgo.TryCommit))
	main.awaitOffsets("txn", 0, 5)
	diverged := []string{"inside", "end", "beyond", "late"}
	for _, topic := range diverged {
		main.produceBatch(topic, tenValues...)
	}
	for topic, to := range trimmedTo {
		standby.produceBatch(topic, slices.Repeat([]string{"x"}, 12)...)
		standby.trim(topic, to)
	}

	main.create("old", standby)
	for _, topic := range diverged {
		main.wantRecovery(topic, "from offset", 3, 13)
	}
	main.wantRecovery("txn", "from offset 4", 4, 5)
	main.wantRecovery("txn", "marker of the transaction", 3, 4)
	main.awaitFirst("inside", "9 missed offsets", func(p kctlmsg.MirrorPartition) bool { return p.Missed == 9 })
	main.end("old", kctlmsg.MirrorActionCutover, "")
	for topic, to := range trimmedTo {
		if got := main.Records(topic, 0, 4); got[2].Offset != 2 || got[3].Offset != to {
			t.Errorf("%s goes from offset %d to %d, want from 2 to %d", topic, got[2].Offset, got[3].Offset, to)
		}
	}
}
