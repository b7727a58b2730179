//go:build virtualclock

package scenario

import (
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/test/internal/workload"
)

// Each method in this file starts an application of the month, and plans what it does.

// joinTime is long enough for a new member to get its partitions and their offsets.
const joinTime = 12 * time.Second

// group returns an application whose consumer group uses a randomly chosen protocol.
func (m *month) group(name, topic string, options ...kgo.Opt) *app {
	options = append(options, kgo.ConsumerGroup(name))
	if m.rng.IntN(2) == 0 {
		m.logf("the group %s has the consumer protocol", name)
		options = append(options, kgo.ServerSideBalancer())
	}
	return m.newApp(name, topic, options...)
}

// orders is a topic that gains partitions, which its producer uses before the consumers know them.
func (m *month) orders() {
	m.retentionModel.create("orders", 2, deleting)
	m.write("orders")
	m.every(time.Hour, 4*time.Hour, func() { m.write("orders") })
	m.every(8*day, 14*day, func() {
		m.addPartition("orders")
		m.write("orders")
		time.Sleep(metadataAge + joinTime) // with the clock jumps, the consumers would take ten hours to notice
	})
}

// service has two instances with auto-commit. Each deployment replaces the older one.
func (m *month) service() {
	a := m.group("service", "orders")
	a.allowRedelivery = true
	a.start()
	a.start()
	m.every(day, 3*day, func() {
		m.logf("the service is deployed")
		a.start(latest)
		a.stopOldest()
	})
}

// sink commits only when it has finished a file, and begins that file again after a restart.
func (m *month) sink() {
	a := m.group("sink", "orders", kgo.DisableAutoCommit())
	a.allowRedelivery = true
	a.start()
	committed := m.trackCommitGaps(a.Name)
	m.every(2*day, 5*day, func() {
		defer committed()
		m.logf("the sink commits")
		testkit.Poll(m.T, time.Second, joinTime, a.commit) // a commit fails during a rebalance
	})
	m.every(6*day, 12*day, func() {
		defer committed()
		m.logf("the sink restarts")
		a.stop()
		m.write("orders")
		a.start(latest)
		a.catchUp()
		m.Must(a.commit())
	})
}

// report is a periodic job, whose group is empty for days. It must get each record once.
func (m *month) report() {
	a := m.group("report", "orders", kgo.DisableAutoCommit())
	a.MaxDelay = 0
	committed := m.trackCommitGaps(a.Name)
	run := func(options ...kgo.Opt) {
		defer committed()
		m.logf("the report runs")
		a.start(options...)
		a.catchUp()
		m.Must(a.commit())
		a.stop()
	}
	run()
	m.every(day, 6*day, func() { run(latest) })
	m.atEnd = append(m.atEnd, func() { run(latest) })
}

// abandonedGroup commits once. Its offset is retained for a week, regardless of broker restarts.
func (m *month) abandonedGroup() {
	var offsets kadm.Offsets
	offsets.AddOffset("orders", 0, 1, -1)
	want := func(kept bool) func() {
		return func() {
			found, err := groupoffsets.Fetch(m.Ctx(), m.Admin, "trial")
			if !errors.Is(err, kerr.GroupIDNotFound) {
				m.Must(err)
			}
			m.Must(testkit.ErrorUnless(len(found) > 0 == kept, "the abandoned group has the offsets %v", found))
		}
	}
	at := time.Duration(m.rng.IntN(20)) * day
	m.once(at, at, func() { m.Must(m.Admin.CommitAllOffsets(m.Ctx(), "trial", offsets)) })
	m.once(at+6*day, at+6*day+20*time.Hour, want(true))
	m.once(at+9*day, at+9*day, want(false))
}

// dormantGroup commits for some days, and is then inactive for weeks. It keeps its offset
// regardless of broker restarts, and raises no alert.
func (m *month) dormantGroup() {
	m.retentionModel.create("audits", 1, deleting)
	var offsets kadm.Offsets
	offsets.AddOffset("audits", 0, 0, -1)
	onDay := func(n int, do func()) { m.schedule[n*stepsPerDay] = append(m.schedule[n*stepsPerDay], do) }
	for n := 1; n <= 4; n++ {
		onDay(n, func() { m.Must(m.Admin.CommitAllOffsets(m.Ctx(), "auditor", offsets)) })
	}
	onDay(24, func() { m.Must(m.direct.ProduceSync(m.Ctx(), &kgo.Record{Topic: "audits"}).FirstErr()) })
	onDay(29, func() {
		found, err := groupoffsets.Fetch(m.Ctx(), m.Admin, "auditor")
		m.Must(err)
		m.Must(testkit.ErrorUnless(len(found) > 0, "the dormant group has lost its offset"))
	})
}

