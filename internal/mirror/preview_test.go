package mirror

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestEmptyOrUnresolvedFiltersAreRejected(t *testing.T) {
	stored := map[string]string{TopicsInclude: "a", TopicsExclude: "pii-.*", ACLsInclude: ".*"}
	for _, c := range []struct{ name, value, want string }{
		{TopicsInclude, "", "topics.include is empty"},
		{GroupsInclude, " , ", "groups.include is empty"},
		{GroupsInclude, "", "groups.include is empty"},
		{TopicsExclude, "", "topics.exclude is empty"},
		{GroupsExclude, ",", "groups.exclude is empty"},
		{TopicsExclude, "a, ${env:X}", `unresolved variable "${env:X}"`},
		{TopicsExclude, "pii-${STAGE}", "unresolved"},
		{GroupsExclude, "$GROUPS", "unresolved"},
		{GroupsInclude, "a,$Default", `use '\$Default'`},
		{PropertiesExclude, "{{ .Values.keep }}", "unresolved"},
		{GroupsExclude, "", ""}, // it replaces nothing
		{ACLsInclude, "", ""},
		{GroupsInclude, `\$Default,^a{1,2}$,[$]x,a\$\{`, ""},
		{TopicsInclude, MatchNone, ""},
	} {
		err := CheckFilterChanges(stored, map[string]string{c.name: c.value})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s=%s: got %v, want %q", c.name, c.value, err, c.want)
		}
	}
}

func TestStoredEmptyFilterKeepsItsMeaning(t *testing.T) {
	stored := map[string]string{TopicsInclude: ",", TopicsExclude: "${env:X}"}
	if s, err := ParseSettings(stored); err != nil || !s.SelectsTopic("pii") || len(InvalidFilters(stored)) != 2 {
		t.Errorf("%v, %v", InvalidFilters(stored), err)
	}
	if err := CheckFilterChanges(stored, map[string]string{GroupsInclude: "a"}); err != nil {
		t.Errorf("a change of another filter: %v", err)
	}
}

func TestOnlyRiskyBrokerSettingsAreReported(t *testing.T) {
	longer := map[string]SourceSetting{"offsets.retention.minutes": {Value: "43200"}}
	if notes := RiskyBrokerSettings(longer, config.Layers{}); len(notes) > 0 {
		t.Errorf("copied offsets do not expire by default, but the notes are %v", notes)
	}
	local := config.Layers{Static: map[string]string{
		"unclean.leader.election.enable": "true", "offsets.retention.minutes": "10080",
	}}
	for setting, want := range map[string]string{
		"offsets.retention.minutes=43200":      "offsets.retention.minutes=10080 in this cluster (43200 on the source)",
		"offsets.retention.minutes=1440":       "",
		"transaction.max.timeout.ms=3600000":   "cannot start",
		"unclean.leader.election.enable=false": "can lose acknowledged records",
		"log.retention.hours=-1":               "log.retention.ms=604800000 in this cluster (-1 on the source)",
		"log.retention.hours=168":              "",
		"log.retention.minutes=20160":          "(1209600000 on the source)",
		"log.retention.bytes=1000":             "",
		"log.cleanup.policy=compact":           "log.cleanup.policy=delete in this cluster (compact",
		"num.io.threads=64":                    "",
	} {
		name, value, _ := strings.Cut(setting, "=")
		notes := RiskyBrokerSettings(map[string]SourceSetting{name: {Value: value}}, local)
		if len(notes) != min(1, len(want)) || want != "" && !strings.Contains(notes[0].Text, want) {
			t.Errorf("%s: got %v, want %q", setting, notes, want)
		}
	}
}

// The controller may learn of a dead source only seconds after the leaders, or never.
func TestMirrorWithFailingFetchIsNotCaughtUp(t *testing.T) {
	s := kctlmsg.Mirror{State: kctlmsg.MirrorStateMirroring, Topics: []kctlmsg.MirrorTopic{
		{Partitions: []kctlmsg.MirrorPartition{{Error: "connection refused"}}}, {},
	}}
	markStale(&s)
	if s.LagRecords != -1 || s.Last == nil || s.Topics[0].LagRecords != -1 ||
		s.Topics[0].Partitions[0].LagRecords != -1 || s.Topics[1].LagRecords != 0 {
		t.Errorf("%+v", s)
	}
}
