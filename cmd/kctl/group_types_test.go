package main

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/karsttest"
)

// startGroupsBroker starts a broker with a topic t, whose partitions have 5 and 3 records. Members
// stay in their group without heartbeats.
func startGroupsBroker(t *testing.T) harness {
	w := startSingleBroker(t, karsttest.Topic("t", 2), karsttest.Setting("group.streams.initial.rebalance.delay.ms", "0"),
		karsttest.Setting("group.streams.session.timeout.ms", "1h"), karsttest.Setting("group.consumer.session.timeout.ms", "1h"),
		karsttest.Setting("share.coordinator.state.topic.num.partitions", "1"))
	w.fill("t", "v", 5, 3)
	w.commit("app", "t", 2, 3)
	return w
}

func (w harness) assertOffset(group string, want int64) {
	w.Helper()
	offsets, err := w.adm.FetchOffsets(w.Context(), group)
	if got, ok := offsets.Lookup("t", 0); !ok || got.At != want {
		w.Errorf("group %s is at %d (%v), want %d", group, got.At, err, want)
	}
}

func TestCommandsOnAConsumerProtocolGroup(t *testing.T) {
	w := startGroupsBroker(t)
	join := &kmsg.ConsumerGroupHeartbeatRequest{
		Group: "app", MemberID: "m", RebalanceTimeoutMillis: 60_000, SubscribedTopicNames: []string{"t"},
		Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	}
	_, err := join.RequestWith(w.Context(), w.cl)
	w.check(err)
	w.expect("group describe app", 0, `app  consumer  Stable .* assignor uniform  members 1  total lag 3`, `t +0 +2 +5 +3 .* m `)
	w.expect("group members app -o wide", 0, `t:0,1 +consumer +2\n`)
	w.expect("kafka-consumer-groups --describe --group app --members --verbose", 0, `2 +2 +t:0,1 +2 +t:0,1\n`, `!UPGRADED`)
	w.expect("kafka-consumer-groups --describe --group app --state --verbose", 0, `uniform +Stable +2 +2 +1\n`)
	w.expect("kafka-features describe", 0, `group.version .* FinalizedVersionLevel: 1 `)
	w.commit("aaa", "t", 1)
	w.expect("group import --yes --file "+w.file("aaa,t,0,4\napp,t,0,4\n"), exit.PreconditionFailed, "group app has members")
	w.assertOffset("aaa", 1)
}

func TestCommandsOnAStreamsGroup(t *testing.T) {
	w := startGroupsBroker(t)
	none := []kmsg.TaskIDs{}
	join := &kmsg.StreamsGroupHeartbeatRequest{
		Group: "app", MemberID: "m", ProcessID: new("p"), ActiveTasks: none, StandbyTasks: none, WarmupTasks: none,
		Topology: &kmsg.StreamsGroupHeartbeatRequestTopology{Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{{
			SubtopologyID: "0", SourceTopics: []string{"t", "app-table"},
			StateChangelogTopics: []kmsg.TopicInfo{{Topic: "app-log"}, {Topic: "app-table"}, {Topic: "foreign"}},
		}}},
	}
	hasTasks := func() bool {
		resp, err := join.RequestWith(w.Context(), w.cl.SeedBrokers()[0])
		w.check(err)
		return len(resp.ActiveTasks) > 0
	}
	hasTasks()
	w.expect("group describe app", 0, `app  streams  NotReady .* missing topics app-log,app-table,foreign`)
	w.expect("topic create app-table -p 1", 0)
	w.waitUntil("the member has tasks", hasTasks)
	w.expect("group list --type streams", 0, `app +streams +Stable +1 +2 +3 `)
	w.expect("group describe app --members", 0, `t +0 +2 +5 +3 .* m `, `app-table:0 t:0,1 +0:0,1`)
	w.expect("group watch app -n 1 -o json", 0, `"process_id": "p"`)
	w.expect("check lag app --warn 4", 0, `3 records`)
	w.expect("group reset app --to start", 0, "has members")
	w.expect("kafka-groups --list", 0, `app +Streams +streams`)
	w.expect("kafka-consumer-groups --list", 0, `!app`)
	const tool = "kafka-streams-groups --group app "
	w.expect(tool+"--describe", 0, `PARTITION +OFFSET-LAG\n`, `app +t +0 +3\n`)
	w.expect(tool+"--describe --members", 0, `app +m +p +kgo +ACTIVE: 0:\[0,1\]; \n`)
	w.expect(tool+"--describe --state", 0, `sticky +Stable +1\n`)
	w.expect(tool+"--delete --delete-all-internal-topics", 1, "could not be deleted")

	w.expect("kafka-streams-application-reset --application-id app --input-topics t --to-offset 1 --force", 0)
	w.expect(tool+"--reset-offsets --all-input-topics --to-latest --delete-all-internal-topics --dry-run",
		0, `would also delete .*\[app-log\]`)
	w.expect(tool+"--reset-offsets --input-topic t --to-latest --delete-internal-topic t --execute", 1, "not among")
	w.assertOffset("app", 1)
	w.expect(tool+"--reset-offsets --all-input-topics --to-latest --execute", 0)
	w.assertOffset("app", 5)
	w.expect(tool+"--delete-offsets --input-topic t", 0, `t +1 +Successful`)
	w.expect(tool+"--delete --delete-all-internal-topics", 0, "associated internal topics")
	w.expect("topic list", 0, "app-table", "foreign", "!app-log")
	w.expect("group list", 0, "!app")
}

