package powerloss

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func (s *testCluster) mirrors() mirrorops.Client {
	cl := s.NewClient()
	return mirrorops.Client{
		Kafka: cl, Admin: kadm.NewClient(cl), Timeout: time.Minute, Now: time.Now, Warn: s.Logf,
		Derive: func(opts ...kgo.Opt) (*kgo.Client, error) { return s.NewClient(opts...), nil },
	}
}

// awaitEnd waits until a topic's high watermark is at an offset.
func (s *testCluster) awaitEnd(topic string, end int64) {
	s.Helper()
	admin := s.admin()
	testkit.Eventually(s, topic+" is copied", func() bool {
		ends, err := admin.ListEndOffsets(s.Ctx(), topic)
		o, ok := ends.Lookup(topic, 0)
		return err == nil && ok && o.Err == nil && o.Offset == end
	})
}

// A mirror that loses records in a power loss fetches them again. It cannot do so once it has
// ended, so a topic becomes writable only when the mirrored records, the abort markers and the
// group offsets are synced.
func TestMirroredDataSurvivesPowerLoss(t *testing.T) {
	testkit.Slow(t)
	onEachSize(t, func(s *testCluster) {
		source := newSource(s.T)
		for _, topic := range []string{"moved", "failed"} {
			source.create(topic, unsynced)
			source.produce(topic, "a", "b")
		}
		_, err := s.mirrors().Create(s.Ctx(), kctlmsg.CreateMirrorRequest{
			Name: "old", Settings: map[string]string{"bootstrap.servers": source.Brokers[0].Addr},
		})
		s.Must(err)
		s.awaitEnd("moved", 2)
		s.powerCycle()

		source.produce("moved", "c")
		open := source.NewClient(kgo.TransactionalID("open"), kgo.TransactionTimeout(10*time.Minute))
		s.Must(open.BeginTransaction())
		s.Must(open.ProduceSync(s.Ctx(), &kgo.Record{Topic: "failed", Value: []byte("open")}).FirstErr())
		var offsets kadm.Offsets
		offsets.AddOffset("moved", 0, 2, -1)
		testkit.Eventually(s, "the source takes the offset", func() bool {
			return source.admin().CommitAllOffsets(s.Ctx(), "g", offsets) == nil
		})
		s.awaitEnd("failed", 3)
		endings := map[string]kctlmsg.MirrorAction{"moved": kctlmsg.MirrorActionCutover, "failed": kctlmsg.MirrorActionFailover}
		for topic, action := range endings {
			q := kctlmsg.ChangeMirrorRequest{Name: "old", Action: action, Topics: []string{topic}, TimeoutMs: 60_000}
			_, err := s.mirrors().EndMirroring(s.Ctx(), q, func(kctlmsg.Mirror) {})
			s.Must(err)
		}
		source.cutAllPower()
		s.powerCycle()

		s.want(s.read("moved"), "[a b c]")
		s.want(s.read("failed"), "[a b open]")
		s.want(s.read("failed", kgo.FetchIsolationLevel(kgo.ReadCommitted())), "[a b]")
		var fetched kadm.OffsetResponses
		testkit.Eventually(s, "the coordinator answers", func() bool {
			var err error
			fetched, err = groupoffsets.Fetch(s.Ctx(), s.admin(), "g")
			return err == nil && fetched.Error() == nil
		})
		s.want(fetched["moved"][0].At, "2")
	}, "karst.durability="+unsynced, "mirror.metadata.refresh.interval.ms=200")
}
