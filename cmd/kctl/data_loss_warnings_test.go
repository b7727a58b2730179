package main

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/karsttest"
)

// expectAtTerminal runs a command at a simulated terminal, where the user types answer.
func (w harness) expectAtTerminal(line, answer string, status int, pattern string) {
	w.Helper()
	s, _, errOut := clitest.NewSession(answer+"\n", nil)
	s.InTTY = true
	got := s.ReportError(run(w.Context(), s, w.argv(line)))
	if got != status || !regexp.MustCompile(pattern).MatchString(errOut.String()) {
		w.Errorf("kctl %s: status %d, want %d and %s in\n%s", line, got, status, pattern, errOut)
	}
}

// fillAged writes one record of each age in days.
func (w harness) fillAged(topic string, days ...int) {
	for _, d := range days {
		r := &kgo.Record{Topic: topic, Key: []byte("k"), Value: make([]byte, 1000), Timestamp: time.Now().AddDate(0, 0, -d)}
		w.check(w.cl.ProduceSync(w.Context(), r).FirstErr())
	}
}

func TestSettingThatDeletesRecordsRequiresConfirmation(t *testing.T) {
	w := startSingleBroker(t, karsttest.Setting("log.retention.hours", "240"), karsttest.Topic("empty", 1))
	for _, topic := range []string{"plain", "kept -c retention.ms=-1", "table -c cleanup.policy=compact"} {
		w.expect("topic create "+topic, 0)
	}
	w.fillAged("plain", 5, 5, 3, 0)
	w.fillAged("kept", 20, 8, 0)
	w.fillAged("table", 20, 0)
	w.commit("slow", "plain", 1)
	w.commit("quick", "plain", 4)
	const three = `plain will lose .* older than 2 days: up to 3 records, about 3.\d+ ?KiB; ` +
		`not yet consumed by group slow \(2 records\)\n`
	pruned := w.file("topics: [{name: fresh}, {name: kept}]")
	for line, want := range map[string]string{
		"topic alter plain -c retention.ms=2d":                 three,
		"config set broker default log.retention.ms=2d":        "^[^\n]*:\n +" + three + "This",
		"config set broker 1 log.retention.ms=2d":              three,
		"topic alter plain -c retention.bytes=2500":            "per partition: up to 2 records",
		"config set broker default log.retention.bytes=0":      "(?s)plain .* 4 records.*kept .* 3 records",
		"topic alter plain -c cleanup.policy=compact":          "not the latest for their key: up to 4 records",
		"config set broker default log.cleanup.policy=compact": "kept .* not the latest for their key",
		"config unset topic kept retention.ms":                 "10 days: up to 1 record,",
		"topic alter table --unset cleanup.policy":             "10 days: up to 1 record,",
		"topic alter table -c cleanup.policy=compact,delete":   "10 days: up to 1 record,",
		"apply --prune -f " + pruned:                           "kept will lose",
	} {
		before := w.expect("config list", 0) + w.expect("topic list -o name", 0)
		w.expect(line+" --dry-run", 0, "warning: .* will lose", "planned", "!(unknown|cannot determine|not authorized)")
		w.expectAtTerminal(line, "no", exit.Failed, want)
		if after := w.expect("config list", 0) + w.expect("topic list -o name", 0); after != before {
			t.Fatalf("kctl %s has changed something:\n%s", line, after)
		}
	}
	for _, harmless := range []string{
		"plain -c retention.ms=6d", "plain -c retention.ms=30d", "plain -c retention.bytes=1MiB", "empty -c retention.ms=1",
		"kept -c cleanup.policy= -c retention.ms=1",
	} {
		w.expectAtTerminal("topic alter "+harmless, "", 0, "^$")
	}
	w.expectAtTerminal("topic alter table -c retention.ms=1", "", 0, "^warning: .* has no effect .*\n$")
	w.expectAtTerminal("topic alter plain -c retention.ms=4d", "plain", 0, "in the cluster at "+w.addr)
	w.expect("topic alter plain -c retention.ms=2d", 0, "warning: "+three, "done")
	w.expect("kafka-configs --alter --topic plain --add-config retention.ms=30", 0, "warning: plain will lose")
}