// invoices is a topic that stays idle for longer than offsets and producers are retained. Its
// consumer has nothing to commit meanwhile, and is down when the next records arrive.
func (m *month) invoices() {
	m.retentionModel.create("invoices", 1, deleting)
	a := m.group("mailer", "invoices", kgo.DisableAutoCommit())
	bill := func(options ...kgo.Opt) {
		m.logf("invoices are written")
		a.stop()
		m.write("invoices")
		a.start(options...)
		a.catchUp()
		m.Must(a.commit())
	}
	bill()
	m.every(9*day, 14*day, func() { bill(latest) })
}

// prices is a topic whose consumer, a display, has a fixed group id and never commits. Each run of
// the display is checked separately.
func (m *month) prices() {
	m.retentionModel.create("prices", 1, deleting)
	m.newApp("the archive of prices", "prices").start()
	m.every(time.Hour, 8*time.Hour, func() { m.write("prices") })
	var a *app
	start := func() {
		a = m.group("display", "prices", kgo.DisableAutoCommit(), latest)
		a.StartedAtEnd, a.From = m.load.Now(), m.load.Now()+joinTime
		a.start()
	}
	start()
	m.every(2*day, 6*day, func() {
		m.logf("the display restarts")
		a.catchUp()
		a.To = m.load.Now()
		a.stop()
		start()
	})
	m.once(3*day, 15*day, func() {
		m.addPartition("prices")
		time.Sleep(metadataAge + joinTime) // as in Kafka, the display begins at the end that it finds
	})
}

// payments has transactions. None is open during a clock jump, which would make it time out.
func (m *month) payments() {
	m.retentionModel.create("payments", 2, deleting)
	m.newApp("the auditor", "payments").start()
	x := &workload.TxnProducer{Load: m.load, Topics: []string{"payments"}, Partitions: 2}
	m.every(time.Hour, 12*time.Hour, func() { x.Run(1) })
}

// queue has two workers in a share group.
func (m *month) queue() {
	m.retentionModel.create("jobs", 2, deleting)
	a := m.newApp("the workers", "jobs", kgo.ShareGroup("workers"))
	a.allowRedelivery = true
	a.start()
	a.start()
	time.Sleep(joinTime) // a new share group begins at the end
	m.every(time.Hour, 12*time.Hour, func() { m.write("jobs") })
	m.every(2*day, 6*day, func() {
		m.logf("a worker is deployed")
		a.start()
		a.stopOldest()
	})
}

// profiles is a compacted table. Its keys come into use and out of it, and some are deleted.
func (m *month) profiles() {
	m.retentionModel.create("profiles", 1, compacted)
	changes := 0
	m.every(time.Hour, 4*time.Hour, func() {
		changes++
		r := &kgo.Record{Topic: "profiles", Key: fmt.Append(nil, "user", changes/20+m.rng.IntN(5))}
		if m.rng.IntN(4) > 0 {
			r.Value = fmt.Append(nil, changes)
		}
		m.Must(m.direct.ProduceSync(m.Ctx(), r).FirstErr())
	})
}

// backfills write records that have expired already, so only their grace period keeps them.
func (m *month) backfills() {
	m.retentionModel.create("history", 1, deleting)
	m.retentionModel.topics["history"][0].Slack = day // no newer record holds their segment
	old := func(int) *kgo.Record { return &kgo.Record{Topic: "history", Timestamp: time.Now().Add(-30 * day)} }
	m.every(5*day, 10*day, func() { m.burst("history", old) })
}

// snapshots fill a new compacted topic with changes, all of which its consumer must receive.
func (m *month) snapshots() {
	m.every(8*day, 14*day, func() {
		topic := fmt.Sprint("changes-", m.Wall().YearDay())
		m.retentionModel.create(topic, 1, compacted)
		m.burst(topic, func(i int) *kgo.Record { return &kgo.Record{Topic: topic, Key: fmt.Append(nil, i%10)} })
	})
}

// burst writes faster than a running consumer reads, which is then behind for about eight seconds.
func (m *month) burst(topic string, record func(int) *kgo.Record) {
	const batches, each = 8, 80
	m.logf("%s gets a burst", topic)
	a := m.newApp("the reader of a burst", topic, kgo.FetchMaxPartitionBytes(1))
	a.From, a.processingTime = m.load.Now(), time.Second
	a.start()
	p := m.load.NewProducer(m.Ctx(), m.load.NewProcessID(), kgo.ProducerLinger(5*time.Millisecond),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer p.Close()
	for range batches {
		var records []*kgo.Record
		for i := range each {
			records = append(records, record(i))
		}
		m.Must(p.Write(m.T.Context(), records...))
	}
	a.catchUp()
	a.To = m.load.Now()
	a.stop()
}
