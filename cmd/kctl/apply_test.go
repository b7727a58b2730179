package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/karsttest"
)

// kctl takes a row's status from the broker's answer; a missing answer is a failure.
func TestApplyReportsTheBrokersAnswers(t *testing.T) {
	w := witnessOfOne(t, karsttest.Topic("old", 1), karsttest.Topic("fine", 1))
	file := w.file("topics: [{name: good}, {name: bad, configs: {retention.ms: 7 ages}}]\n---\ntopics: [{name: old, partitions: 2, " +
		"configs: {segment.ms: soon}}, {name: fine, configs: {segment.ms: 2 days}}]")
	for _, c := range []struct{ flag, status, topics string }{
		{"--dry-run", "planned", "[fine old]"}, {"", "done", "[fine good old]"},
	} {
		w.says("apply -f "+file+" "+c.flag, exit.Usage, "good +create .*"+c.status, "bad +create .*failed", "bad +set .*failed",
			"old +add-partitions .*"+c.status, "old +set .*failed", "fine +set .*"+c.status)
		topics, err := kadm.NewClient(w.client()).ListTopics(t.Context())
		if got := fmt.Sprint(topics.Names()); err != nil || got != c.topics {
			t.Errorf("after apply %s: %s, %v", c.flag, got, err)
		}
	}
}

func TestApplyReadsAllOfItsInput(t *testing.T) {
	w := witnessOfOne(t)
	file := w.file("topics: [{name: t, configs: {retention.ms: &day 1d, segment.ms: *day}}]\n---\nConfigs: [{resource: topic t, set: " +
		"{segment.bytes: 8MiB}}]\n---\n")
	w.says("apply --prune -f "+file, 0)
	w.says("apply --prune -f "+file, 0, "nothing to change")
	w.says("config get topic t --changed", 0, "retention.ms +86400000", "segment.ms +86400000", "segment.bytes +8388608")
	w.says("apply -f "+file+" more.yaml", exit.Usage, "too many arguments")
	w.says("apply -f more.yaml -f "+file, exit.Usage, "more.yaml: no such file")
	w.says("apply -f "+w.file("topics:\n- name: u\n  replicas: 3"), exit.Usage,
		"line 3: unknown field replicas; valid fields are name, partitions, replication_factor, configs")
	w.says("kafka-configs --alter --topic t --topic u --add-config retention.ms=5", 1, "one entity")
	w.says("kafka-topics --create --topic u --topic v", 1, "multiple arguments; nothing was changed")
}

func TestDefaultMinISRCausesNoDrift(t *testing.T) {
	w := newWitness(t, karsttest.StartCluster(t, 3).Bootstrap()[0])
	prune := "apply --prune -f " + w.file("topics: [{name: t}, {name: explicit, replication_factor: 3}]")
	w.says(prune, 0, "!warning")
	w.says(prune+" --dry-run --detailed-exitcode", 0, "nothing to change")
	w.says("config get topic t --changed", 0, "!min.insync")
	w.says("topic alter t -c min.insync.replicas=3", 0)
	w.says(prune, 0, "unset +min.insync.replicas", "warning: .*from 3 to 2")
	w.says("topic alter t -c min.insync.replicas=2", 0)
	w.says(prune, 0, "unset +min.insync.replicas", "!warning")
	w.says("topic create pair -r 2 -c min.insync.replicas=2", 0)
	w.says("config unset topic pair min.insync.replicas", 0, "warning: .*from 2 to 1")
}

// Terraform waits until a topic's own settings are those that it has sent.
func TestAlterConfigsRestoresTheDefaultMinISR(t *testing.T) {
	w := newWitness(t, karsttest.StartCluster(t, 3).Bootstrap()[0])
	w.says("topic create plain", 0)
	w.says("topic create lowered -r 3 -c min.insync.replicas=1", 0)
	w.commit("g", "plain", 0)
	for _, topic := range []string{"plain", "lowered", "__consumer_offsets"} {
		_, err := w.adm.AlterTopicConfigsState(t.Context(), []kadm.AlterConfig{{Name: "retention.ms", Value: new("77777")}}, topic)
		w.check(err)
		get := "config get topic " + topic
		w.until("the change shows", func() bool { return strings.Contains(w.says(get, 0), "77777") })
		w.says(get, 0, "min.insync.replicas +2 +default")
	}
}

