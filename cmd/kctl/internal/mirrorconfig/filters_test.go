package mirrorconfig

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/internal/mirror"
)

func TestFileFiltersNeverSelectMoreThanWritten(t *testing.T) {
	const client = "bootstrap.servers=kafka1:9092\n"
	const connector = `"source.cluster.bootstrap.servers": "kafka1:9092", `
	lists := filepath.Join(t.TempDir(), "lists")
	if err := os.WriteFile(lists, []byte("private=pii-.*\nnone=\nlines=a\\nb\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	inLists := func(key string) string { return "${file:" + filepath.ToSlash(lists) + ":" + key + "}" }
	for _, tt := range []struct {
		text        string
		has         string // a setting, as NAME=VALUE; empty if the file is rejected
		wantMessage string
	}{
		{sameNames + "old->new.topics =", "", "topics.include is empty"},
		{sameNames + "old->new.topics", "", "topics.include is empty"},
		{sameNames + "groups = ,", "", "groups.include is empty"},
		{client + "acls.include=", "", "acls.include is empty"},
		{sameNames + "topics.exclude =", "topics.exclude=" + mirror.MirrorMakerExcludes, "has no effect"},
		{sameNames + "old->new.topics.exclude = a,${env:PW}", "topics.exclude=a,canary", ""},
		{client + "groups.exclude=" + inLists("private"), "groups.exclude=pii-.*", ""},
		{client + "groups.exclude=a," + inLists("none"), "", "an empty string"},
		{client + "groups.exclude=" + inLists("lines"), "", "multiple lines"},
		{sameNames + "topics.exclude = ${env:NONE}", "", "not set"},
		{sameNames + "topics.exclude = ${vault:private}", "", "unresolved"},
		{sameNames + "sync.topic.acls.enabled = ${env:PW}", "", "true or false"},
		{sameNames + "topics = ^(?!pii-).*", "", "look-ahead or look-behind, which is not supported"},
		{`{"name": "m", "config": {` + connector + `"topics": "a\\.b", "tasks.max": 2}}`, `topics.include=a\.b`, "tasks.max"},
		{`{` + connector + `"topics.exclude": "${env:PW}"}`, "topics.exclude=canary", ""},
		{`{` + connector + `"topics": null}`, "", "topics.include is empty"},
		{`{` + connector + `"topics": ["a"]}`, "", "must be a string"},
	} {
		got, messages := read(tt.text)
		name, value, _ := strings.Cut(tt.has, "=")
		if (got == nil) != (tt.has == "") || got[name] != value || !strings.Contains(messages, tt.wantMessage) {
			t.Errorf("%s: got %v, %q; want %s and %q", tt.text, got, messages, tt.has, tt.wantMessage)
		}
	}
}

func TestCommandLineExclusionsAddToFileExclusions(t *testing.T) {
	s, _, _ := clitest.NewSession(sameNames+"topics=a\ntopics.exclude=pii-.*", nil)
	g, err := ReadFile(s, "-", "old")
	for _, pair := range []string{"topics.exclude=other", "topics.exclude=", "topics.include=b"} {
		if err == nil {
			err = g.SetKeyValue(s, pair)
		}
	}
	if err != nil || g.Filters[mirror.TopicsExclude] != "pii-.*,other" || g.Filters[mirror.TopicsInclude] != "b" {
		t.Errorf("%v, %v", g.Filters, err)
	}
}
