package process

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// sendPipelined sends two requests without waiting for a response, calls meanwhile, and returns the
// response to the second.
func (w *rawConn) sendPipelined(first, second kmsg.Request, meanwhile func()) (reply kmsg.Response) {
	_ = w.SetDeadline(time.Now().Add(time.Minute))
	_, err := w.Write(slices.Concat(w.frame(first), w.frame(second)))
	meanwhile()
	w.n -= 2
	for _, req := range []kmsg.Request{first, second} {
		w.n++
		if err == nil {
			reply, err = w.readResponse(req)
		}
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return reply
}

func TestResponsesThatKafkaClientsRelyOn(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 3)
	c.Start()
	c.MustKctl("topic", "create", "t", "-p", "1", "-r", "3")

	t.Run("every replica describes its producers", func(t *testing.T) {
		e2ekit.Produce(t, e2ekit.Client(t, c.Broker(1).Addr), "t", 0, 1, 100)
		req := &kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{{Topic: "t", Partitions: []int32{0}}}}
		for i, b := range c.Brokers {
			p := dial(t, b.Addr).roundTrip(req).(*kmsg.DescribeProducersResponse).Topics[0].Partitions[0]
			if p.ErrorCode != 0 || len(p.ActiveProducers) != 1 {
				t.Errorf("broker %d: %+v", i+1, p)
			}
		}
	})

	// Kafka Streams computes a negative lag from an older end, and stops processing.
	t.Run("the end offset is no older than the fetch before it", func(t *testing.T) {
		w, cl := dial(t, c.Broker(leaderOf(t, c, "t")).Addr), e2ekit.Client(t, c.Broker(1).Addr)
		_, end := e2ekit.Offsets(t, cl, "t")
		list := &kmsg.ListOffsetsRequest{Version: 1, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{
			{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1}}},
		}}
		reply := w.sendPipelined(fetchRequest("t", end, time.Minute, 1<<20), list, func() { e2ekit.Produce(t, cl, "t", 1, 2, 100) })
		if got := reply.(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]; got.Offset != end+1 {
			t.Errorf("%+v, want the offset %d", got, end+1)
		}
	})

	t.Run("a group's offset is no older than the commit before it", func(t *testing.T) {
		commit := &kmsg.OffsetCommitRequest{Group: "g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{}}},
		}}
		first := e2ekit.Client(t, c.Broker(1).Addr, kgo.MaxVersions(kversion.V2_8_0())).RequestSharded(e2ekit.Within(t), commit)[0]
		if first.Err != nil {
			t.Fatal(first.Err)
		}
		commit.Version, commit.Topics[0].Partitions[0].Offset = 5, 1
		w := dial(t, c.Broker(int(first.Meta.NodeID)).Addr)
		reply := w.sendPipelined(commit, &kmsg.OffsetFetchRequest{Version: 5, Group: "g"}, func() {})
		if got := reply.(*kmsg.OffsetFetchResponse).Topics; len(got) != 1 || got[0].Partitions[0].Offset != 1 {
			t.Errorf("%+v, want the offset 1", got)
		}
	})

	t.Run("an unknown setting can be deleted", func(t *testing.T) {
		rows, printedText, status := c.Kctl("config", "unset", "topic", "t", "message.format.version", "retention.mss")
		if status != 0 || strings.Count(printedText, "did you mean retention.ms?") != 1 || strings.Contains(rows, "done") {
			t.Errorf("status %d: %s%s", status, rows, printedText)
		}
	})

	t.Run("a throttle is listed only while it is set", func(t *testing.T) {
		for _, rate := range config.ThrottleRateOptionNames() {
			listed := func() bool {
				rows, err := ops.ConfigRowsOf(
					dial(t, c.Broker(1).Addr).roundTrip(ops.BrokerResource(1).DescribeRequest(nil)).(*kmsg.DescribeConfigsResponse),
				)
				return err == nil && slices.ContainsFunc(rows, func(r ops.ConfigRow) bool { return r.Key == rate })
			}
			c.MustKctl("config", "set", "broker", "1", rate+"=1000")
			whileSet := listed()
			c.MustKctl("config", "unset", "broker", "1", rate)
			if after := listed(); !whileSet || after {
				t.Errorf("%s is listed while it is set: %v, and afterwards: %v", rate, whileSet, after)
			}
			e2ekit.RequireText(t, c.MustKctl("config", "get", "broker", "1", rate, "-o", "json"), "9223372036854775807", "default")
		}
	})
}
