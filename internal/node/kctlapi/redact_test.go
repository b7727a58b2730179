package kctlapi

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// denyListCaller is allowed everything except the listed operation on each listed resource.
type denyListCaller map[string]acl.Operation

func (d denyListCaller) IsExplicitlyDenied(op acl.Operation, _ acl.ResourceType, name string) bool {
	return d[name] == op || d[name] == acl.All
}

func (d denyListCaller) HasPermission(op acl.Operation, t acl.ResourceType, name string) bool {
	return !d.IsExplicitlyDenied(op, t, name)
}

func (d denyListCaller) MayDescribe(t acl.ResourceType, name string) bool {
	return d.HasPermission(acl.Describe, t, name)
}

func TestResponsesAreRedactedByACLs(t *testing.T) {
	var responses struct {
		Logs    kctlmsg.DescribeLogsResponse
		Cluster kctlmsg.Cluster
		Group   kctlmsg.Group
	}
	l := &responses.Logs
	for _, topic := range []string{"public", "salaries"} {
		l.Logs = append(l.Logs, kctlmsg.LogProblem{Topic: topic, Kind: kctlmsg.LogCorrupt, Reason: "/data/" + topic + "-0"})
		l.UnknownPolicy = append(l.UnknownPolicy, kctlmsg.UnknownCleanupPolicy{Topic: topic})
		l.Hanging = append(l.Hanging, kctlmsg.OpenTxn{Topic: topic})
		l.Settings = append(l.Settings, kctlmsg.IncompatibleStoredSetting{Resource: "topic " + topic})
		responses.Group.Partitions = append(responses.Group.Partitions, kctlmsg.GroupLag{Topic: topic})
	}
	l.Hanging = append(l.Hanging, kctlmsg.OpenTxn{Topic: "unread-salaries"})
	l.Settings = append(l.Settings, kctlmsg.IncompatibleStoredSetting{Resource: "broker 1", Reason: "salaries"})
	l.Security = &kctlmsg.SecuritySummary{}
	responses.Cluster.Brokers = []kctlmsg.Broker{{LeaderlessTopics: []string{"public", "salaries"}}}
	responses.Group.Rebalances = []kctlmsg.GroupRebalance{{Reason: "subscribed to salaries"}}

	who := denyListCaller{"salaries": acl.All, "unread-salaries": acl.Read, acl.ClusterResourceName: acl.DescribeConfigs}
	hideLogs(l, who)
	hideWaitingTopics(&responses.Cluster, who)
	hideTopicsOf(&responses.Group, nil, who)
	text, err := json.Marshal(responses)
	if err != nil || strings.Contains(string(text), "salaries") || strings.Count(string(text), "public") != 7 {
		t.Errorf("%s, %v", text, err)
	}
	if l.Security != nil {
		t.Error("the security settings show without DescribeConfigs")
	}
	if len(l.Logs) != 2 || l.Logs[1].Kind != kctlmsg.LogCorrupt || len(l.Hanging) != 3 {
		t.Errorf("a problem is lost: %+v", l)
	}
}
