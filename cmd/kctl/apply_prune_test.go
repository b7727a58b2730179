package main

import (
	"encoding/base64"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/karsttest"
)

const (
	pruneAccess = "apply --prune-access -f "
	asCheck     = " --dry-run --detailed-exitcode"
)

// addUsers creates users whose password is "secret".
func (s securedBroker) addUsers(names ...string) {
	for _, name := range names {
		s.expect("apply -f "+s.file("users: [{name: "+name+", password: '@"+s.file("secret")+"'}]"), 0)
	}
}

func TestAccessMissingFromManifestsIsReportedAndPrunedOnRequest(t *testing.T) {
	s := startSecured(t, t.TempDir(), "allow.everyone.if.no.acl.found=true")
	s.expect(pruneAccess+s.file(s.expect("export", 0)), 0, "nothing to change")
	s.addUsers("app", "retired")
	files := s.file("acls: [{allow: app, op: read, topic: orders}]")
	s.expect("apply -f "+files+" -f "+s.file(`
topics: [{name: customers}]
acls: [{allow: ["*", retired], op: read, topic: customers}, {deny: CN=x, op: read, topic: orders}]
quotas: [{client_id: batch, set: {produce: 5}}]`), 0)
	exported := s.file(s.expect("export", 0))
	s.expect("apply --prune -f "+files+asCheck, 0, "nothing to change", "!User:app",
		`no file mentions "User:\*", "User:CN=x", "User:retired"`, `no file mentions the quota of client-id="batch"`)
	s.expect("apply --prune -f "+s.file("topics: [{name: customers}]"), 0, "nothing to change", "User:retired")
	s.expect(pruneAccess+s.file("{topics: [{name: new}], acls: []}"), exit.Usage, "define no users", "!done")
	s.expect(pruneAccess+s.file("quotas: [{client_id: batch, set: {produce: 5}}]"), exit.Usage, "define no users", "!done")
	s.expect(pruneAccess+files+asCheck, exit.ChangesPending, "user retired +delete .*planned", "!still has 1 ACL")
	s.expect(pruneAccess+exported+asCheck, 0, "nothing to change", "!warning")

	s.expect(pruneAccess+files, 0, "CN=x.*widens access", "customers will have no ACLs left",
		"batch loses its producer_byte_rate limit", "!failed")
	s.assertACLs("TOPIC LITERAL orders ALLOW User:app * READ")
	s.assertQuotas()
	s.assertAuthenticates("retired", "secret", false, false)
	s.assertAuthenticates("app", "secret", true, true)
	s.expect("topic describe customers", 0)
	s.expect(pruneAccess+files+asCheck, 0, "nothing to change", "!warning")
}

func TestMissingUserWithoutPasswordFailsAloneAndPreventsPruning(t *testing.T) {
	s := startSecured(t, t.TempDir())
	s.addUsers("old")
	s.expect("apply -f "+s.file(`
topics: [{name: orders, configs: {retention.ms: 1d}}]
acls: [{allow: old, role: admin}, {allow: app, op: read, topic: other}]
quotas: [{user: app, set: {consume: 5}}]`), 0)
	files := s.file(`
topics: [{name: orders}, {name: invoices}]
users: [{name: renamed}, {name: app, password: '@` + s.file("secret") + `'}]
acls: [{allow: [app, renamed], op: read, topic: orders}]
quotas: [{user: app, set: {produce: 5}}]`)
	both := []string{
		"user renamed does not exist", "user renamed +create .*failed", "nothing is pruned", "!  (delete|unset) ",
	}
	s.expect("apply --prune -f "+files+asCheck, exit.Usage, append(both, "user app +create .*planned", "!done")...)
	s.as("old", "secret").expect(pruneAccess+files+" -f "+s.file("acls: [{deny: old, op: alter, cluster: true}]"),
		exit.Usage, "user renamed does not exist", "lock you out", "!done")
	s.expect(pruneAccess+files, exit.Usage, append(both, "invoices +create .*done", "User:renamed +create .*done",
		"producer_byte_rate .*done")...)
	s.assertAuthenticates("app", "secret", true, true)
	s.assertAuthenticates("old", "secret", true, true)
	s.expect(pruneAccess+files, exit.Usage, append(both, "!done|nothing to change")...)

	s.addUsers("renamed")
	s.expect(pruneAccess+files, 0, "retention.ms .*done", "consumer_byte_rate .*done", "User:app +delete .*done")
}