func TestEveryRecordDeletionListsAffectedGroups(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.fill("t", "v", 10)
	w.commit("slow", "t", 2)
	w.commit("quick", "t", 10)
	w.setShareStartOffset("jobs", "t", 3)
	w.client(kgo.ConsumerGroup("new"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit()).PollFetches(t.Context())
	w.expect("topic delete t --dry-run", 0,
		`10 records.*consumed by group jobs \(7 records\), group new \(10 records\), group slow \(8 records\)`,
		"!group quick")
	w.expect("topic trim t --before-offset 3 --yes", 0,
		`3 records.*consumed by group new \(3 records\), group slow \(1 record\)`)
	file := w.file(`{"partitions":[{"topic":"t","partition":0,"offset":-1}]}`)
	w.expect("kafka-delete-records --offset-json-file "+file, 0, `7 records.*consumed by group jobs \(7 records\)`)
	w.expectAtTerminal("topic delete t", "no", exit.Failed, "no records are currently affected")
	w.fill("t", "v", 1)
	w.expect("kafka-topics --delete --topic t", 0, `1 record.*quick \(1 record\)`)
}

// setShareStartOffset sets a share group's start offset in partition 0.
func (w harness) setShareStartOffset(group, topic string, at int64) {
	offsets := kadm.Offsets{}
	offsets.AddOffset(topic, 0, at, -1)
	w.waitUntil("the share group has an offset", func() bool {
		altered, err := w.adm.AlterShareGroupOffsets(w.Context(), group, offsets)
		return err == nil && altered.Error() == nil
	})
}

func TestDataLossHiddenByACLsIsReportedAsUnknown(t *testing.T) {
	root := startSecured(t, t.TempDir())
	root.expect("topic create t", 0)
	root.fillAged("t", 3, 0)
	root.commit("secret", "t", 0)
	root.expect("user create u --password-file "+root.file("pw"), 0)
	root.expect("acl create --allow u --op alterconfigs --topic t --cluster", 0)
	u := root.on("SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-256", "sasl.username=u", "sasl.password=pw")
	u.expectAtTerminal("topic alter t -c retention.ms=1d", "", exit.Failed, "the number of records is unknown")
	u.expect("config set broker default log.retention.ms=1d --dry-run", 0, "topics that you are not authorized to describe", "!t will lose")
	u.expect("config set broker default log.retention.ms=8d", 0, "!(unknown|cannot determine|not authorized)")
	u.expect("topic alter t -c retention.ms=5d", 0, "unknown|cannot determine", "done")
	root.expect("acl create --allow u --op describe --topic t", 0)
	u.expect("topic alter t -c retention.ms=1d", 0, "1 record, about .*; cannot determine whether all groups", "!secret")
	for _, line := range []string{"topic trim t --before-offset end", "topic delete t"} {
		u.expect(line+" --dry-run", 0, "2 records.*cannot determine whether all groups", "!secret")
	}
	u.expect("topic alter t -c retention.bytes=1", 0, "about 2 records")
}

func TestDeleteRejectsUnexpectedlyBroadPattern(t *testing.T) {
	w := startSingleBroker(t)
	w.expect("topic create test-a latest-prices tmp-old", 0)
	for _, pattern := range []string{"test-.*", "q*", "test-.*$", "test-.*|x", "(test-.*)", "tmp|", "^", "test-.*?"} {
		w.expect("topic delete --yes --regex "+pattern, exit.Usage, "also selects latest-prices")
	}
	for pattern, want := range map[string]int{
		"tmp": 1, "-old$": 1, ".*": 3, "^test-": 1, "tmp-.*": 1, "test-": 2, "^(test-.*)$": 1, ".*(test-.*).*": 2,
	} {
		if got := strings.Fields(w.expect("topic delete --dry-run -o name --regex="+pattern, 0)); len(got) != want {
			t.Errorf("%s selects %v", pattern, got)
		}
	}
}

func TestDeleteByPatternSparesSchemaRegistryTopics(t *testing.T) {
	w := startSingleBroker(t, karsttest.Setting("karst.registry.topic", "own-schemas"),
		karsttest.Topic("_schemas", 1), karsttest.Topic("t", 1))
	w.expect("schema register t-value -f "+w.file(orderSchema("")), 0)
	w.expect("topic delete --yes --regex .*", 0, "!schemas")
	w.expect("topic delete --yes --regex schemas", exit.NotFound, "no topic matches")
	if left := w.expect("topic list -o name", 0); left != "_schemas\nown-schemas\n" {
		t.Errorf("these topics are left:\n%s", left)
	}
	w.expect("topic delete --yes _schemas", 0) // another registry's topic can be deleted by name
}

func TestProfileCurrentNamesTheClusterThatCommandsReach(t *testing.T) {
	local, prod := startSingleBroker(t, karsttest.Topic("l", 1)), startSingleBroker(t, karsttest.Topic("p", 1))
	profiles := local.file("")
	for variable, value := range map[string]string{
		"KCTL_BOOTSTRAP_SERVER": prod.addr, "KCTL_BOOTSTRAP_SERVERS": prod.addr,
		"KCTL_COMMAND_CONFIG": prod.file("bootstrap.servers=" + prod.addr),
	} {
		env := map[string]string{"KCTL_CONFIG": profiles}
		want := func(line, stdout string, warns bool) {
			s, out, errOut := clitest.NewSession("", env)
			status := s.ReportError(run(t.Context(), s, strings.Fields(line+" -o name")))
			warned := strings.Contains(errOut.String(), "overrides profile local, so commands are sent to "+prod.addr)
			if status != 0 || strings.TrimSpace(out.String()) != stdout || warned != warns {
				t.Errorf("%v kctl %s: status %d, %s%s", env, line, status, out, errOut)
			}
		}
		want("profile add local -b "+local.addr, "local", false)
		want("profile current", "local", false)
		env[variable] = value
		want("profile use local", "local", true)
		want("profile current", "", true)
		want("topic list", "p", true)
		want("topic list --profile local", "l", false)
		want("topic list -b "+prod.addr, "p", false)
	}
}
