package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/checkcmd"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// seededRand returns a generator that yields the same numbers in every run, unless SEED selects
// others.
func seededRand(t *testing.T) *rand.Rand {
	seed, _ := strconv.ParseUint(os.Getenv("SEED"), 10, 64)
	t.Logf("SEED=%d", seed)
	return rand.New(rand.NewPCG(seed, 0))
}

// sample returns the value of a series in a scrape, or -1 if it has none.
func sample(scrape, series string) float64 {
	value := -1.0
	if _, rest, ok := strings.Cut(scrape, "\n"+series+" "); ok {
		_, _ = fmt.Sscan(rest, &value)
	}
	return value
}

// Special values in logModel.hours, for offsets that do not hold a record of a known age.
const (
	noRecord    = 0
	noTimestamp = -1
)

// logModel is the test's own model of a topic with one partition.
type logModel struct {
	topic string
	start int
	hours []int // by offset: the age of the record
}

// appendBatch appends one of five kinds of batch, with random contents.
func (l *logModel) appendBatch(s fakeClockCluster, rnd *rand.Rand, txns *kgo.Client, kind int) {
	const committed, aborted, timeless = 0, 1, 2
	cl := s.cl
	if kind <= aborted {
		cl = txns
		s.check(cl.BeginTransaction())
	}
	for range 1 + rnd.IntN(2) {
		hours := 1 + rnd.IntN(9)
		r := &kgo.Record{Topic: l.topic, Timestamp: s.now().Add(-time.Duration(hours) * time.Hour)}
		r.Value = make([]byte, []int{1, 2000, 600_000}[rnd.IntN(3)]) // some take several reads
		switch kind {
		case timeless:
			r.Timestamp, hours = time.UnixMilli(-1), noTimestamp
		case aborted:
			hours = noRecord
		}
		s.check(cl.ProduceSync(s.Context(), r).FirstErr())
		l.hours = append(l.hours, hours)
	}
	if kind <= aborted {
		s.check(cl.EndTransaction(s.Context(), kind == committed))
		l.hours = append(l.hours, noRecord)
	}
	s.awaitEnd(l.topic, int64(len(l.hours)))
}

// expectedLag is what kctl, the console and the metrics must report about a group. -1 is "unknown".
type expectedLag struct {
	group, topic       string
	lag, behind, hours int
	sentence           string
}

func (l *logModel) expectedLagAt(offset int) expectedLag {
	want := expectedLag{fmt.Sprint(l.topic, "-", offset), l.topic, -1, -1, -1, "The group will skip records"}
	if offset > len(l.hours) {
		return want
	}
	want.lag, want.behind, want.hours, want.sentence = len(l.hours)-offset, 0, 0, "The group has no members and no lag"
	rest := l.hours[max(offset, l.start):]
	if i := slices.IndexFunc(rest, func(hours int) bool { return hours != noRecord }); i >= 0 {
		want.behind, want.hours = len(rest)-i, rest[i]
		want.sentence = fmt.Sprintf("The group has no members, but still has %d record", want.behind)
	}
	if lost := l.start - offset; lost > 1 {
		want.behind, want.sentence = want.behind+lost, fmt.Sprintf("The group has lost %d records", lost)
	}
	return want
}

func TestKctlConsoleAndMetricsReportSameLag(t *testing.T) {
	testkit.SlowParallel(t)
	logs, rnd := []*logModel{{topic: "a"}, {topic: "b"}, {topic: "c"}}, seededRand(t)
	s := newFakeClockCluster(t, karsttest.Topic("a", 1), karsttest.Topic("b", 1), karsttest.Topic("c", 1))
	txns := s.client(kgo.TransactionalID("drawn"))
	for round := range 2 { // in the second round, brokers must not reuse results from the first
		var all []expectedLag
		for i, l := range logs {
			l.appendBatch(s, rnd, txns, rnd.IntN(5))
			l.appendBatch(s, rnd, txns, (i+round)%3)
			if round > 0 {
				l.start = rnd.IntN(len(l.hours) + 1)
				trimmed, err := s.adm.DeleteRecords(t.Context(), kadm.Offsets{l.topic: {0: {At: int64(l.start)}}})
				s.check(err)
				s.check(trimmed.Error())
			}
			for offset := range len(l.hours) + 2 {
				all = append(all, l.expectedLagAt(offset))
				s.commit(all[len(all)-1].group, l.topic, int64(offset))
			}
		}
		s.measure()
		for _, want := range all {
			testkit.AwaitCostly(t, func() error { return s.checkLagValues(want) })
			testkit.AwaitCostly(t, func() error { return s.checkNextRecordSearch(new(groupops.LagMeter), want) })
			s.checkExitStatuses(want)
		}
		s.expect("doctor --only group-trouble -o jsonl", exit.Unhealthy, `"warning".*The group will skip records`)
	}
	s.awaitSameFindings("group-trouble", s.cluster.Broker(1), s.cluster.Broker(2), s.cluster.Broker(3))
}

