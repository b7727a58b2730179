package broker_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

type streamsResponse = *kmsg.StreamsGroupHeartbeatResponse

// streamsJoin joins the group "app" with one stateful subtopology that reads the topic "t".
func streamsJoin(member string) *kmsg.StreamsGroupHeartbeatRequest {
	req := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	req.Group, req.MemberID, req.ProcessID, req.RebalanceTimeoutMillis = "app", member, &member, 600_000
	req.ActiveTasks, req.StandbyTasks, req.WarmupTasks = []kmsg.TaskIDs{}, []kmsg.TaskIDs{}, []kmsg.TaskIDs{}
	req.Topology = &kmsg.StreamsGroupHeartbeatRequestTopology{Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{{
		SubtopologyID: "0", SourceTopics: []string{"t"},
		StateChangelogTopics: []kmsg.TopicInfo{
			{Topic: "app-changelog", Configs: []kmsg.TopicInfoConfig{{Key: "cleanup.policy", Value: "compact"}}},
		},
	}}}
	return req
}

func withStreams(t *testing.T, opts ...karsttest.Option) *wire {
	w := dial(t, withGroups(t, append([]karsttest.Option{karsttest.Setting("group.streams.initial.rebalance.delay.ms", "0")}, opts...)...))
	awaitCoordinator(w, "app")
	return w
}

func describeStreams(w *wire, version int16) kmsg.StreamsGroupDescribeResponseGroup {
	return ask[*kmsg.StreamsGroupDescribeResponse](w, version, &kmsg.StreamsGroupDescribeRequest{Groups: []string{"app"}}).Groups[0]
}

func TestStreamsGroupCreatesItsTopicsAndFencesCommits(t *testing.T) {
	for version := range int16(2) {
		w := withStreams(t)
		var a streamsResponse
		testkit.Eventually(t, "tasks", func() bool { a = ask[streamsResponse](w, version, streamsJoin("a")); return len(a.ActiveTasks) > 0 })
		if len(a.ActiveTasks[0].Partitions) != 4 || a.StandbyTasks == nil || a.WarmupTasks == nil || a.Status == nil || len(a.Status) > 0 {
			t.Errorf("v%d: %+v", version, a)
		}
		policy := ask[*kmsg.DescribeConfigsResponse](w, 4, &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
			{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "app-changelog", ConfigNames: []string{"cleanup.policy"}},
		}}).Resources[0].Configs[0].Value
		if n := len(metadata(w, "app-changelog").Partitions); n != 4 || *policy != "compact" {
			t.Errorf("the changelog has %d partitions and the policy %s", n, *policy)
		}
		if d := describeStreams(w, version); d.State != "Stable" || d.Topology.Subtopologies[0].StateChangelogTopics[0].NumPartitions != 4 {
			t.Errorf("v%d: %+v", version, d)
		}
		for epoch, want := range map[int32]int16{a.MemberEpoch: 0, a.MemberEpoch - 1: 113, a.MemberEpoch + 1: 113} {
			commit := commitReq(w, 9, "app", 1, 0)
			commit.MemberID, commit.Generation = "a", epoch
			if got := codes(ask[*kmsg.OffsetCommitResponse](w, 9, commit))[0]; got != want {
				t.Errorf("commit at epoch %d of %d: code %d", epoch, a.MemberEpoch, got)
			}
		}
	}
}

func TestStreamsHeartbeatReportsTheCauseOfErrors(t *testing.T) {
	w := withStreams(t)
	type request = *kmsg.StreamsGroupHeartbeatRequest
	for _, c := range []struct {
		code  int16
		cause string
		spoil func(request)
	}{
		{42, "is empty", func(r request) { r.Group = " " }},
		{42, "all null or all present", func(r request) { r.WarmupTasks = nil }},
		{42, "group.protocol=classic", func(r request) { r.Topology.Subtopologies[0].SourceTopicRegex = []string{"t.*"} }},
		{130, "a b", func(r request) { r.Topology.Subtopologies[0].SourceTopics[0] = "a b" }},
		{130, "is an internal broker topic", func(r request) { r.Topology.Subtopologies[0].StateChangelogTopics[0].Topic = "__consumer_offsets" }},
		{69, "not found", func(r request) { r.MemberEpoch, r.Topology = 3, nil }},
		{0, "app-changelog cannot be created", func(r request) { r.Topology.Subtopologies[0].StateChangelogTopics[0].ReplicationFactor = 3 }},
	} {
		req := streamsJoin("a")
		c.spoil(req)
		a := ask[streamsResponse](w, 1, req)
		message := fmt.Sprint(a.Status)
		if a.ErrorMessage != nil {
			message = *a.ErrorMessage
		}
		if a.ErrorCode != c.code || !strings.Contains(message, c.cause) {
			t.Errorf("code %d: %s; want %d: %s", a.ErrorCode, message, c.code, c.cause)
		}
	}
	update := &kmsg.StreamsGroupTopologyDescriptionUpdateRequest{Group: "app", MemberID: "a"}
	if code := ask[*kmsg.StreamsGroupTopologyDescriptionUpdateResponse](w, 0, update).ErrorCode; code != 35 {
		t.Errorf("a topology description gets code %d", code)
	}
}

