package powerloss

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// This test involves no power loss. It is in this package because each of these brokers has its own
// disk.
func TestAutoBalanceRelievesAFullDisk(t *testing.T) {
	testkit.SlowParallel(t)
	s := newCluster(t, 3, "karst.balance=auto", "karst.balance.interval.ms=3600000", "karst.balance.throttle.bytes=1024",
		"log.segment.delete.delay.ms=100")
	admin, asker := s.admin(), s.NewClient()
	causeIs := func(cause string) bool {
		m, err := admin.BrokerMetadata(s.Ctx())
		if err != nil || m.Controller < 0 {
			return false
		}
		b, err := kctlmsg.DescribeBalance.Call(s.Ctx(), asker.Broker(int(m.Controller)), kctlmsg.DescribeBalanceRequest{})
		return err == nil && b.Cause == cause
	}
	atRest := func() bool { return causeIs("") }
	set := func(name, value string) {
		done, err := admin.AlterBrokerConfigs(s.Ctx(), []kadm.AlterConfig{{Name: name, Value: &value}})
		s.Must(err)
		s.Must(done[0].Err)
	}
	testkit.Eventually(t, "the first plan waits", func() bool { return causeIs("the cluster has not been balanced yet") })
	set("karst.balance.interval.ms", "100")
	testkit.Eventually(t, "the first plan has ended", atRest)

	const partitions, each = 6, 3
	_, err := admin.CreateTopic(s.Ctx(), partitions, 2, nil, "t")
	s.Must(err)
	producer := s.NewClient(kgo.DefaultProduceTopic("t"))
	value := make([]byte, 900<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	write := func(rounds int) {
		for i := range int32(rounds * partitions) {
			s.Must(producer.ProduceSync(s.Ctx(), &kgo.Record{Partition: i % partitions, Value: value}).FirstErr())
		}
	}
	write(each)
	disk := s.Brokers[0].Disk
	used := func() int64 {
		total, free, err := disk.Space("/")
		s.Must(err)
		return total - free
	}
	const capacity = 64 << 20 // 14 % of it are enough for the broker to keep its ballast
	disk.SetCapacity(capacity)
	other, err := disk.OpenFile("/other", os.O_RDWR|os.O_CREATE, 0o644)
	s.Must(err)
	var size int64
	testkit.Eventually(t, "another program keeps the disk 86 % full, and the balancer notices", func() bool {
		size += max(0, capacity*86/100-used())
		s.Must(other.Truncate(size))
		return causeIs("the disk of broker 1 is nearly full")
	})
	s.Must(other.Close())
	set("karst.balance.throttle.bytes", "52428800")
	testkit.Eventually(t, "the disk is at most 80 % full", func() bool { return used() <= capacity*80/100 })
	testkit.Eventually(t, "the moves have ended", atRest)
	write(1)
	testkit.Eventually(t, "broker 1 keeps a replica, and each partition has two in sync", func() bool {
		topics, err := admin.ListTopics(s.Ctx(), "t")
		var inSync []string
		for _, p := range topics["t"].Partitions {
			if len(p.Replicas) == 2 && len(p.ISR) == 2 {
				inSync = append(inSync, fmt.Sprint(p.ISR))
			}
		}
		return err == nil && len(inSync) == partitions && strings.Contains(fmt.Sprint(inSync), "1")
	})
	consumer, ctx := s.NewClient(kgo.ConsumeTopics("t")), s.Ctx()
	for n := 0; n < partitions*(each+1); n += consumer.PollFetches(ctx).NumRecords() {
		s.Must(ctx.Err())
	}
}