// checkLagValues compares the values from kctl, the console and the metrics with the expected ones.
func (s fakeClockCluster) checkLagValues(want expectedLag) error {
	differs := func(lag, seconds float64) bool {
		if seconds > 0 {
			seconds = max(1, seconds/3600)
		}
		return int(lag) != want.lag || int(seconds) != want.hours
	}
	for _, command := range []string{"list", "describe"} {
		got := struct {
			Lag     float64
			Seconds float64 `json:"time_lag_seconds"`
			Why     string
		}{Lag: -1, Seconds: -1}
		s.check(json.Unmarshal([]byte(s.expect("group "+command+" -o jsonl "+want.group, 0)), &got))
		if differs(got.Lag, got.Seconds) || !strings.HasPrefix(got.Why, want.sentence) {
			return fmt.Errorf("group %s says %+v, want %+v", command, got, want)
		}
	}
	if !strings.Contains(s.page("/group?name="+want.group), ">"+want.sentence) {
		return fmt.Errorf("the console does not say %+v", want)
	}
	coordinator := s.adm.FindGroupCoordinators(s.Context(), want.group)[want.group]
	s.check(coordinator.Err)
	scrape := s.get(s.cluster.Broker(int(coordinator.NodeID)), "/metrics")
	labels := fmt.Sprintf("{group=%q,topic=%q}", want.group, want.topic)
	lag, seconds := sample(scrape, "karst_group_lag"+labels), sample(scrape, "karst_group_time_lag_seconds"+labels)
	return testkit.ErrorUnless(!differs(lag, seconds), "the metrics have %v and %v s, want %+v", lag, seconds, want)
}

// checkNextRecordSearch checks kctl's own search for the next record, which it uses against Apache
// Kafka. The brokers do not offer the coordinator's lag report to the test's ordinary client.
func (s fakeClockCluster) checkNextRecordSearch(m *groupops.LagMeter, want expectedLag) error {
	c := ops.Client{Kafka: s.cl, Admin: s.adm, Timeout: time.Minute, Now: s.now}
	groups, err := m.MeasureGroups(s.Context(), c, []string{want.group})
	if err != nil {
		return err
	}
	g, behind, hours := &groups[0], -1, -1
	if g.Partitions[0].CommittedAt != nil {
		s.Fatal("the coordinator has measured the group")
	}
	if n := g.EffectiveLag(); n != nil {
		behind = int(*n)
	}
	if seconds := g.TimeLag(); seconds != nil {
		hours = int(*seconds / 3600)
	}
	return testkit.ErrorUnless(behind == want.behind && hours == want.hours,
		"the search finds %d records and %d hours, want %+v", behind, hours, want)
}

func (s fakeClockCluster) checkExitStatuses(want expectedLag) {
	good := exit.OK
	if strings.HasPrefix(want.sentence, "The group has lost") {
		good = checkcmd.ExitWarning
	}
	status := func(value int) int { return []int{checkcmd.ExitUnknown, good, checkcmd.ExitCritical}[1+min(value, 1)] }
	s.expect("check lag --crit 1 "+want.group, status(want.behind))
	s.expect("check lag --time-lag 10s "+want.group, status(want.hours))
	if want.behind >= 0 {
		s.expect(fmt.Sprint("group wait --lag ", want.behind, " ", want.group), exit.OK)
	}
	if want.behind != 0 { // on a busy machine it may fail already at connecting
		line := fmt.Sprint("group wait --timeout 100ms --lag ", max(0, want.behind-1), " ", want.group)
		if _, _, got := execute(s.T, "", s.argv(line)...); got == exit.OK {
			s.Errorf("kctl %s succeeds", line)
		}
	}
}

