package main

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/testkit"
)

// auditedBroker is a secured broker whose audit log a test reads.
type auditedBroker struct {
	securedBroker
	path string
	read int // bytes read so far
}

func startAudited(t *testing.T) *auditedBroker {
	testkit.SlowParallel(t)
	path := filepath.Join(t.TempDir(), "audit.log")
	return &auditedBroker{path: path, securedBroker: startSecured(t, t.TempDir(), "karst.audit.log="+path,
		"karst.store=file://"+t.TempDir(), "karst.backup=true", "karst.backup.interval.ms=0")}
}

// newEvents returns the audit events since the last call. It makes a change of its own to mark
// their end.
func (a *auditedBroker) newEvents() (events []audit.Event) {
	const mark = "end-of-news"
	_, _ = a.adm.CreateTopic(a.Context(), 1, 9, nil, mark)
	var text string
	a.waitUntil("the audit log has the mark", func() bool {
		text = fileText(a.T, a.path)[a.read:]
		return strings.Contains(text, mark) && strings.HasSuffix(text, "\n")
	})
	a.read += len(text)
	for line := range strings.Lines(text) {
		var e audit.Event
		a.check(json.Unmarshal([]byte(line), &e))
		if e.Resource != mark {
			events = append(events, e)
		}
	}
	return events
}

// expectChanges expects one new change for each pattern, and no other. Attempts that failed because
// the coordinator was not ready do not count.
func (a *auditedBroker) expectChanges(patterns ...string) {
	a.Helper()
	got := ""
	for _, e := range a.newEvents() {
		if e.Kind == audit.KindChange && !strings.Contains(e.Error, "COORDINATOR") {
			got += fmt.Sprintln(e.Outcome, e.Request, e.Resource, e.Detail, e.Error)
		}
	}
	if want := "^" + strings.Join(append(patterns, "$"), ".*\n"); !regexp.MustCompile(want).MatchString(got) {
		a.Errorf("the audit log has\n%swant\n%s", got, want)
	}
}

func (a *auditedBroker) user(name string, grants ...string) harness {
	a.expect("user create "+name+" --password-file "+a.file("secret"), 0)
	for _, grant := range grants {
		a.expect("acl create --allow "+name+" "+grant, 0)
	}
	return a.as(name, "secret")
}

func TestAuditLogRecordsEachChangeOnceWithItsOutcome(t *testing.T) {
	a := startAudited(t)
	a.expect("topic create t -p 2", 0)
	a.fill("t", "v", 5, 5)
	a.expectChanges("done CreateTopics t")
	_, _ = a.adm.CreateTopics(t.Context(), 1, 1, nil, "t", "u")
	a.expectChanges("failed CreateTopics t .*TOPIC_ALREADY_EXISTS", "done CreateTopics u")
	offsets := kadm.Offsets{}
	offsets.AddOffset("t", 0, 1, -1)
	offsets.AddOffset("t", 1, 99, -1)
	_, _ = a.adm.DeleteRecords(t.Context(), offsets)
	const either = "(done DeleteRecords t partition 0|failed DeleteRecords t partition 1 .*OFFSET_OUT_OF_RANGE)"
	a.expectChanges(either, either)
	for i := range int64(50) {
		a.commit("g", "t", i%5, 0)
	}
	a.expectChanges("done OffsetCommit g .*t-0 to 0", "done OffsetCommit g .*t-0 to 1", "done OffsetCommit g .*t-0 to 2")
	offsets.AddOffset("t", 7, 1, -1)
	_, _ = a.adm.CommitOffsets(t.Context(), "h", offsets)
	a.expectChanges("partial OffsetCommit h .*UNKNOWN_TOPIC")

	for _, step := range [][]string{
		{"group reset g --to end"},
		{"group reset g --to end --yes", "done OffsetCommit g .*t-1 to 5"},
		{"group reset g --to start --yes", "done OffsetCommit g .*t-0 to 1"},
		{"group reset g --to end --yes", "done OffsetCommit g .*t-1 to 5"},
		{"group delete-offsets g --topic t:1 --yes", "done OffsetDelete g delete t-1"},
		{"share-group reset q --to end --topic t --allow-new-topics --yes", "done AlterShareGroupOffsets q .*t-1 to 5"},
		{"share-group delete-offsets q --topic t --yes", "done DeleteShareGroupOffsets q delete t"},
		{"broker prune 1 --dry-run"},
		{"topic create v --dry-run"},
		{"store check"},
		{"topic alter t -c retention.ms=9d", "done IncrementalAlterConfigs t"},
		{"schema register t-value -f " + a.file(`"int"`), "done KarstSchemas t"},
	} {
		a.expect(step[0], 0)
		a.expectChanges(step[1:]...)
	}
	execute(t, "", a.argv("schema register t-value -f "+a.file(`"string"`))...)
	a.expectChanges("failed KarstSchemas t .*ncompatible")

	defer a.background("consume t -g live --follow")()
	a.waitUntil("the group has a member", func() bool {
		groups, _ := a.adm.ListGroups(t.Context(), "Stable")
		return len(groups) > 0
	})
	a.expect("group reset live --topic t --to 2 --live --allow-new-topics --yes", 0)
	a.expectChanges("done KarstResetGroup live .*t-1 to 2")
}

