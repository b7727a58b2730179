package mirror_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

const expiringPartitions = 6 // so that both a leader and a follower are first to apply retention

func (s *site) awaitStarts(topic string, start int64) {
	testkit.Eventually(s.T, "retention empties "+topic, func() bool {
		starts, err := s.Admin.ListStartOffsets(s.Ctx(), topic)
		var sum int64
		starts.Each(func(o kadm.ListedOffset) { sum += o.Offset })
		return err == nil && sum == start*expiringPartitions
	})
}

// Each replica applies retention independently. A request that waits for the followers' log start
// offsets must see the change, although no further record is written.
func TestLogStartsThatRetentionHasRaisedAreReported(t *testing.T) {
	testkit.SlowParallel(t)
	old := startSite(t, 1, testcluster.WithTopic("brief", expiringPartitions, "retention.ms=4000"), testcluster.WithTopic("held", 1))
	here := startSite(t, 3, testcluster.WithSettings("log.retention.check.interval.ms=500"))
	here.create("old", old)
	holder := old.NewClient(kgo.TransactionalID("holds the cut-over up"), kgo.TransactionTimeout(10*time.Minute))
	old.Must(holder.BeginTransaction())
	old.Must(holder.ProduceSync(old.Ctx(), &kgo.Record{Topic: "held", Value: []byte("open")}).FirstErr())
	here.change("old", kctlmsg.MirrorActionCutover)
	for p := range int32(expiringPartitions) {
		old.Produce("brief", p, "a")
	}
	here.awaitStarts("brief", 1)
	old.Must(holder.EndTransaction(old.Ctx(), kgo.TryCommit))
	here.awaitState("old", kctlmsg.MirrorStateStopped)

	ends := kadm.Offsets{}
	for p := range int32(expiringPartitions) {
		here.Produce("brief", p, "b")
		ends.AddOffset("brief", p, 2, -1)
	}
	here.awaitStarts("brief", 2)
	trimmed, err := here.Admin.DeleteRecords(here.Ctx(), ends)
	here.Must(err)
	here.Must(trimmed.Error())
}
