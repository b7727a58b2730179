package groups

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

func startRawClient(t *testing.T, opts ...karsttest.Option) *rawClient {
	w := &rawClient{t: t, group: "g", addr: karsttest.Start(t, append(opts, wireSettings...)...).Bootstrap()[0]}
	w.connect()
	return w
}

func TestBrokerGeneratesTheMemberIDInVersionZero(t *testing.T) {
	w := startRawClient(t)
	w.client = w.dial(kgo.MaxVersions(kversion.V3_9_0()))
	a := w.join("")
	if a.Version != 0 || a.ErrorCode != 0 || w.beat(*a.MemberID, a.MemberEpoch).ErrorCode != 0 {
		t.Fatal(a.Version, w.lines)
	}
}

func TestPerGroupConsumerSettings(t *testing.T) {
	w := startRawClient(t, karsttest.Setting("group.consumer.min.heartbeat.interval.ms", "1"),
		karsttest.Setting("group.consumer.min.session.timeout.ms", "1"), karsttest.Setting("group.consumer.session.timeout.ms", "3600000"),
		karsttest.Setting("group.consumer.max.session.timeout.ms", "3600000"))
	sendRequest[*kmsg.AlterConfigsResponse](w, w.client, &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: w.group, Configs: []kmsg.AlterConfigsRequestResourceConfig{
			{Name: "consumer.heartbeat.interval.ms", Value: new("7")},
			{Name: "consumer.session.timeout.ms", Value: new("200")},
			{Name: "consumer.assignment.interval.ms", Value: new("0")},
		},
	}}})
	testkit.Eventually(t, "the group's heartbeat interval", func() bool { return w.join("m").HeartbeatIntervalMillis == 7 })
	testkit.Eventually(t, "the session timeout of this group alone", func() bool {
		groups, err := kadm.NewClient(w.client).ListGroups(t.Context())
		return err == nil && groups[w.group].State == "Empty" && groups[w.topic].State == "Stable"
	})
}

func TestConsumerProtocolCanBeDisabled(t *testing.T) {
	b := karsttest.Start(t, karsttest.Setting("group.coordinator.rebalance.protocols", "classic"))
	w := &rawClient{t: t, group: "g", addr: b.Bootstrap()[0]}
	w.client = w.dial()
	if got := name(w.join("m").ErrorCode); got != "UNSUPPORTED_VERSION" {
		t.Fatal(got)
	}
}

func TestConsumerGroupsHideTopicsWithoutDescribePermission(t *testing.T) {
	w := startRawClient(t, karsttest.Topic("wide-open", 1), karsttest.Setting("allow.everyone.if.no.acl.found", "true"),
		karsttest.Setting("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"))
	deny := kadm.NewACLs().Deny("User:ANONYMOUS").Topics(w.topic).ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpAll)
	_, err := kadm.NewClient(w.client).CreateACLs(t.Context(), deny)
	check(t, err)
	testkit.Eventually(t, "a refused subscription", func() bool { return name(w.join("m").ErrorCode) == "TOPIC_AUTHORIZATION_FAILED" })
	if a := w.join("m", regex("w.*")).Assignment; a == nil || len(a.Topics) != 1 || a.Topics[0].TopicID == w.topicID {
		t.Errorf("assignment by regular expression: %+v", a)
	}
	g := sendRequest[*kmsg.ConsumerGroupDescribeResponse](w, w.client, &kmsg.ConsumerGroupDescribeRequest{Groups: []string{w.topic}}).Groups[0]
	if name(g.ErrorCode) != "TOPIC_AUTHORIZATION_FAILED" || len(g.Members) > 0 {
		t.Errorf("group that reads the topic: %+v", g)
	}
}