func TestCommonCommandsCauseNoAuthorizationDenials(t *testing.T) {
	a := startAudited(t)
	owner := a.user("owner", "--op all --topic a-*,dlq.a --group a-*")
	writer := a.user("writer", "--role producer --topic a-*")
	reader := a.user("reader", "--role consumer --topic a-* --group a-*")
	watcher := a.user("watcher", "--op describe --cluster --topic a-* --group a-*")
	a.expect("topic create other", 0)
	a.commit("others", "other", 0)
	walk := func(w harness, lines ...string) {
		for _, line := range lines {
			argv := w.argv(line)
			if strings.HasPrefix(line, "share-group work") {
				argv = append(argv, "--", "true")
			}
			if _, errText, status := execute(t, "v\n", argv...); status != 0 {
				t.Errorf("kctl %s: status %d, %s", line, status, errText)
			}
			for _, e := range a.newEvents() {
				if !e.Allowed {
					t.Errorf("kctl %s: %s is refused %s on %s", line, e.Principal, e.Request, e.Resource)
				}
			}
		}
	}
	looks := []string{
		"topic list", "topic list -o json", "topic describe a-t", "partition list a-t", "group list", "group describe a-g",
		"group members a-g", "group export a-g", "group wait a-g --state Empty", "share-group list",
		"share-group describe a-q", "check lag a-g --warn 100 --crit 200", "txn list", "schema list",
		"kafka-topics --list", "kafka-consumer-groups --describe --group a-g", "kafka-get-offsets --topic a-t",
	}
	walk(owner, "topic create a-t dlq.a -p 2", "produce a-t", "produce a-t -k k")
	walk(writer, "produce a-t", "produce a-t -k k", "topic create a-w", "topic describe a-t")
	walk(reader, "consume a-t -s start --exit", "consume a-t -g a-g -s start -n 1", "group reset a-g --to start --yes",
		"share-group reset a-q --to start --topic a-t --allow-new-topics --yes", "share-group work a-q --topic a-t -n 1")
	walk(reader, looks...)
	walk(watcher, looks...)
	walk(owner, "topic describe a-t", "config get topic a-t", "topic alter a-t -c retention.ms=1h",
		"topic alter a-t -c retention.bytes=1 --dry-run", "topic alter a-t --unset retention.ms",
		"config set group a-q share.auto.offset.reset=earliest", "topic add-partitions a-t --to 3",
		"config set group a-q errors.deadletterqueue.topic.name=dlq.a", "kafka-topics --describe --topic a-t",
		"config unset group a-q errors.deadletterqueue.topic.name --yes",
		"topic trim a-t --before-offset end --yes", "group delete-offsets a-g --topic a-t --dry-run",
		"group delete a-g --yes", "topic delete a-t --dry-run", "topic delete a-t --yes")

	for _, line := range []string{"cluster status", "config get topic a-w", "consume other --exit"} {
		reader.expect(line, 5)
		if !slices.ContainsFunc(a.newEvents(), func(e audit.Event) bool { return !e.Allowed }) {
			t.Errorf("the refusal of kctl %s is not in the audit log", line)
		}
	}
}

func TestRestoreUnderNewNameListsUsersWhoGainReadAccess(t *testing.T) {
	a := startAudited(t)
	a.expect("topic create pay", 0)
	a.user("ann", "--op read --topic *")
	a.expect("acl create --deny ann --op read --topic pay,safe", 0)
	a.backUp()
	a.expect("backup restore --topic pay --as safe --dry-run", 0, "!will be able to read")
	a.expect("backup restore --topic pay --as open --dry-run -o json", 0, `"new_readers": \[\s*"User:ann"`)
	a.expect("backup restore --topic pay --as open", 0,
		"User:ann will be able to read the restored topic open, despite having no access to pay")
}