func TestPruningAccessSparesTheCallerAndTheLastAdmin(t *testing.T) {
	s := startSecured(t, t.TempDir(), "super.users=User:ANONYMOUS;User:root")
	s.addUsers("ci", "admin", "root", "heir")
	s.expect("apply -f "+s.file(`acls:
- {allow: admin, role: admin}
- {allow: ci, op: describe-configs, cluster: true}
- {allow: "*", op: [alter, describe-configs], cluster: true}
- {allow: "*", op: read, topic: customers}`), 0)
	ci, prune := s.as("ci", "secret"), pruneAccess+s.file("users: [{name: heir}]")
	ci.expect(prune, 0, `"User:ci" keeps .*your own principal`, `"User:\*" keeps .*your own access depends`, `"User:root" keeps .*super.users`,
		`"User:admin" keeps .*no other admin`, `\* +delete +Read`, `\* +delete +DescribeConfigs`,
		"!delete +Alter", "!(ci|root|admin) +delete")
	ci.expect(prune+asCheck, 0, "nothing to change")
	ci.expect(prune+" -f "+s.file("acls: [{deny: ci, op: alter, cluster: true}]"), exit.PreconditionFailed, "lock you out", "!done")
	ci.expect(prune+" --dry-run -f "+s.file("acls: [{allow: misspelt, role: admin}]"), 0, "!admin +delete")
	ci.expect(prune+" -f "+s.file("acls: [{allow: heir, role: admin}]"), 0, "user admin +delete .*done")
	s.assertAuthenticates("root", "secret", true, true)
}

func TestPruningAccessSparesTheOwnerOfTheCallersToken(t *testing.T) {
	s := startSecured(t, t.TempDir())
	s.addUsers("ci", "app", "retired")
	s.expect("acl create --allow ci --allow app --role admin", 0)
	auth := kgo.SASL(scram.Auth{User: "ci", Pass: "secret"}.AsSha256Mechanism())
	owner := kadm.NewClient(s.on("SASL_PLAINTEXT").client(auth))
	token, err := owner.CreateDelegationToken(t.Context(), kadm.CreateDelegationToken{})
	s.check(err)
	ci := s.on("SASL_SSL", "sasl.mechanism=SCRAM-SHA-256", "sasl.jaas.config=ScramLoginModule required tokenauth=true "+
		`username="`+token.TokenID+`" password="`+base64.StdEncoding.EncodeToString(token.HMAC)+`";`)
	ci.expect(pruneAccess+s.file("acls: [{allow: app, role: admin}]")+asCheck, exit.ChangesPending,
		"retired +delete", `"User:ci" keeps .*your own principal`, "!ci +delete")
}

func TestPruningAccessSparesTheCallerWithoutAnAuthorizer(t *testing.T) {
	s := startSecured(t, t.TempDir(), "authorizer.class.name=", "karst.allow.empty=authorizer.class.name")
	s.addUsers("ci", "app", "retired")
	s.as("ci", "secret").expect(pruneAccess+s.file("users: [{name: app}]"), 0, "retired +delete .*done", "your own")
	s.assertAuthenticates("ci", "secret", true, true)
}

func TestApplyReportsMissingPermissions(t *testing.T) {
	s := startSecured(t, t.TempDir())
	s.addUsers("ci")
	s.expect("topic create hidden", 0)
	s.expect("acl create --allow ci --op create --cluster", 0)
	s.expect("acl create --allow ci --op all --topic own", 0)
	ci, own := s.as("ci", "secret"), s.file("topics: [{name: own}]")
	ci.expect(pruneAccess+own+" -f "+s.file("users: [{name: ci}]"), exit.Denied, "!done")
	ci.expect("apply --prune -f "+own, 0, "own +create .*done", "cannot check for .* no file mentions")
	ci.expect("apply -f "+s.file("topics: [{name: hidden}]"), exit.Denied, "exists.*Describe", "!again")
}