func TestCommandsOnAShareGroup(t *testing.T) {
	w := startGroupsBroker(t)
	startIs := func(want int64) {
		t.Helper()
		described, err := w.adm.DescribeShareGroupOffsets(t.Context(), "jobs")
		if got := described["jobs"].Offsets["t"][0].StartOffset; got != want {
			t.Errorf("the start offset is %d (%v), want %d", got, err, want)
		}
	}
	w.expect("share-group delete app --yes", exit.PreconditionFailed, "is a classic group")
	w.expect("kafka-share-groups --delete --group app", 1, "is a classic group")
	w.assertOffset("app", 2)
	w.expect("share-group reset jobs --to 1 --topic t --allow-new-topics --yes", 0)
	w.expect("group reset jobs --to +1 --yes", 0)
	startIs(2)
	w.expect("share-group list", 0, `jobs +share +Empty +0 +1 +4 `, "!app")
	w.expect("check lag jobs --warn 5", 0, `4 records`)
	w.expect("kafka-share-groups --describe --group jobs", 0, `PARTITION +START-OFFSET +LAG\n`, `jobs +t +0 +2 +3\n`)
	w.expect("kafka-share-groups --describe --group jobs --state", 0, `\(ID\) +STATE +#MEMBERS`, "Share group 'jobs' has no active")

	member := w.client(kgo.ShareGroup("jobs"), kgo.ConsumeTopics("t"), kgo.FetchMaxWait(50*time.Millisecond))
	w.check(member.PollFetches(t.Context()).Err())
	w.expect("share-group describe jobs --members", 0, `jobs  share  Stable .* members 1 .* time lag`, `t:0,1`)
	w.expect("kafka-share-groups --describe --group jobs --members", 0, `kgo +2 +t:0,1\n`)
	w.expect("share-group reset jobs --to end --yes", exit.PreconditionFailed, "has members")
	member.Close()
	w.expect("group wait jobs --state Empty --timeout 2m", 0)

	w.expect("kafka-share-groups --reset-offsets --group jobs --all-topics --to-offset 1 --execute", 0)
	w.expect("group delete-offsets jobs --topic t:1 --yes", exit.Usage, "whole topics")
	startIs(1)
	w.expect("kafka-share-groups --delete-offsets --group jobs --topic t", 0, `^\nTOPIC +STATUS\nt +Successful\n$`)
	w.expect("group export jobs", exit.NotFound)
	w.expect("share-group delete jobs --yes", 0)
	w.expect("kafka-groups --list", 0, "!jobs")
}
