package process

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// In Kafka's directory the share group "work" has accepted 4 of 10 records and released the others twice. The last change
// is an update record on top of a snapshot.
func TestImportKeepsShareGroups(t *testing.T) {
	testkit.SlowParallel(t)
	logs := unpack(t, "testdata/kafka-4.4-share-group.tgz")
	b := proc.New(t, proc.Options{Settings: []string{"log.dirs=" + logs, "log.retention.ms=-1"}, Flags: []string{"--import"}})
	b.Start()
	b.Await("report the lag", func() bool {
		resp, err := http.Get("http://" + b.HTTP + "/metrics")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		return strings.Contains(string(text), `karst_group_lag{group="work",topic="jobs"} 6`+"\n") &&
			strings.Contains(string(text), `karst_group_time_lag_seconds{group="work",topic="jobs"}`)
	})
	b.Kill()
	b.Start()
	cl := client(t, b.Addr, kgo.ShareGroup("work"), kgo.ConsumeTopics("jobs"))
	defer cl.Close()
	var got []string
	for ctx := within(t); len(got) == 0 && ctx.Err() == nil; {
		for _, r := range cl.PollFetches(ctx).Records() {
			got = append(got, fmt.Sprintf("%d#%d", r.Offset, r.DeliveryCount()))
		}
	}
	if want := "4#3 5#3 6#3 7#3 8#3 9#3"; strings.Join(got, " ") != want {
		t.Errorf("offsets and delivery counts are %v, want %s", got, want)
	}
	if n := b.Metric("karst_share_locked_records"); n != 6 {
		t.Errorf("%v records are locked, want 6", n)
	}
}

// Share groups wait for cluster level 2, and then keep older brokers out.
func TestShareGroupsWaitForTheLastUpgrade(t *testing.T) {
	testkit.SlowParallel(t)
	old := proc.Released(t)
	c := proc.NewClusterOf(t, 3, func(id int) proc.Options {
		o := proc.Options{Settings: []string{"offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1"}}
		if id == 3 {
			o.Binary = old
		}
		return o
	})
	c.Start()
	c.AwaitHealth()
	c.MustKctl("topic", "create", "jobs")
	unasked := new(kversion.Versions) // ApiVersions does not list the key yet
	unasked.SetMaxKeyVersion(int16(kmsg.ShareGroupHeartbeat), 1)
	join := &kmsg.ShareGroupHeartbeatRequest{GroupID: "work", MemberID: "a", SubscribedTopicNames: []string{"jobs"}}
	resp, err := join.RequestWith(within(t), client(t, c.Broker(1).Addr, kgo.MaxVersions(unasked)).SeedBrokers()[0])
	if err != nil || resp.ErrorCode != kerr.UnsupportedVersion.Code {
		t.Fatalf("beside a released broker: %+v, %v", resp, err)
	}
	demandText(t, *resp.ErrorMessage, "a share group needs cluster level 2", "broker 3")

	last := c.Broker(3)
	last.Stop()
	last.SetBinary(proc.Binary(t))
	last.Start()
	testkit.Eventually(t, "the member gets a partition", func() bool {
		cl := client(t, c.Broker(1).Addr)
		defer cl.Close()
		resp, err := join.RequestWith(within(t), cl)
		return err == nil && resp.Assignment != nil && len(resp.Assignment.TopicPartitions) == 1
	})
	last.Stop()
	last.SetBinary(old)
	last.Launch()
	testkit.Eventually(t, "the released broker is refused, by the others or by its own metadata log", func() bool {
		return strings.Contains(c.Broker(1).Log()+c.Broker(2).Log(), "uses a share group") || strings.Contains(last.Log(), "of a newer release")
	})
	last.Kill()
}
