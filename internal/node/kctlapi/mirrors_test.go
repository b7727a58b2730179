package kctlapi

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestMirrorStatusRedactsNamesButKeepsStates(t *testing.T) {
	m := kctlmsg.Mirror{
		Settings: map[string]string{"topics.include": "public,salaries", "bootstrap.servers": "old:9092"},
		Topics: []kctlmsg.MirrorTopic{
			{Name: "public"},
			{Name: "salaries", State: kctlmsg.MirrorStateFailed, Partitions: []kctlmsg.MirrorPartition{{Error: "salaries"}}},
		},
		Waiting: []kctlmsg.MirrorNote{{Topic: "salaries", Text: "salaries-0"}, {Group: "salaries", Text: "salaries"}},
	}
	hideMirror(&m, denyListCaller{"salaries": acl.Describe})
	text, err := json.Marshal(m)
	if err != nil || strings.Contains(string(text), "salaries") || m.Topics[0].Name != "public" ||
		m.Topics[1].State != kctlmsg.MirrorStateFailed || len(m.Waiting) != 2 || m.Settings["bootstrap.servers"] != "old:9092" {
		t.Errorf("%s, %v", text, err)
	}
}
