package mirror_test

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit/backdate"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

func (s *site) awaitSetting(topic, name, want string) {
	s.T.Helper()
	s.Eventually(func() error {
		described, err := s.Admin.DescribeTopicConfigs(s.Ctx(), topic)
		for i := 0; err == nil && i < len(described[0].Configs); i++ {
			if c := described[0].Configs[i]; c.Key == name && c.MaybeValue() == want {
				return nil
			}
		}
		return fmt.Errorf("%s does not have %s=%s: %w", topic, name, want, err)
	})
}

// awaitRetention returns when retention has run on every log that exists now. It detects that by
// waiting for the old records of two local topics to be deleted, one topic after the other.
func (s *site) awaitRetention() {
	s.T.Helper()
	for i := range 2 {
		topic := fmt.Sprint("local-", time.Now().UnixNano(), "-", i)
		_, err := s.Admin.CreateTopic(s.Ctx(), 1, 1, nil, topic)
		s.Must(err)
		s.produceYearOld(topic)
		s.Eventually(func() error {
			for _, b := range s.Brokers {
				s.Must(backdate.SegmentsPastGracePeriod(b.Disk, "/"))
			}
			starts, err := s.Admin.ListStartOffsets(s.Ctx(), topic)
			if o, _ := starts.Lookup(topic, 0); o.Offset != 1 {
				return fmt.Errorf("the local retention keeps a year-old record: %w", err)
			}
			return nil
		})
	}
}

func (s *site) produceYearOld(topic string) {
	s.T.Helper()
	r := &kgo.Record{Topic: topic, Value: []byte("old"), Timestamp: time.Now().AddDate(-1, 0, 0)}
	s.Must(s.Client.ProduceSync(s.Ctx(), r).FirstErr())
}

func TestMirrorTopicInheritsTheSourcesDefaultRetention(t *testing.T) {
	t.Parallel()
	old := startSite(t, 1, testcluster.WithSettings("log.retention.hours=-1"), testcluster.WithTopic("ledger", 1))
	here := startSite(t, 1, testcluster.WithSettings("log.retention.check.interval.ms=50"))
	old.produceYearOld("ledger")
	here.create("old", old)
	here.awaitEnd("old", "ledger", 0, 1)
	here.awaitSetting("ledger", "retention.ms", "-1")

	old.AlterConfigs("ledger", "retention.ms=1000") // a mistake
	old.AlterConfigs("ledger", "segment.ms=3600000")
	here.awaitSetting("ledger", "segment.ms", "3600000")
	here.await("old", "the pending retention", func(m kctlmsg.Mirror) bool {
		pending := topicOf(m, "ledger").Pending
		return len(pending) > 0 && pending[0].Setting == "retention.ms" && pending[0].Value == "1000"
	})
	here.awaitRetention()
	here.wantRecords("ledger", 0, "0:old")

	here.change("old", kctlmsg.MirrorActionFailover)
	here.awaitState("old", kctlmsg.MirrorStateStopped)
	here.awaitRetention()
	here.wantRecords("ledger", 0, "0:old")
}

func TestCreateReportsWhatItMirrorsAndRejectsTheRest(t *testing.T) {
	t.Parallel()
	old := startSite(t, 1, testcluster.WithTopic("orders", 2), testcluster.WithTopic("taken", 1))
	here := startSite(t, 1, testcluster.WithTopic("taken", 1))
	old.Produce("orders", 1, "a", "b", "c")
	here.create("empty", old, "topics.include=^$")

	plan := here.tryCreate("old", old, true, "topics.include=orders,odrers")
	if plan.Err() != nil || len(plan.Topics) != 1 || plan.Topics[0].Partitions != 2 || plan.Topics[0].Records != 3 ||
		plan.Topics[0].Bytes <= 0 || !mentions(plan.Skipped, `"odrers" matches no topic`) {
		t.Errorf("the dry run: %+v", plan)
	}
	notKafka, err := net.Listen("tcp", "127.0.0.1:0")
	here.Must(err)
	hangsUp := make(chan struct{})
	go func() {
		defer close(hangsUp)
		for c, err := notKafka.Accept(); err == nil; c, err = notKafka.Accept() {
			_ = c.Close() // that is all it does
		}
	}()
	defer func() { here.Must(notKafka.Close()); <-hangsUp }()
	elsewhere := "bootstrap.servers=" + notKafka.Addr().String()
	for want, plan := range map[string]kctlmsg.MirrorPlan{
		"topic taken cannot be copied: a different topic": here.tryCreate("old", old, false),
		"is this same cluster":                            here.tryCreate("old", here, false),
		"cannot reach the source":                         here.tryCreate("old", old, false, elsewhere),
		"did you mean topics.include":                     here.tryCreate("old", old, false, "topic.include=a"),
		"a mirror name must":                              here.tryCreate("a/b", old, false),
		"already exists":                                  here.tryCreate("empty", old, false),
	} {
		if !strings.Contains(plan.Reason, want) {
			t.Errorf("got %q, want %q", plan.Reason, want)
		}
	}
	all, err := kctlmsg.DescribeMirrors.Call(here.Ctx(), here.Client, kctlmsg.DescribeMirrorsRequest{})
	if err != nil || len(all.Mirrors) != 1 || len(all.Mirrors[0].Topics) != 0 || all.Mirrors[0].Address != here.address() {
		t.Fatalf("after dry runs and refusals: %+v, %v", all, err)
	}

	alter := kctlmsg.ChangeMirrorRequest{Name: "empty", Action: kctlmsg.MirrorActionAlter}
	alter.Settings = testcluster.ParseSettings("bootstrap.servers=" + here.address())
	if rejection := here.try(alter); !strings.Contains(rejection.Reason, "but the mirror's source cluster is") {
		t.Errorf("the address of another cluster: %+v", rejection)
	}
	alter.Settings = testcluster.ParseSettings("topics.include=.*")
	if reply := here.try(alter); reply.Err() != nil || !mentions(reply.Notes, "topic taken cannot be copied") {
		t.Errorf("more topics: %+v", reply)
	}
	here.awaitEnd("empty", "orders", 1, 3)
	rejection := here.try(kctlmsg.ChangeMirrorRequest{Name: "empty", Action: kctlmsg.MirrorActionCutover})
	if !strings.Contains(rejection.Reason, "topic taken cannot be copied") {
		t.Errorf("a cut-over that would leave a topic behind: %+v", rejection)
	}
}

