//go:build virtualclock

package stories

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
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/test/check"
	"github.com/karstlog/karst/test/internal/rig"
	"github.com/karstlog/karst/test/internal/workload"
)

type accident struct {
	name  string
	cause func(*story, *rig.Broker) (mend func())
}

// accidents are the faults after which three brokers with default settings must have lost nothing.
var accidents = []accident{
	{"is stopped", func(_ *story, b *rig.Broker) func() { b.Stop(); return b.Restart }},
	{"is killed", func(s *story, b *rig.Broker) func() { s.Kill(b); return b.Restart }},
	{"is cut off", func(_ *story, b *rig.Broker) func() { return b.Isolate() }},
	{"loses its disk", func(s *story, b *rig.Broker) func() { s.Kill(b); b.ReplaceDisk(); return b.Restart }},
	{"loses its power", func(s *story, b *rig.Broker) func() {
		heal := b.Isolate() // a machine without power closes no connection
		s.Kill(b)
		b.Disk.PowerCut()
		return func() { heal(); b.Restart() }
	}},
	{"has a slow disk", func(_ *story, b *rig.Broker) func() {
		b.Files.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind == vfs.Write || op.Kind == vfs.Sync {
				time.Sleep(time.Second)
			}
			return nil
		})
		return b.Files.Heal
	}},
	{"is killed with all others", func(s *story, _ *rig.Broker) func() {
		s.Kill(s.Brokers...)
		return func() { s.Boot(s.Brokers...) }
	}},
}

// Five accidents, one after the other, cost no record, and stop no client for long.
func TestFaults(t *testing.T) {
	eachSeed(t, *faults, func(t *testing.T, draw *rand.Rand) {
		s := begin(t, 3, rig.Set("offsets.topic.num.partitions=3")) // 50 would be most of a restart's work
		s.create("orders", 3)
		s.create("payments", 3)
		s.load.Stream("orders", 3, 200*time.Millisecond)
		x := &workload.Transactor{Load: s.load, Topics: []string{"payments"}, Partitions: 3}
		s.load.Go(func(ctx context.Context) {
			for tick.Sleep(ctx.Done(), 500*time.Millisecond) {
				_, _ = x.Next() // the history has the outcome
			}
		})
		service := s.newApp("the service", "orders", kgo.ConsumerGroup("service"))
		service.repeats = true
		service.start()
		s.newApp("the auditor", "payments").start()
		x.AwaitCommits(1)
		for range 5 {
			b, accident := s.Brokers[draw.IntN(3)], accidents[draw.IntN(len(accidents))]
			s.say("broker %d %s", b.ID, accident.name)
			mend := accident.cause(s, b)
			time.Sleep(time.Duration(draw.Int64N(int64(6 * time.Second))))
			mend()
			s.AwaitInSync()
			x.AwaitCommits(2)
		}
		s.finish(30 * time.Second)
		workload.Judge(t, s.load.ReadBack())
	})
}

// The quorum is down, and the last broker gets more records than its disk holds. Retention by size
// must make room for them.
func TestRetentionOutlastsTheQuorum(t *testing.T) {
	const diskBytes, recordBytes = 100 << 20, 256 << 10
	for _, n := range []int{2, 3} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			rig.Bubble(t, func(t *testing.T) {
				s := begin(t, n, func(b *rig.Broker) { b.Disk.SetCapacity(diskBytes) })
				s.create("metrics", 1, "retention.bytes=4194304", "min.insync.replicas=1")
				s.moveTo("metrics", int32(n))
				s.load.Payload = func(int64) []byte { return make([]byte, recordBytes) }
				s.load.Stream("metrics", 1, 100*time.Millisecond, kgo.ProducerBatchCompression(kgo.NoCompression()))
				s.load.Progress(1)
				s.Kill(s.Brokers[:n-1]...)
				for range 3 {
					s.load.Progress(diskBytes / recordBytes / 2)
					s.say("%d MiB are written", s.load.Acknowledged()*recordBytes>>20)
				}
				s.Boot(s.Brokers[:n-1]...)
				s.load.Stop()
				s.load.DemandNoErrors()
				workload.Report(t, check.Liveness(s.load.History(), check.LivenessOptions{Grace: 5 * time.Second}))
			})
		})
	}
}

// moveTo leaves a topic's partition 0 with one replica.
func (s *story) moveTo(topic string, broker int32) {
	moved, err := s.Admin.AlterPartitionAssignments(s.Ctx(), kadm.AlterPartitionAssignmentsReq{topic: {0: {broker}}})
	s.Must(err)
	s.Must(moved.Error())
	s.AwaitPartitions(func(p partition) bool { return len(p.Replicas) == 1 })
}

// With the default delays, the webhook gets an outage of the controller, and its end.
func TestDeadBrokerIsTold(t *testing.T) {
	rig.Bubble(t, func(t *testing.T) {
		s := begin(t, 3)
		await := func(event string) {
			testkit.Poll(t, time.Second, 5*time.Minute, func() error {
				return testkit.Unless(slices.ContainsFunc(s.messages(), func(m post) bool {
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