func TestApplyChangesADefaultAndItsExceptionsTogether(t *testing.T) {
	w := witnessOfOne(t, karsttest.Topic("t", 1))
	w.says("apply -f "+w.file("topics: [{name: t, configs: {retention.ms: 7d, compression.type: zsdt}}]\n"+
		"configs: [{resource: broker default, set: {log.retention.ms: 1d}}]"), exit.Usage,
		"only some of the changes", "zsdt", "!done")
	w.says("config get broker default --changed", 0, "!log.retention.ms")
	w.says("topic alter t -c retention.ms=30d -c cleanup.policy=compact", 0)
	w.says("apply --prune -f "+w.file("topics: [{name: t}]\n"+
		"configs: [{resource: broker default, set: {log.retention.ms: 30d, min.insync.replicas: 0}}]"), exit.Usage, "!done")
	w.says("apply --prune --dry-run -f "+w.file("topics: [{name: t}]"), 0, "unset +retention.ms", "latest value of each key")
}

func TestApplyAndExportAccess(t *testing.T) {
	s := startSecured(t, t.TempDir())
	password := s.file("first-secret\n")
	prune := "apply --prune -f " + s.file("users: [{name: app, password: '@"+password+"'}]") + " -f " + s.file(`
topics: [{name: orders}, {name: hidden}]
acls: [{allow: app, role: consumer, topic: orders, group: billing}]
quotas: [{user: app, set: {consume: 1MiB/s}}]`)
	s.says(prune+" --dry-run --detailed-exitcode", exit.Changes, "user app +create .*planned")
	s.says(prune, 0, "acl User:app +create +Read Group.*done", "1048576 +done", "!-secret")
	s.says(prune, 0, "nothing to change")
	s.check(os.WriteFile(password, []byte("second-secret"), 0o600))
	s.says(prune, 0, "user app +set +password.*done", "!unknown")
	s.logsIn("app", "second-secret", true, true)

	s.says("acl create --deny app --deny other --op read --topic hidden", 0)
	s.says("quota set --user app --client-id batch produce=5", 0)
	s.says("quota set --user other produce=5", 0)
	s.says("apply --prune -f "+s.file("users: [{name: app}]"), 0, "nothing to change", `acls: \[\]`, `quotas: \[\]`)
	s.says("apply -f "+s.file("users: [{name: new}]"), exit.Usage, "a password is required", "!done")
	s.says(prune, 0, "delete .*Deny +wider access +done", "warning: .*Deny", "batch +unset", "!acl User:other|quota user=other")

	s.says("config set group billing consumer.session.timeout.ms=50000", 0)
	s.says("config set broker 1 listener.name.ssl.ssl.key.password=third-secret", 0)
	exported := s.says("export", 0, "User:other", "group billing", "keep:", "!-secret", "!warning")
	s.says("apply --prune -f "+s.file(exported), 0, "nothing to change", "!warning")
	app := s.as("app", "second-secret")
	app.says("export", 0, "# Not exported: .topic orders", "not exported: ACLs", "not exported: any topics", "!hidden")

	s.says("acl create --allow app --op describe --cluster", 0)
	app.says("apply --dry-run -f "+s.file("users: [{name: app, password: '@"+password+"'}]"), 0, "password +unknown")
}

func TestApplyWarnsBeforeItLocksTheCallerOut(t *testing.T) {
	s := startSecured(t, t.TempDir(), "allow.everyone.if.no.acl.found=true")
	users := "apply --prune -f " + s.file("users: [{name: boss, password: '@"+s.file("secret")+"'}]") + " -f "
	boss := s.as("boss", "secret")
	s.says(users+s.file("acls: [{allow: boss, role: admin}]"), 0, "!locks you out")
	boss.says(users+s.file("acls: [{allow: boss, op: alter, cluster: true}]"), 0, "!locks you out", "Topic.*to everyone")
	heir := s.file("acls: [{allow: heir, role: admin}]\nusers: [{name: heir, password: '@" + s.file("new") + "'}]")
	boss.says(users+heir+" --dry-run", 0, "locks you out: User:boss")
	boss.says(users+heir, 0, "locks you out", "!failed")
	s.as("heir", "new").says(users+heir, 0, "nothing to change")
}
