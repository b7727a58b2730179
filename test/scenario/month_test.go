//go:build virtualclock

package scenario

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/node/notify/alertstate"
	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/testcluster"
	"github.com/karstlog/karst/test/internal/workload"
)

// Simulating every heartbeat of a month would take hours, so the month passes in steps. In each
// step, the applications and the operator do what is due, the wall clocks jump ahead, and the
// cluster runs for a moment. The jumps do not affect timers, so the tasks that must run each day
// have shorter intervals than by default.
const (
	day  = 24 * time.Hour
	week = 7 * day
	// Brokers would treat a jump of more than an hour as a wrong clock.
	stepsPerDay = 25
	// The brokers compare their clocks once in this time.
	stepTime = 2 * time.Second
	// Clients notice new partitions within this time.
	metadataAge = 20 * time.Second
)

var shortCleanupIntervals = testcluster.WithSettings("log.retention.check.interval.ms=20000", "offsets.retention.check.interval.ms=20000")

type month struct {
	*scenario
	rng            *rand.Rand
	schedule       [30 * stepsPerDay][]func()
	atEnd          []func()
	retentionModel *retentionModel
	producer       *workload.Producer
	direct         *kgo.Client // for records that no application has to receive
}

// In a month without faults, every consumer that keeps up receives every record, no deleted record
// reappears, expired records are deleted, no client gets errors for long, and the webhook receives
// no false alert.
func TestMonthOfNormalOperationLosesNoRecord(t *testing.T) {
	eachSeed(t, *months, func(t *testing.T, rng *rand.Rand) {
		m := &month{scenario: startScenario(t, 3, shortCleanupIntervals, nearlyFullDisk), rng: rng}
		m.retentionModel = &retentionModel{scenario: m.scenario, topics: map[string][]*check.RetentionModel{}}
		m.load.Options = append(m.load.Options, kgo.WithHooks(m.retentionModel), kgo.MetadataMaxAge(metadataAge))
		m.producer, m.direct = m.load.NewProducer(t.Context(), m.load.NewProcessID()), m.load.Client()
		t.Cleanup(m.direct.Close)
		for _, plan := range []func(){
			m.orders, m.service, m.sink, m.report, m.abandonedGroup, m.invoices, m.prices, m.payments, m.queue,
			m.dormantGroup, m.profiles, m.backfills, m.snapshots, m.trims, m.planBrokerEvents,
		} {
			plan()
		}
		m.every(day, day, m.retentionModel.checkAll)
		for _, due := range m.schedule {
			m.run(due)
			m.AdvanceWallClock(day/stepsPerDay - stepTime)
			time.Sleep(stepTime)
		}
		m.run(m.atEnd)
		m.retentionModel.checkAll()
		m.load.RequireNoErrors()
		m.finish(10 * time.Second)
		m.checkWebhook()
		h := m.history()
		workload.ReportAnomalies(t, slices.Concat(check.Durability(h, check.DurabilityOptions{}), check.Order(h)))
		workload.ReportAnomalies(t, check.IllegalAnomalies(check.Transactions(h)))
	})
}

func (m *month) run(actions []func()) {
	for _, do := range actions {
		do()
		if m.T.Failed() {
			m.logf("the month ends early")
			m.T.FailNow()
		}
	}
}

// steps returns a random duration, as a number of steps.
func (m *month) steps(least, most time.Duration) int {
	return max(1, int((least+time.Duration(m.rng.Int64N(int64(most-least)+1)))/(day/stepsPerDay)))
}

// once plans an action between two times of the month.
func (m *month) once(from, to time.Duration, do func()) {
	at := m.steps(from, to)
	m.schedule[at] = append(m.schedule[at], do)
}

// every plans an action repeatedly, with a random interval between least and most.
func (m *month) every(least, most time.Duration, do func()) {
	for at := m.steps(least, most); at < len(m.schedule); at += m.steps(least, most) {
		m.schedule[at] = append(m.schedule[at], do)
	}
}

// trackCommitGaps returns a function to call after each commit of a group that commits rarely. A
// gap that is twice as long as any before may cause an alert, because it is indistinguishable from
// a group that has died.
func (m *month) trackCommitGaps(group string) (committed func()) {
	var longest time.Duration
	var from, fromWall time.Time
	committed = func() {
		gap := m.Wall().Sub(cmp.Or(fromWall, m.Wall()))
		if gap > 2*longest {
			noticed := m.Wall().Add(day) // a later finding is about the next gap
			matches := func(f alertstate.Finding) bool { return f.Group == group && f.Since.Before(noticed) }
			m.incidents = append(m.incidents,
				&incident{name: "a long pause of " + group, matches: matches, from: from, to: time.Now()})
		}
		from, fromWall, longest = time.Now(), m.Wall(), max(longest, gap)
	}
	m.atEnd = append(m.atEnd, committed)
	return committed
}

// write sends a record to each partition of a topic.
func (m *month) write(topic string) {
	m.T.Helper()
	m.Must(m.tryWrite(topic))
}

func (m *month) tryWrite(topics ...string) error {
	var records []*kgo.Record
	for _, topic := range topics {
		for p := range m.retentionModel.partitions(topic) {
			records = append(records, &kgo.Record{Topic: topic, Partition: p})
		}
	}
	timeout := time.AfterFunc(time.Minute, m.producer.Close) // nothing else ends the retries of a batch
	defer timeout.Stop()
	return m.producer.Write(m.T.Context(), records...)
}

// history uses the records that any application has read as the final logs, because retention has
// deleted most of the real ones.
func (m *month) history() check.History {
	h := m.load.History()
	h.Final = workload.PartitionLogs{}
	for _, x := range h.Reads {
		h.Final[x.Partition] = append(h.Final[x.Partition], check.LogEntry{Offset: x.Offset, Value: x.Value, Epoch: -1})
	}
	for p, log := range h.Final {
		slices.SortFunc(log, func(a, b check.LogEntry) int { return cmp.Compare(a.Offset, b.Offset) })
		h.Final[p] = slices.Compact(log)
	}
	return h
}
