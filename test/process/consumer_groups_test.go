package process

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// Apache Kafka 4.4 wrote the directory during TestConsumerProtocolMatchesKafka, and was stopped while members were active.
func TestImportKeepsConsumerGroupsThatAReleaseRefuses(t *testing.T) {
	testkit.SlowParallel(t)
	const name = "w170524" // of the topic, and of the group of the member "probe"
	logs := unpack(t, "testdata/kafka-4.4-consumer-groups.tgz")
	b := proc.New(t, proc.Options{Settings: []string{"log.dirs=" + logs}, Flags: []string{"--import"}})
	b.Start()
	cl := client(t, b.Addr)
	adm := kadm.NewClient(cl)
	var groups kadm.DescribedConsumerGroups
	testkit.Eventually(t, "the groups are loaded", func() bool {
		var err error
		groups, err = adm.DescribeConsumerGroups(t.Context(), name, name+"-0")
		return err == nil && groups.Error() == nil
	})
	live, empty := groups[name], groups[name+"-0"]
	if live.State != "Stable" || len(live.Members) != 1 || len(live.Members[0].Assignment[name]) != 4 || empty.State != "Empty" {
		t.Fatalf("%+v", groups)
	}
	committed, err := adm.FetchOffsets(t.Context(), name+"-0")
	if at := committed[name][0].At; err != nil || at != 9 {
		t.Errorf("offset %d, %v", at, err)
	}
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group, req.MemberID, req.MemberEpoch = name, "probe", live.Members[0].MemberEpoch
	resp, err := req.RequestWith(t.Context(), cl)
	if err != nil || resp.Assignment == nil {
		t.Fatalf("the member cannot go on: %+v, %v", resp, err)
	}
	demandText(t, fmt.Sprint(resp.Assignment.Topics), "[0 1 2 3]")

	// The released binary would skip the group's records and expire its offsets.
	b.Stop()
	b.SetBinary(proc.Released(t))
	b.Refuse()
}

// No consumer group is made beside a broker of level 1.
func TestConsumerProtocolWaitsForTheLastReleasedBroker(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewClusterOf(t, 3, func(id int) proc.Options {
		return proc.Options{Binary: map[int]string{3: proc.Released(t)}[id], Settings: []string{"offsets.topic.num.partitions=1"}}
	})
	c.Start()
	c.AwaitHealth()
	req := &kmsg.ConsumerGroupHeartbeatRequest{
		Group: "g", MemberID: "m", SubscribedTopicNames: []string{"t"}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	}
	unasked := kversion.Stable() // without ApiVersions, the client sends requests that are not advertised
	unasked.SetMaxKeyVersion(int16(kmsg.ApiVersions), -1)
	resp, err := req.RequestWith(t.Context(), client(t, c.Broker(1).Addr, kgo.MaxVersions(unasked)).SeedBrokers()[0])
	if err != nil || resp.ErrorCode != kerr.UnsupportedVersion.Code {
		t.Fatalf("%+v, %v", resp, err)
	}
	demandText(t, *resp.ErrorMessage, "a consumer group needs cluster level 2", "broker 3")

	c.Broker(3).Stop()
	c.Broker(3).SetBinary(proc.Binary(t))
	c.Broker(3).Start()
	testkit.Eventually(t, "a member joins", func() bool {
		cl := client(t, c.Broker(1).Addr)
		defer cl.Close()
		resp, err := req.RequestWith(t.Context(), cl)
		return err == nil && resp.ErrorCode == 0
	})
}
