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

// kctl takes a row's status from the broker's response; a missing response is a failure.
func TestApplyTakesStatusFromBrokerResponses(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("old", 1), karsttest.Topic("fine", 1))
	file := w.file("topics: [{name: good}, {name: bad, configs: {retention.ms: 7 ages}}]\n---\ntopics: [{name: old, partitions: 2, " +
		"configs: {segment.ms: soon}}, {name: fine, configs: {segment.ms: 2 days}}]")
	for _, c := range []struct{ flag, status, topics string }{
		{"--dry-run", "planned", "[fine old]"}, {"", "done", "[fine good old]"},
	} {
		w.expect("apply -f "+file+" "+c.flag, exit.Usage, "good +create .*"+c.status, "bad +create .*failed", "bad +set .*failed",
			"old +add-partitions .*"+c.status, "old +set .*failed", "fine +set .*"+c.status)
		topics, err := kadm.NewClient(w.client()).ListTopics(t.Context())
		if got := fmt.Sprint(topics.Names()); err != nil || got != c.topics {
			t.Errorf("after apply %s: %s, %v", c.flag, got, err)
		}
	}
}

func TestApplyReadsAllOfItsInput(t *testing.T) {
	w := startSingleBroker(t)
	file := w.file("topics: [{name: t, configs: {retention.ms: &day 1d, segment.ms: *day}}]\n---\nConfigs: [{resource: topic t, set: " +
		"{segment.bytes: 8MiB}}]\n---\n")
	w.expect("apply --prune -f "+file, 0)
	w.expect("apply --prune -f "+file, 0, "nothing to change")
	w.expect("config get topic t --changed", 0, "retention.ms +86400000", "segment.ms +86400000", "segment.bytes +8388608")
	w.expect("apply -f "+file+" more.yaml", exit.Usage, "too many arguments")
	w.expect("apply -f more.yaml -f "+file, exit.Usage, "more.yaml: no such file")
	w.expect("apply -f "+w.file("topics:\n- name: u\n  replicas: 3"), exit.Usage,
		"line 3: unknown field replicas; valid fields are name, partitions, replication_factor, configs")
	w.expect("kafka-configs --alter --topic t --topic u --add-config retention.ms=5", 1, "one entity")
	w.expect("kafka-topics --create --topic u --topic v", 1, "multiple arguments; nothing was changed")
}

func TestDefaultMinISRCausesNoDrift(t *testing.T) {
	t.Parallel()
	w := newHarness(t, karsttest.StartCluster(t, 3).Bootstrap()[0])
	prune := "apply --prune -f " + w.file("topics: [{name: t}, {name: explicit, replication_factor: 3}]")
	w.expect(prune, 0, "!warning")
	w.expect(prune+" --dry-run --detailed-exitcode", 0, "nothing to change")
	w.expect("config get topic t --changed", 0, "!min.insync")
	w.expect("topic alter t -c min.insync.replicas=3", 0)
	w.expect(prune, 0, "unset +min.insync.replicas", "warning: .*from 3 to 2")
	w.expect("topic alter t -c min.insync.replicas=2", 0)
	w.expect(prune, 0, "unset +min.insync.replicas", "!warning")
	w.expect("topic create pair -r 2 -c min.insync.replicas=2", 0)
	w.expect("config unset topic pair min.insync.replicas", 0, "warning: .*from 2 to 1")
}

// Terraform waits until a topic's own settings are those that it has sent.
func TestAlterConfigsRestoresTheDefaultMinISR(t *testing.T) {
	t.Parallel()
	w := newHarness(t, karsttest.StartCluster(t, 3).Bootstrap()[0])
	w.expect("topic create plain", 0)
	w.expect("topic create lowered -r 3 -c min.insync.replicas=1", 0)
	w.commit("g", "plain", 0)
	for _, topic := range []string{"plain", "lowered", "__consumer_offsets"} {
		_, err := w.adm.AlterTopicConfigsState(t.Context(), []kadm.AlterConfig{{Name: "retention.ms", Value: new("77777")}}, topic)
		w.check(err)
		get := "config get topic " + topic
		w.waitUntil("the change shows", func() bool { return strings.Contains(w.expect(get, 0), "77777") })
		w.expect(get, 0, "min.insync.replicas +2 +default")
	}
}

