package kctlapi

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
)

// denying may do everything, except with the resources that it lists.
type denying map[string]acl.Operation

func (d denying) Denied(op acl.Operation, _ acl.ResourceType, name string) bool {
	return d[name] == op || d[name] == acl.All
}

func (d denying) May(op acl.Operation, t acl.ResourceType, name string) bool {
	return !d.Denied(op, t, name)
}
func (d denying) Sees(t acl.ResourceType, name string) bool { return d.May(acl.Describe, t, name) }

func TestAnswersHideWhatTheCallerMayNotSee(t *testing.T) {
	var answers struct {
		Logs    private.Logs
		Cluster private.Cluster
		Group   private.Group
	}
	l := &answers.Logs
	for _, topic := range []string{"public", "salaries"} {
		l.Logs = append(l.Logs, private.Log{Topic: topic, Kind: private.LogDamaged, Reason: "/data/" + topic + "-0"})
		l.UnknownPolicy = append(l.UnknownPolicy, private.UnknownPolicy{Topic: topic})
		l.Hanging = append(l.Hanging, private.OpenTxn{Topic: topic})
		l.Settings = append(l.Settings, private.Setting{Resource: "topic " + topic})
		answers.Group.Partitions = append(answers.Group.Partitions, private.GroupLag{Topic: topic})
	}
	l.Hanging = append(l.Hanging, private.OpenTxn{Topic: "unread-salaries"})
	l.Settings = append(l.Settings, private.Setting{Resource: "broker 1", Reason: "salaries"})
	l.Security = &private.Security{}
	answers.Cluster.Brokers = []private.Broker{{AwaitedTopics: []string{"public", "salaries"}}}
	answers.Group.Rebalances = []private.Rebalance{{Reason: "subscribed to salaries"}}

	who := denying{"salaries": acl.All, "unread-salaries": acl.Read, acl.ClusterName: acl.DescribeConfigs}
	hideLogs(l, who)
	hideWaitingTopics(&answers.Cluster, who)
	hideTopicsOf(&answers.Group, nil, who)
	text, err := json.Marshal(answers)
	if err != nil || strings.Contains(string(text), "salaries") || strings.Count(string(text), "public") != 7 {
		t.Errorf("%s, %v", text, err)
	}
	if l.Security != nil {
		t.Error("the security settings show without DescribeConfigs")
	}
	if len(l.Logs) != 2 || l.Logs[1].Kind != private.LogDamaged || len(l.Hanging) != 3 {
		t.Errorf("a problem is lost: %+v", l)
	}
}