func TestRecordThatIsAbortedLaterStopsCountingInTheMetrics(t *testing.T) {
	testkit.SlowParallel(t)
	s := newFakeClockCluster(t, karsttest.Topic("a", 1))
	txn := s.transactional("open")
	s.check(txn.ProduceSync(t.Context(), &kgo.Record{Topic: "a", Timestamp: s.now().Add(-time.Hour)}).FirstErr())
	s.commit("a-0", "a", 0)
	l := logModel{topic: "a", hours: []int{1}}
	testkit.AwaitCostly(t, func() error { return s.checkLagValues(l.expectedLagAt(0)) })
	s.check(txn.EndTransaction(t.Context(), kgo.TryAbort))
	l.hours = []int{noRecord, noRecord}
	testkit.AwaitCostly(t, func() error { return s.checkLagValues(l.expectedLagAt(0)) })
}

func TestLagIncludesRecordsAtReusedOffsets(t *testing.T) {
	testkit.SlowParallel(t)
	s := newFakeClockCluster(t, karsttest.Topic("a", 1))
	write := func(hours time.Duration) {
		for range 2 {
			r := &kgo.Record{Topic: "a", Value: []byte("v"), Timestamp: s.now().Add(-hours * time.Hour)}
			s.check(s.cl.ProduceSync(t.Context(), r).FirstErr())
		}
	}
	partition := func() kadm.PartitionDetail {
		m, err := s.adm.Metadata(t.Context(), "a")
		s.check(err)
		return m.Topics["a"].Partitions[0]
	}
	write(5)
	first := partition()
	commit := func(group string, at int64) {
		offsets := kadm.Offsets{"a": {0: {At: at, LeaderEpoch: first.LeaderEpoch}}}
		s.waitUntil("a commit succeeds", func() bool { return s.adm.CommitAllOffsets(t.Context(), group, offsets) == nil })
	}
	for _, at := range []int64{3, 4, 5} { // as if the records from offset 2 on had been lost since
		commit(fmt.Sprint("read-", at), at)
	}
	last := first // on a busy machine the leader may have changed meanwhile
	s.waitUntil("a broker leads", func() bool { last = partition(); return last.Leader >= 0 })
	moved, err := s.adm.AlterPartitionAssignments(t.Context(),
		kadm.AlterPartitionAssignmentsReq{"a": {0: {last.Leader%3 + 1, (last.Leader+1)%3 + 1}}})
	s.check(err)
	s.check(moved.Error())
	for id := 1; id <= 3; id++ { // the old leader must accept no more records
		s.waitUntil("every broker knows the new epoch", func() bool {
			req := kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new("a")}}}
			m, err := req.RequestWith(t.Context(), s.cl.Broker(id))
			return err == nil && len(m.Topics[0].Partitions) > 0 && m.Topics[0].Partitions[0].LeaderEpoch > last.LeaderEpoch
		})
	}
	write(3)
	commit("constant-epoch", 4)
	s.measure()

	all := []expectedLag{{"constant-epoch", "a", 0, 0, 0, "The group has no members and no lag"}}
	for _, group := range []string{"read-3", "read-4", "read-5"} {
		all = append(all, expectedLag{group, "a", 2, 2, 3, "The group has no members, but still has 2 records"})
	}
	for _, want := range all {
		testkit.AwaitCostly(t, func() error { return s.checkLagValues(want) })
		s.checkExitStatuses(want)
	}
	s.expect("consume a --exit -g read-4", exit.OK, "v\nv\n")
}

func TestCreateTopicsReportsTheDefaultMinISR(t *testing.T) {
	testkit.SlowParallel(t)
	s := newFakeClockCluster(t)
	for replicas, want := range map[int16]string{-1: "2", 1: "1", 2: "1", 3: "2"} {
		created, err := s.adm.CreateTopic(t.Context(), 1, replicas, nil, fmt.Sprint("replicas", replicas))
		s.check(err)
		got := created.Configs["min.insync.replicas"]
		if got.MaybeValue() != want || got.Source.String() != "DEFAULT_CONFIG" {
			t.Errorf("%d replicas: min.insync.replicas is %s from %s, want the default %s",
				replicas, got.MaybeValue(), got.Source, want)
		}
	}
}
