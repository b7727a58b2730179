package health

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestRedactHidesUnauthorizedResources(t *testing.T) {
	failure := func(names *kctlmsg.FailureResources) Finding {
		return healthySnapshot().failureFinding(1, kctlmsg.FailingTask{Reason: "secret", Names: names})
	}
	ofGroup := func(topic kctlmsg.TopicProgress) Finding {
		found := []Finding{{ID: "group-trouble", Group: "g", Evidence: "secret"}}
		s := Snapshot{Groups: []kctlmsg.GroupProgress{{Group: "g", Topics: []kctlmsg.TopicProgress{topic}}}}
		s.addNamesOfGroups(found)
		return found[0]
	}
	var held kctlmsg.TopicProgress
	held.Held.Txn = "secret"
	for i, c := range []struct {
		f     Finding
		op    acl.Operation // is denied
		on    acl.ResourceType
		shown bool
	}{
		{Finding{ID: brokerDownID}, acl.Describe, acl.Cluster, false},
		{Finding{ID: "http-open"}, acl.DescribeConfigs, acl.Cluster, false},
		{Finding{ID: "log-damaged", Topic: "secret"}, acl.Describe, acl.Topic, true},
		{Finding{ID: leaderlessID, Topic: "secret"}, acl.Describe, acl.Topic, true},
		{Finding{ID: "single-replica", Topic: "secret"}, acl.Describe, acl.Topic, false},
		{Finding{ID: "low-min-isr", Topic: "t", Setting: true}, acl.DescribeConfigs, acl.Topic, false},
		{Finding{ID: "setting-outdated", Setting: true}, acl.DescribeConfigs, acl.Cluster, true},
		{Finding{ID: "hanging-transaction", Topic: "secret"}, acl.Read, acl.Topic, true},
		{Finding{ID: "group-trouble", Group: "secret"}, acl.Describe, acl.Group, false},
		{Finding{ID: "of-a-later-release", Group: "secret"}, acl.Describe, acl.Group, true},
		{ofGroup(held), acl.Describe, acl.TransactionalID, true},
		{ofGroup(kctlmsg.TopicProgress{Topic: "secret"}), acl.Describe, acl.Topic, true},
		{findingFromNotes(kctlmsg.Mirror{}, []kctlmsg.MirrorNote{{Group: "secret"}}, Info), acl.Describe, acl.Group, true},
		{failure(&kctlmsg.FailureResources{Topics: []string{"secret"}}), acl.Describe, acl.Topic, true},
		{failure(&kctlmsg.FailureResources{Group: "secret"}), acl.Describe, acl.Group, true},
		{failure(&kctlmsg.FailureResources{Settings: true}), acl.DescribeConfigs, acl.Cluster, true},
		{failure(nil), acl.Describe, acl.Group, true},
	} {
		c.f.Subject, c.f.Evidence, c.f.Fix = "secret", "secret", "secret"
		var stored Finding
		if text, err := json.Marshal(c.f); err != nil || json.Unmarshal(text, &stored) != nil {
			t.Fatalf("%s: %v", text, err)
		}
		got, shown := RedactFinding(stored, func(op acl.Operation, on acl.ResourceType, _ string) acl.Decision {
			return acl.Decision{Allowed: op != c.op || on != c.on, Reason: acl.ReasonMatchingACL}
		})
		if shown != c.shown || strings.Contains(fmt.Sprint(got), "secret") {
			t.Errorf("case %d: shown %v: %+v", i, shown, got)
		}
		got, shown = RedactFinding(stored, func(acl.Operation, acl.ResourceType, string) acl.Decision {
			return acl.Decision{Allowed: true, Reason: acl.ReasonMatchingACL}
		})
		if !shown || got.Evidence != "secret" {
			t.Errorf("case %d: an administrator with ACLs gets %+v", i, got)
		}
	}
}
