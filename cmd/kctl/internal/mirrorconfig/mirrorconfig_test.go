package mirrorconfig

import (
	"maps"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/text/encoding/unicode"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/internal/mirror"
)

// read returns the settings of a new mirror "old", and the warnings or the error.
func read(text string) (settings map[string]string, messages string) {
	s, _, stderr := clitest.NewSession(text, map[string]string{"PW": "canary"})
	g, err := ReadFile(s, "-", "old")
	if err == nil {
		settings, err = g.SettingsForCreate(s)
	}
	if err != nil {
		return nil, stderr.String() + err.Error()
	}
	return settings, stderr.String()
}

const twoClusters = `clusters = old, new
old.bootstrap.servers = kafka1:9092, kafka2:9092
new.bootstrap.servers = karst1:9092
old->new.enabled = true
`

const sameNames = twoClusters + "replication.policy.class = " + identityPolicy + "\n"

func TestFileEncodingAndLineEndingsDoNotAffectSettings(t *testing.T) {
	clean := sameNames + `old->new.topics = shop\\..*, orders
old->new.topics.exclude = .*[\\-\\.]internal, __.*
sync.topic.acls.enabled = false
`
	want := map[string]string{
		"bootstrap.servers": "kafka1:9092,kafka2:9092", "security.protocol": "PLAINTEXT", "acls.exclude": ".*",
		"topics.include": `shop\..*, orders`, "topics.exclude": `.*[\-\.]internal, __.*`,
	}
	wide, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(clean)
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"clean": clean, "mark": "\ufeff" + clean, "UTF-16": wide, "no last break": strings.TrimSpace(clean),
		"CRLF": strings.ReplaceAll(clean, "\n", "\r\n"), "CR": strings.ReplaceAll(clean, "\n", "\r"),
		"blanks": strings.ReplaceAll(clean, "\n", " \t\n  "), "colons": strings.ReplaceAll(clean, " = ", ": "),
		"continued": strings.ReplaceAll(clean, ", ", ", \\\n    "),
	} {
		if got, messages := read(text); !maps.Equal(got, want) || messages != "" {
			t.Errorf("%s: %s%s", name, messages, cmp.Diff(want, got))
		}
	}
}

func TestFileSettingsAreAppliedOrReported(t *testing.T) {
	const client = "bootstrap.servers=kafka1:9092\n"
	const authSettings = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=u\n"
	for _, tt := range []struct {
		name, text  string
		has         string // a setting, as NAME=VALUE; empty if the file is rejected
		wantMessage string
	}{
		{"variable", client + authSettings + "sasl.password=${env:PW}", "sasl.password=canary", ""},
		{"unset variable", client + authSettings + "sasl.password=${env:NONE}", "", "not set"},
		{"no password", client + authSettings, "", "sasl.password"},
		{"login without SASL", client + "sasl.username=u", "security.protocol=PLAINTEXT", "no effect with"},
		{"other properties", client + "acks=all\ngroup.id=g", "security.protocol=PLAINTEXT", "mirror: acks, group.id"},
		{"librdkafka", "metadata.broker.list=kafka1:9092", "bootstrap.servers=kafka1:9092", ""},
		{"password without =", client + authSettings + "sasl.passwordcanary", "", "line 5"},
		{"swallowed password", client + "topics.include=a\\\nsasl.password=canary", "", "contain a secret"},
		{"misspelt filter", client + "topic.include=a", "", "did you mean topics.include"},
		{"filter of MirrorMaker", client + "topics=a", "", "did you mean topics.include"},
		{"comment", client + "topics.include=a # only a", "", "on its own line"},
		{"quotes", client + `topics.include="a"`, "", "quotes"},
		{"single backslash", client + `topics.include=a\.b`, "topics.include=a.b", `use \\`},
		{"glob", client + "topics.include=*", "", "regular expression"},
		{"empty", "# nothing\n", "", "no mirror settings"},
		{"YAML", "apiVersion: v1", "", "YAML is not supported"},

		{"default excludes", sameNames, "topics.exclude=" + mirror.MirrorMakerExcludes, ""},
		{"flow wins", sameNames + "old->new.groups=a\ngroups=b\nnew->old.groups=c", "groups.include=a", ""},
		{"old names", sameNames + "topics.blacklist=a", "topics.exclude=a", ""},
		{"login for all", sameNames + authSettings + "sasl.password=b\nold.sasl.password=a", "sasl.password=a", ""},
		{"the target's login", sameNames + "new.security.protocol=SSL", "security.protocol=PLAINTEXT", ""},
		{"unused", sameNames + "tasks.max=4", "security.protocol=PLAINTEXT", "no effect on a mirror: tasks.max"},
		{"replicas", sameNames + "replication.factor=1", "security.protocol=PLAINTEXT", "default.replication.factor"},
		{"offsets", sameNames + "sync.group.offsets.enabled=false", "security.protocol=PLAINTEXT", "sync.group.offsets.enabled=false has no effect"},
		{"prefix by default", twoClusters, "security.protocol=PLAINTEXT", "old.TOPIC"},
		{"renaming", twoClusters + "replication.policy.class=x.DefaultReplicationPolicy", "", "renames topics"},
		{"transforms", sameNames + "old->new.transforms=mask", "", "transforms is not supported"},
		{"both ways", sameNames + "new->old.enabled=true", "bootstrap.servers=kafka1:9092,kafka2:9092", "both clusters"},
		{"unclear flow", "clusters=a,b\nenabled=true", "", "a mirror supports only one"},
		{"no replication flow", "clusters=a,b", "", "no replication flow"},
		{"stray password", sameNames + "old.sasl.password=\ncanary", "security.protocol=PLAINTEXT", "not shown"},
		{"connector", "source.cluster.alias=a\nsource.cluster." + client + "topics=t", "topics.include=t", "a.TOPIC"},
	} {
		got, messages := read(tt.text)
		name, value, _ := strings.Cut(tt.has, "=")
		if (got == nil) != (tt.has == "") || got[name] != value || !strings.Contains(messages, tt.wantMessage) ||
			tt.wantMessage == "" && messages != "" || strings.Contains(messages, "canary") {
			t.Errorf("%s: %v, %q; want %s and %q", tt.name, got, messages, tt.has, tt.wantMessage)
		}
	}
}

func TestChangesKeepUnspecifiedStoredSettings(t *testing.T) {
	stored := map[string]string{
		"bootstrap.servers": "kafka1:9092", "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN",
		"sasl.username": "u", "sasl.password": "(hidden)", "topics.include": "a",
	}
	for pair, want := range map[string]map[string]string{
		"topics.include=b":         {"topics.include": "b"},
		"bootstrap.servers=b:9092": nil, // the password is missing
		"sasl.password=env:PW": {
			"bootstrap.servers": "kafka1:9092", "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN",
			"sasl.username": "u", "sasl.password": "new",
		},
		"security.protocol=PLAINTEXT": {
			"bootstrap.servers": "kafka1:9092", "security.protocol": "PLAINTEXT", "sasl.mechanism": "",
			"sasl.username": "", "sasl.password": "",
		},
	} {
		s, _, _ := clitest.NewSession("", map[string]string{"PW": "new"})
		g := New()
		if err := g.SetKeyValue(s, pair); err != nil {
			t.Fatal(err)
		}
		if got, err := g.SettingsForUpdate(s, stored); !maps.Equal(got, want) || (err != nil) != (want == nil) {
			t.Errorf("%s: %v\n%s", pair, err, cmp.Diff(want, got))
		}
	}
}