func TestMirrorPicksUpNewTopicsAndRecreatesADeletedMirrorTopic(t *testing.T) {
	t.Parallel()
	old, here := startSite(t, 1, testcluster.WithTopic("orders", 1)), startSite(t, 1)
	old.Produce("orders", 0, "a")
	here.create("old", old)
	here.awaitEnd("old", "orders", 0, 1)
	_, err := here.Admin.DeleteTopic(here.Ctx(), "orders")
	here.Must(err)
	_, err = old.Admin.CreateTopic(old.Ctx(), 2, 1, nil, "new")
	old.Must(err)
	old.Produce("new", 1, "x")
	old.Produce("orders", 0, "b")
	here.awaitEnd("old", "new", 1, 1)
	m := here.awaitEnd("old", "orders", 0, 2)
	here.wantRecords("orders", 0, "0:a", "1:b")
	if orders := topicOf(m, "orders"); orders.ID != orders.SourceID {
		t.Errorf("the ids differ: %+v", orders)
	}
}

func TestReverseMirrorFetchesOnlyMissingRecords(t *testing.T) {
	t.Parallel()
	first, second := startSite(t, 1, testcluster.WithTopic("equal", 1), testcluster.WithTopic("ahead", 1)), startSite(t, 1)
	first.Produce("equal", 0, "a")
	first.Produce("ahead", 0, "a")
	second.create("there", first)
	second.awaitEnd("there", "equal", 0, 1)
	second.awaitEnd("there", "ahead", 0, 1)
	second.change("there", kctlmsg.MirrorActionFailover)
	second.awaitState("there", kctlmsg.MirrorStateStopped)
	first.Produce("ahead", 0, "only at the first site")
	first.AlterConfigs("equal", "max.message.bytes=78") // as a freeze leaves it
	second.Produce("equal", 0, "b")
	second.Produce("ahead", 0, "b")

	if plan := first.create("back", second); len(plan.Topics) != 2 || !plan.Topics[0].Adopted || !plan.Topics[1].Adopted {
		t.Fatalf("the plan: %+v", plan)
	}
	first.await("back", "the divergence", func(m kctlmsg.Mirror) bool {
		ahead := topicOf(m, "ahead")
		return ahead.State == kctlmsg.MirrorStateFailed && ahead.Partitions[0].HighWatermark == 2
	})
	first.wantRecords("ahead", 0, "0:a", "1:only at the first site")
	if err := first.produceError("ahead"); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("a write to the adopted topic: %v", err)
	}
	if lost := first.change("back", kctlmsg.MirrorActionRecover).Losses; len(lost) != 1 || lost[0].From != 1 || lost[0].To != 2 {
		t.Errorf("recover: %+v", lost)
	}
	second.Produce("ahead", 0, "c")
	first.awaitEnd("back", "ahead", 0, 3)
	first.awaitEnd("back", "equal", 0, 2)
	first.change("back", kctlmsg.MirrorActionFailover)
	first.awaitState("back", kctlmsg.MirrorStateStopped)
	first.Must(first.produceError("equal"))
	first.wantRecords("ahead", 0, "0:a", "1:b", "2:c")
	first.wantRecords("equal", 0, "0:a", "1:b")
}
