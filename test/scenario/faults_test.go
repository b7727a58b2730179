//go:build virtualclock

package scenario

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/testcluster"
	"github.com/karstlog/karst/test/internal/workload"
)

type brokerFault struct {
	name   string
	inject func(*scenario, *testcluster.Broker) (undo func())
}

// brokerFaults are the faults that three brokers with default settings must survive without data
// loss.
var brokerFaults = []brokerFault{
	{"is stopped", func(_ *scenario, b *testcluster.Broker) func() { b.Stop(); return b.Restart }},
	{"is killed", func(s *scenario, b *testcluster.Broker) func() { s.Kill(b); return b.Restart }},
	{"is cut off", func(_ *scenario, b *testcluster.Broker) func() { return b.Isolate() }},
	{"loses its disk", func(s *scenario, b *testcluster.Broker) func() { s.Kill(b); b.ReplaceDisk(); return b.Restart }},
	{"loses its power", func(s *scenario, b *testcluster.Broker) func() {
		heal := b.Isolate() // a machine without power closes no connection
		s.Kill(b)
		b.Disk.PowerLoss()
		return func() { heal(); b.Restart() }
	}},
	{"has a slow disk", func(_ *scenario, b *testcluster.Broker) func() {
		b.FaultyFS.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind == vfs.OpWrite || op.Kind == vfs.OpSync {
				time.Sleep(time.Second)
			}
			return nil
		})
		return b.FaultyFS.ClearFaults
	}},
	{"is killed with all others", func(s *scenario, _ *testcluster.Broker) func() {
		s.Kill(s.Brokers...)
		return func() { s.StartBrokers(s.Brokers...) }
	}},
}

// Five consecutive faults lose no record, and stall no client for long.
func TestFaultsLoseNoRecord(t *testing.T) {
	eachSeed(t, *faults, func(t *testing.T, rng *rand.Rand) {
		s := startScenario(t, 3, testcluster.WithSettings("offsets.topic.num.partitions=3")) // 50 would be most of a restart's work
		s.create("orders", 3)
		s.create("payments", 3)
		s.load.StartProducer("orders", 3, 200*time.Millisecond)
		x := &workload.TxnProducer{Load: s.load, Topics: []string{"payments"}, Partitions: 3}
		s.load.Go(func(ctx context.Context) {
			for timeutil.Sleep(ctx.Done(), 500*time.Millisecond) {
				_, _ = x.RunOneTxn() // the history has the outcome
			}
		})
		service := s.newApp("the service", "orders", kgo.ConsumerGroup("service"))
		service.allowRedelivery = true
		service.start()
		s.newApp("the auditor", "payments").start()
		x.AwaitCommits(1)
		for range 5 {
			b, brokerFault := s.Brokers[rng.IntN(3)], brokerFaults[rng.IntN(len(brokerFaults))]
			s.logf("broker %d %s", b.ID, brokerFault.name)
			undo := brokerFault.inject(s, b)
			time.Sleep(time.Duration(rng.Int64N(int64(6 * time.Second))))
			undo()
			s.AwaitInSync()
			x.AwaitCommits(2)
		}
		s.finish(30 * time.Second)
		workload.CheckHistory(t, s.load.HistoryWithFinalLogs())
	})
}

// The quorum is down, and the last broker gets more records than its disk holds. Retention by size
// must make room for them.
func TestRetentionRunsWithoutAQuorum(t *testing.T) {
	const diskBytes, recordBytes = 100 << 20, 256 << 10
	for _, n := range []int{2, 3} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			testcluster.RunOnVirtualClock(t, func(t *testing.T) {
				s := startScenario(t, n, func(b *testcluster.Broker) { b.Disk.SetCapacity(diskBytes) })
				s.create("metrics", 1, "retention.bytes=4194304", "min.insync.replicas=1")
				s.reassignTo("metrics", int32(n))
				s.load.Payload = func(int64) []byte { return make([]byte, recordBytes) }
				s.load.StartProducer("metrics", 1, 100*time.Millisecond, kgo.ProducerBatchCompression(kgo.NoCompression()))
				s.load.AwaitAcks(1)
				s.Kill(s.Brokers[:n-1]...)
				for range 3 {
					s.load.AwaitAcks(diskBytes / recordBytes / 2)
					s.logf("%d MiB are written", s.load.AcknowledgedCount()*recordBytes>>20)
				}
				s.StartBrokers(s.Brokers[:n-1]...)
				s.load.Stop()
				s.load.RequireNoErrors()
				workload.ReportAnomalies(t, check.Liveness(s.load.History(), check.LivenessOptions{Grace: 5 * time.Second}))
			})
		})
	}
}

// reassignTo reassigns partition 0 of a topic to a single broker.
func (s *scenario) reassignTo(topic string, broker int32) {
	moved, err := s.Admin.AlterPartitionAssignments(s.Ctx(), kadm.AlterPartitionAssignmentsReq{topic: {0: {broker}}})
	s.Must(err)
	s.Must(moved.Error())
	s.AwaitPartitions(func(p partition) bool { return len(p.Replicas) == 1 })
}

// With the default delays, the webhook is notified when the controller fails, and again when it is
// back.
func TestDeadBrokerIsReportedToTheWebhook(t *testing.T) {
	testcluster.RunOnVirtualClock(t, func(t *testing.T) {
		s := startScenario(t, 3)
		await := func(event string) {
			testkit.Poll(t, time.Second, 5*time.Minute, func() error {
				return testkit.ErrorUnless(slices.ContainsFunc(s.messages(), func(m webhookMessage) bool {
					return string(m.Event) == event && len(m.Findings) > 0 && m.Findings[0].ID == "broker-down"
				}), "the webhook has not got that the outage %s", event)
			})
		}
		s.Kill(s.Brokers[0])
		await("began")
		s.Brokers[0].Restart()
		await("ended")
	})
}
