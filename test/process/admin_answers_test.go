package process

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestAnswersThatKafkasToolsRelyOn(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 3)
	c.Start()
	c.MustKctl("topic", "create", "t", "-p", "1", "-r", "3")

	t.Run("every replica describes its producers", func(t *testing.T) {
		produce(t, client(t, c.Broker(1).Addr), "t", 0, 1, 100)
		req := &kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{{Topic: "t", Partitions: []int32{0}}}}
		for i, b := range c.Brokers {
			p := dial(t, b.Addr).ask(req).(*kmsg.DescribeProducersResponse).Topics[0].Partitions[0]
			if p.ErrorCode != 0 || len(p.ActiveProducers) != 1 {
				t.Errorf("broker %d: %+v", i+1, p)
			}
		}
	})

	t.Run("an unknown setting can be deleted", func(t *testing.T) {
		_, said, status := c.Kctl("config", "unset", "topic", "t", "message.format.version", "retention.mss")
		if status != 0 || strings.Count(said, "did you mean retention.ms?") != 1 {
			t.Errorf("status %d: %s", status, said)
		}
	})

	t.Run("a throttle is listed only while it is set", func(t *testing.T) {
		for _, rate := range config.ThrottleRates() {
			listed := func() bool {
				rows, err := ops.RowsOf(dial(t, c.Broker(1).Addr).ask(ops.BrokerResource(1).Describe(nil)).(*kmsg.DescribeConfigsResponse))
				return err == nil && slices.ContainsFunc(rows, func(r ops.ConfigRow) bool { return r.Key == rate })
			}
			c.MustKctl("config", "set", "broker", "1", rate+"=1000")
			whileSet := listed()
			c.MustKctl("config", "unset", "broker", "1", rate)
			if after := listed(); !whileSet || after {
				t.Errorf("%s is listed while it is set: %v, and afterwards: %v", rate, whileSet, after)
			}
			demandText(t, c.MustKctl("config", "get", "broker", "1", rate, "-o", "json"), "9223372036854775807", "default")
		}
	})
}