func TestRemovingAProtectionWarns(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1), karsttest.Setting("karst.store", "file://"+t.TempDir()))
	for _, c := range []struct{ resource, key, value, want string }{
		{"broker default", "karst.backup", "true", "from true to false, so no backups"},
		{"broker default", "min.insync.replicas", "2", "from 2 to 1"},
		{"broker default", "log.cleanup.policy", "compact", "latest value of each key"},
		{"broker default", "karst.backup.retention.ms", "90d", "deleted sooner"},
		{"broker default", "karst.backup.interval.ms", "60000", "more records can be lost"},
		{"broker 1", "listener.name.plaintext.max.connections", "500", "more connections"},
		{"broker 1", "log.flush.interval.messages", "1", "synced to disk later"},
		{"topic t", "karst.backup", "true", "no backups"},
		{"group g", "share.isolation.level", "read_uncommitted", "!unsetting"},
		{"group g", "errors.deadletterqueue.topic.name", "dlq.g", "to no value, so .*dead-letter topic"},
		{"broker default", "karst.backup", "false", "!unsetting"},
		{"broker default", "unclean.leader.election.enable", "true", "!unsetting"},
	} {
		w.expect("config set "+c.resource+" "+c.key+"="+c.value, 0)
		w.expect("apply --prune --dry-run -f "+w.file("configs: [{resource: "+c.resource+"}]"), 0, c.want)
		w.expect("config unset "+c.resource+" "+c.key, 0, c.want)
	}

	w = startSingleBroker(t, karsttest.Setting("log.flush.interval.messages", "1"))
	w.expect("config set broker default log.flush.interval.messages=1", 0)
	w.expect("config unset broker default log.flush.interval.messages", 0, "!unsetting") // the broker's file still has it
}

func TestPruningThatDeletesRecordsNeedsYesInAScript(t *testing.T) {
	w := startSingleBroker(t)
	w.expect("config set broker default log.retention.ms=90d", 0)
	w.expect("topic create forever young -c retention.ms=-1", 0)
	w.expect("topic create table -c cleanup.policy=compact", 0)
	w.expect("topic create month -c retention.ms=30d", 0)
	w.expect("topic create plain -c segment.ms=1d", 0)
	for topic, days := range map[string]int{"forever": 100, "young": 0, "table": 100, "month": 20, "plain": 20} {
		w.fillAged(topic, days, 0)
	}
	const shortDefault = "configs: [{resource: broker default, set: {log.retention.ms: 10d}}]\n"
	for manifest, topic := range map[string]string{
		"topics: [{name: new}, {name: forever}]":               "forever",
		"topics: [{name: table, configs: {retention.ms: 1d}}]": "table",
		"configs: [{resource: broker default}]":                "plain",
		shortDefault + "topics: [{name: month}]":               "month",
	} {
		before, file := w.expect("export", 0), w.file(manifest)
		for _, prune := range []string{"apply --prune -f ", pruneAccess} {
			w.expect(prune+file+asCheck, exit.ChangesPending, topic+" will lose")
			w.expect(prune+file, exit.Usage, topic+" will lose", "--yes", "!done")
		}
		if after := w.expect("export", 0); after != before {
			t.Fatalf("%s has changed the cluster:\n%s", manifest, after)
		}
	}
	w.expect("apply --prune -f "+w.file("topics: [{name: young}]"), 0, "unset +retention.ms .*done")
	// The manifest states this loss, and the pruned setting does not add to it.
	w.expect("apply --prune -f "+w.file("topics: [{name: plain, configs: {retention.ms: 1d}}, {name: month}]"), 0,
		"plain will lose", "month +unset +retention.ms .*done")
	w.expect("apply --prune --yes -f "+w.file("topics: [{name: forever}]"), 0, "forever will lose", "done")
}
