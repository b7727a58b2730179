//go:build virtualclock

package stories

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/test/internal/rig"
)

type partition = kmsg.MetadataResponseTopicPartition

// addPartition also restarts the producer, so that it knows the new partition at once.
func (m *month) addPartition(topic string) {
	m.say("%s gets a partition", topic)
	added, err := m.Admin.CreatePartitions(m.Ctx(), 1, topic)
	m.Must(err)
	m.Must(added.Error())
	m.AwaitImage()
	m.stock.grow(topic, 1, deleting)
	m.producer.Close()
	m.producer = m.load.NewProducer(m.T.Context(), m.load.NewProcess())
}

// trims delete the start of a topic, up to the middle of a batch.
func (m *month) trims() {
	m.stock.create("staging", 1, deleting)
	cl := m.load.Client(kgo.DefaultProduceTopic("staging"), kgo.ProducerLinger(5*time.Millisecond))
	m.T.Cleanup(cl.Close)
	m.every(2*day, 6*day, func() {
		kept := kgo.StringRecord("kept")
		m.Must(cl.ProduceSync(m.Ctx(), kgo.StringRecord("deleted"), kept).FirstErr())
		var below kadm.Offsets
		below.AddOffset("staging", 0, kept.Offset, -1)
		deleted, err := m.Admin.DeleteRecords(m.Ctx(), below)
		m.Must(err)
		m.Must(deleted.Error())
		m.stock.topics["staging"][0].Trimmed(kept.Offset)
	})
}

// wellFilled makes a disk of 20 GiB, which other files fill almost up to the first warning.
func wellFilled(b *rig.Broker) {
	const percent = 20 << 30 / 100
	b.Disk.SetOthers(83 * percent)
	b.Disk.SetCapacity(17 * percent)
}

// machines are restarted in turn, and one of them is replaced.
func (m *month) machines() {
	m.every(9*day, 14*day, func() {
		for _, i := range m.draw.Perm(len(m.Brokers)) {
			m.say("broker %d restarts", i+1)
			m.takeDown(m.Brokers[i], func() {})
		}
		m.awaitLeaders()
	})
	m.once(10*day, 28*day, func() {
		b := m.Brokers[m.draw.IntN(len(m.Brokers))]
		m.say("broker %d is replaced", b.ID)
		m.takeDown(b, func() { b.ReplaceDisk(); wellFilled(b) })
		for _, partitions := range m.stock.topics {
			for _, p := range partitions {
				p.Copied(m.Wall())
			}
		}
		m.awaitLeaders()
	})
}

// takeDown stops a broker and starts it again. Meanwhile the clients work, and its followers show
// what they hold.
func (m *month) takeDown(b *rig.Broker, maintain func()) {
	m.underLoad(b.Stop)
	m.stock.take()
	maintain()
	m.underLoad(func() { b.Restart(); m.AwaitInSync() })
}

func (m *month) awaitLeaders() {
	m.underLoad(func() { m.AwaitPartitions(func(p partition) bool { return p.Leader == p.Replicas[0] }) })
}

// underLoad keeps writing while the operator waits for a step.
func (m *month) underLoad(step func()) {
	defer testkit.Run(m.T, func(ctx context.Context) (err error) {
		for more := true; more && err == nil; more = tick.Sleep(ctx.Done(), time.Second) {
			err = m.tryWrite("orders", "prices", "jobs")
		}
		return err
	})()
	step()
}
