//go:build virtualclock

package scenario

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/test/internal/testcluster"
)

type partition = kmsg.MetadataResponseTopicPartition

// addPartition also restarts the producer, so that it knows the new partition immediately.
func (m *month) addPartition(topic string) {
	m.logf("%s gets a partition", topic)
	added, err := m.Admin.CreatePartitions(m.Ctx(), 1, topic)
	m.Must(err)
	m.Must(added.Error())
	m.AwaitLatestMetadata()
	m.retentionModel.grow(topic, 1, deleting)
	m.producer.Close()
	m.producer = m.load.NewProducer(m.T.Context(), m.load.NewProcessID())
}

// trims delete the start of a topic, up to the middle of a batch.
func (m *month) trims() {
	m.retentionModel.create("staging", 1, deleting)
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
		m.retentionModel.topics["staging"][0].AddTrim(kept.Offset)
	})
}

// nearlyFullDisk gives a broker a disk of 20 GiB, which other files fill almost up to the first
// warning threshold.
func nearlyFullDisk(b *testcluster.Broker) {
	const percent = 20 << 30 / 100
	b.Disk.SetExternalUsage(83 * percent)
	b.Disk.SetCapacity(17 * percent)
}

// planBrokerEvents plans rolling restarts, and the replacement of one broker's disk.
func (m *month) planBrokerEvents() {
	m.every(9*day, 14*day, func() {
		for _, i := range m.rng.Perm(len(m.Brokers)) {
			m.logf("broker %d restarts", i+1)
			m.takeDown(m.Brokers[i], func() {})
		}
		m.awaitLeaders()
	})
	m.once(10*day, 28*day, func() {
		b := m.Brokers[m.rng.IntN(len(m.Brokers))]
		m.logf("broker %d is replaced", b.ID)
		m.takeDown(b, func() { b.ReplaceDisk(); nearlyFullDisk(b) })
		for _, partitions := range m.retentionModel.topics {
			for _, p := range partitions {
				p.AddReplicaRebuild(m.Wall())
			}
		}
		m.awaitLeaders()
	})
}

// takeDown stops a broker and starts it again. Meanwhile the clients keep working, and the records
// of its former followers are checked.
func (m *month) takeDown(b *testcluster.Broker, maintain func()) {
	m.underLoad(b.Stop)
	m.retentionModel.checkAll()
	maintain()
	m.underLoad(func() { b.Restart(); m.AwaitInSync() })
}

func (m *month) awaitLeaders() {
	m.underLoad(func() { m.AwaitPartitions(func(p partition) bool { return p.Leader == p.Replicas[0] }) })
}

// underLoad keeps writing while the operator waits for a step.
func (m *month) underLoad(step func()) {
	defer testkit.Run(m.T, func(ctx context.Context) (err error) {
		for more := true; more && err == nil; more = timeutil.Sleep(ctx.Done(), time.Second) {
			err = m.tryWrite("orders", "prices", "jobs")
		}
		return err
	})()
	step()
}