func TestApplyChangesADefaultAndItsOverridesTogether(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.expect("apply -f "+w.file("topics: [{name: t, configs: {retention.ms: 7d, compression.type: zsdt}}]\n"+
		"configs: [{resource: broker default, set: {log.retention.ms: 1d}}]"), exit.Usage,
		"only some of the changes", "zsdt", "!done")
	w.expect("config get broker default --changed", 0, "!log.retention.ms")
	w.expect("topic alter t -c retention.ms=30d -c cleanup.policy=compact", 0)
	w.expect("apply --prune -f "+w.file("topics: [{name: t}]\n"+
		"configs: [{resource: broker default, set: {log.retention.ms: 30d, min.insync.replicas: 0}}]"), exit.Usage, "!done")
	w.expect("apply --prune --dry-run -f "+w.file("topics: [{name: t}]"), 0, "unset +retention.ms", "latest value of each key")
}

func TestApplyAndExportAccess(t *testing.T) {
	s := startSecured(t, t.TempDir())
	password := s.file("first-secret\n")
	prune := "apply --prune -f " + s.file("users: [{name: app, password: '@"+password+"'}]") + " -f " + s.file(`
topics: [{name: orders}, {name: hidden}]
acls: [{allow: app, role: consumer, topic: orders, group: billing}]
quotas: [{user: app, set: {consume: 1MiB/s}}]`)
	s.expect(prune+" --dry-run --detailed-exitcode", exit.ChangesPending, "user app +create .*planned")
	s.expect(prune, 0, "acl User:app +create +Read Group.*done", "1048576 +done", "!-secret")
	s.expect(prune, 0, "nothing to change")
	s.check(os.WriteFile(password, []byte("second-secret"), 0o600))
	s.expect(prune, 0, "user app +set +password.*done", "!unknown")
	s.assertAuthenticates("app", "second-secret", true, true)

	s.expect("acl create --deny app --deny other --op read --topic hidden", 0)
	s.expect("quota set --user app --client-id batch produce=5", 0)
	s.expect("quota set --user other produce=5", 0)
	s.expect("apply --prune -f "+s.file("users: [{name: app}]"), 0, "nothing to change", `acls: \[\]`, `quotas: \[\]`)
	s.expect("apply -f "+s.file("users: [{name: new}]"), exit.Usage, "a password is required", "!done")
	s.expect(prune, 0, "delete .*Deny +wider access +done", "warning: .*Deny", "batch +unset", "!acl User:other|quota user=other")

	s.expect("config set group billing consumer.session.timeout.ms=50000", 0)
	s.expect("config set broker 1 listener.name.ssl.ssl.key.password=third-secret", 0)
	exported := s.expect("export", 0, "User:other", "group billing", "keep:", "!-secret", "!warning")
	s.expect("apply --prune -f "+s.file(exported), 0, "nothing to change", "!warning")
	app := s.as("app", "second-secret")
	app.expect("export", 0, "# Not exported: .topic orders", "not exported: ACLs", "not exported: any topics", "!hidden")

	s.expect("acl create --allow app --op describe --cluster", 0)
	app.expect("apply --dry-run -f "+s.file("users: [{name: app, password: '@"+password+"'}]"), 0, "password +unknown")
}

func TestApplyWarnsBeforeItLocksTheCallerOut(t *testing.T) {
	s := startSecured(t, t.TempDir(), "allow.everyone.if.no.acl.found=true")
	users := "apply --prune -f " + s.file("users: [{name: boss, password: '@"+s.file("secret")+"'}]") + " -f "
	boss := s.as("boss", "secret")
	s.expect(users+s.file("acls: [{allow: boss, role: admin}]"), 0, "!locks you out")
	boss.expect(users+s.file("acls: [{allow: boss, op: alter, cluster: true}]"), 0, "!locks you out", "Topic.*to everyone")
	heir := s.file("acls: [{allow: heir, role: admin}]\nusers: [{name: heir, password: '@" + s.file("new") + "'}]")
	boss.expect(users+heir+" --dry-run", 0, "locks you out: User:boss")
	boss.expect(users+heir, 0, "locks you out", "!failed")
	s.as("heir", "new").expect(users+heir, 0, "nothing to change")
}