func alterConfig(w *wire, kind kmsg.ConfigResourceType, resource, name, value string) int16 {
	req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kind, ResourceName: resource, Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
	}}}
	return ask[*kmsg.IncrementalAlterConfigsResponse](w, 1, req).Resources[0].ErrorCode
}

// TestStreamsSettingsTakeEffect shows each setting in what the second member of a group gets.
func TestStreamsSettingsTakeEffect(t *testing.T) {
	status := func(text string) func(*wire, streamsResponse) bool {
		return func(_ *wire, a streamsResponse) bool { return strings.Contains(fmt.Sprint(a.Status), text) }
	}
	for setting, shown := range map[string]func(*wire, streamsResponse) bool{
		"group.streams.max.size=1":                      func(_ *wire, a streamsResponse) bool { return a.ErrorCode == 81 },
		"group.coordinator.rebalance.protocols=classic": func(_ *wire, a streamsResponse) bool { return a.ErrorCode == 35 },
		"streams.num.standby.replicas=1":                func(_ *wire, a streamsResponse) bool { return len(a.StandbyTasks) == 1 },
		"streams.heartbeat.interval.ms=7":               func(_ *wire, a streamsResponse) bool { return a.HeartbeatIntervalMillis == 7 },
		"streams.assignment.interval.ms=1h":             status("assignment is pending"),
		"streams.initial.rebalance.delay.ms=1h":         status("wait for more members"),
		"streams.rack.aware.assignment.tags=zone":       status("client tags: zone"),
		"streams.session.timeout.ms=20": func(w *wire, _ streamsResponse) bool {
			testkit.Eventually(t, "the sessions to end", func() bool { return describeStreams(w, 1).State == "Empty" })
			return true
		},
	} {
		opts := []karsttest.Option{karsttest.Topic("app-changelog", 4)}
		for name, value := range map[string]string{
			"min.heartbeat.interval.ms": "1", "heartbeat.interval.ms": "10", "min.session.timeout.ms": "1", "session.timeout.ms": "1h",
			"max.assignment.interval.ms": "1h", "assignment.interval.ms": "0",
		} {
			opts = append(opts, karsttest.Setting("group.streams."+name, value))
		}
		name, value, _ := strings.Cut(setting, "=")
		brokerEvent := strings.HasPrefix(name, "group.")
		if brokerEvent {
			opts = append(opts, karsttest.Setting(name, value))
		}
		w := withStreams(t, opts...)
		if !brokerEvent && alterConfig(w, kmsg.ConfigResourceTypeGroupConfig, "app", name, value) != 0 {
			t.Fatalf("%s is refused", setting)
		}
		ask[streamsResponse](w, 1, streamsJoin("a"))
		if a := ask[streamsResponse](w, 1, streamsJoin("b")); !shown(w, a) {
			t.Errorf("%s: %+v", setting, a)
		}
	}
}

func TestGroupDefaultsChangeAtRunTime(t *testing.T) {
	w := withStreams(t, karsttest.Topic("app-changelog", 4))
	ask[streamsResponse](w, 1, streamsJoin("a"))
	for i, interval := range []string{"1h", "0"} {
		code := alterConfig(w, kmsg.ConfigResourceTypeBroker, "", "group.streams.assignment.interval.ms", interval)
		if a := ask[streamsResponse](w, 1, streamsJoin("b")); code != 0 || a.MemberEpoch != int32(2+i) {
			t.Errorf("interval %s: code %d, %+v", interval, code, a)
		}
	}
}

func TestStreamsGroupNeedsPermissionsOnItsTopics(t *testing.T) {
	s := startSecured(t)
	s.ensureTopic("t")
	awaitCoordinator(s.admin, "app")
	group, topics := allow(acl.Read, acl.Group, "app"), allow(acl.Describe, acl.Topic, "*")
	join := func() int16 { return ask[streamsResponse](s.alice, 1, streamsJoin("a")).ErrorCode }
	s.grantOnly(group, topics)
	a := ask[streamsResponse](s.alice, 1, streamsJoin("a"))
	if a.ErrorCode != 0 || len(a.Status) == 0 || a.Status[0].StatusCode != 3 ||
		!strings.Contains(a.Status[0].StatusDetail, "not authorized to create app-changelog") {
		t.Errorf("join without Create: %+v", a)
	}
	s.expect("describe", describeStreams(s.alice, 1).State, "NotReady")
	s.grantOnly(group, topics, allow(acl.Create, acl.Topic, "app-changelog"))
	s.expect("join with Create", join(), int16(0))
	s.grantOnly(group, allow(acl.Describe, acl.Topic, "t"))
	s.expect("join with a hidden topic", join(), int16(29))
	if d := describeStreams(s.alice, 1); d.ErrorCode != 29 || d.Topology != nil || strings.Contains(*d.ErrorMessage, "changelog") {
		t.Errorf("describe with a hidden topic: %+v", d)
	}
}
