package kctlapi

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestArchiveStatusRedactsNamesButKeepsFailures(t *testing.T) {
	kept := &kctlmsg.RestoreStatus{Topic: "salaries", Errors: []kctlmsg.Note{{Topic: "salaries", Text: "salaries-0"}}}
	kept.Notes = kept.Errors
	a := kctlmsg.ArchiveStatus{
		Topics: []kctlmsg.ArchivedTopic{{Name: "public"}, {
			Name: "salaries", Error: "salaries-0",
			Partitions: []kctlmsg.ArchivedPartition{{Error: "salaries-0"}},
		}},
		Backups: &kctlmsg.BackupStatus{Failed: kept.Errors, Lost: []kctlmsg.ArchiveLoss{{Note: kept.Errors[0]}}},
		Restore: kept,
	}
	hideArchive(&a, denyListCaller{"salaries": acl.Describe})
	text, err := json.Marshal(a)
	if err != nil || strings.Contains(string(text), "salaries") || a.Topics[0].Name != "public" ||
		a.Topics[1].Error == "" || len(a.Backups.Failed) != 1 || len(a.Restore.Errors) != 1 {
		t.Errorf("%s, %v", text, err)
	}
	if kept.Topic != "salaries" || kept.Errors[0].Text != "salaries-0" {
		t.Errorf("the service's own status has become %+v", kept)
	}
}
