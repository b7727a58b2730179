package main

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/checkcmd"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/karsttest"
)

func TestRestoredOffsetsStayWithTheirGroups(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.fill("t", "v", 200)
	w.commit("a", "t", 111)
	w.commit("c", "t", 55)
	w.commit("x, y", "t", 7)
	const reset = "kafka-consumer-groups --reset-offsets "
	backup := w.file(w.expect(reset+"--all-groups --all-topics --to-current --export --dry-run", 0))
	w.commit("newer", "t", 3)
	for line, want := range map[string][3]string{
		reset + "--execute --group a --group c --from-file ": {"111", "55", "0"},
		reset + "--execute --all-groups --from-file ":        {"111", "55", "7"},
		reset + "--execute --group a --from-file ":           {"111", "0", "0"},
		"group reset a --yes --to file:":                     {"111", "0", "0"},
		"group import a --yes --file ":                       {"111", "0", "0"},
		"group import --yes --file ":                         {"111", "55", "7"},
	} {
		groups := []string{"a", "c", "x, y"}
		for _, g := range groups {
			w.commit(g, "t", 0)
		}
		w.expect(line+backup, 0)
		for i, g := range groups {
			w.assertOffsets(g, want[i])
		}
	}
	w.expect("group import newer --yes --file "+backup, exit.Usage, "lines 1 and 2 specify conflicting offsets for group newer")
	w.expect("group import newer --yes --file "+w.file("t,0,1\nt,0,2\n"), exit.Usage, "conflicting offsets")
	w.expect(reset+"--execute --all-groups --from-file "+w.file("t,0,1\n"), 1, "exactly one --group")
	w.expect(reset+"--execute --dry-run --group newer --all-topics --to-latest", 1)
	w.assertOffsets("newer", "3")
	w.expect("group reset copy --to group:newer --allow-new-topics --yes", 0)
	w.assertOffsets("copy", "3")
	for _, format := range []string{"json", "jsonl", "csv", "csv --no-headers"} {
		w.commit("copy", "t", 0)
		w.expect("group import copy --yes --file "+w.file(w.expect("group export newer -o "+format, 0)), 0)
		w.assertOffsets("copy", "3")
	}
}

func TestOffsetChangesReportTheirOutcome(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 2))
	w.fill("t", "v", 10, 10)
	w.commit("a", "t", 1, 1)
	w.commit("busy", "t", 1, 1)
	for _, mode := range []string{"--yes", "--dry-run"} {
		w.expect("group import a "+mode+" --file "+w.file("nosuch,0,5\nt,0,5\n"), exit.NotFound, "nosuch .*failed", "skipped", "!done|planned")
	}
	w.expect("group import a --yes --file "+w.file("t,0,1.200\nt,1,9\n"), exit.Usage, `line 1: offset: .*"1.200"`)
	w.client(kgo.ConsumerGroup("busy"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit())
	w.expect("group wait busy --state Stable", 0)
	w.expect("group import --yes --file "+w.file("a,t,0,5\nbusy,t,0,5\n"), exit.PreconditionFailed, "busy has members", "!done")
	w.expect("group delete-offsets busy --topic t --yes", exit.PreconditionFailed, "failed", "!done")
	w.assertOffsets("a", "1 1")
	w.assertOffsets("busy", "1 1")

	w.expect("group import --yes --file "+w.file("a,t,0,99999\na,t,1,5,-1,"+strings.Repeat("m", 5000)), exit.Failed,
		"99999 is beyond the end offset +done", "METADATA_TOO_LARGE.*failed")
	w.assertOffsets("a", "10 1")
	w.expect("kafka-consumer-groups --reset-offsets --all-groups --all-topics --to-latest --execute", 1, "inactive")
	w.assertOffsets("a", "10 10")

	misspelt := w.file("a,t,0,5\naa,t,1,5\n")
	w.expect("group import a --file "+misspelt, 0, `skipped 1 row for group "aa", starting at line 2`)
	w.expect("group import --file "+misspelt, 0, `"aa" \(line 2\) .* misspelled`, `!"a" \(line`)

	w.expect("group reset busy --to 3 --live", 0, "planned", "In-flight records may be processed again", "commit failures")
	w.assertOffsets("busy", "1 1")
	w.expect("group reset busy --to 3 --live --yes", 0, "done", "!(did not rejoin|have rejoined)", "!should rejoin")
	w.assertOffsets("busy", "3 3")
	w.expect("events", 0, "busy got new offsets by a live reset.*partition 0 from 1 to 3")
	w.expect("group reset a --to 3 --live", exit.PreconditionFailed, "without joining the group")
}

func TestOffsetResetWarnsWhereItWillNotTakeEffect(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.Topic("t", 3))
	w.fill("t", "v", 5, 0, 5)
	w.commit("g", "t", 1)
	w.client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit())
	w.expect("group wait g --state Stable", 0)
	const advice = "group reset g --topic t:2 --to start --allow-new-topics --live --yes"
	w.expect("group reset g --to 3 --live --yes", 0, "no committed offset for t:2, .* skip.*`kctl "+advice+"`")
	w.expect("group export g -o csv", 0, "g,t,0,3,", "g,t,1,0,", "!g,t,2,")
	w.expect("group wait g --state Stable", 0)
	w.expect(advice, 0, "!no committed offset for t:2, .* skip")
	w.expect("group export g -o csv", 0, "g,t,0,3,", "g,t,2,0,")
	w.expect("group reset g --to 0:1,0:3 --topic t:0 --all-topics", 0, "partition 0 more than once", "--all-topics has no effect")

	w.waitUntil("a consumer without membership is named", func() bool {
		w.commit("assigned", "t", 2)
		_, stderr, _ := execute(t, "", w.argv("group reset assigned --to 1")...)
		return strings.Contains(stderr, "manual partition assignment committed")
	})
}

func TestLiveResetReportsMembersThatDoNotRejoin(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.fill("t", "v", 5)
	w.joinClassic("g", "t").commitAt(4)
	w.expect("group reset g --to 2 --live --yes --timeout 3s", 0, "done", "1 of 1 member did not rejoin")

	var offsets kadm.Offsets
	offsets.AddOffset("t", 0, 1, -1)
	if w.adm.CommitAllOffsets(t.Context(), "g", offsets) == nil {
		t.Error("the removed member's client has undone the reset")
	}
	w.check(kadm.NewClient(w.client(kgo.ClientID("a-tool"))).CommitAllOffsets(t.Context(), "g", offsets))
	w.assertOffsets("g", "1")
}

func TestLiveResetNeedsReadOnTheGroupAndItsTopics(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1), karsttest.Setting("authorizer.class.name", "karst"),
		karsttest.Setting("allow.everyone.if.no.acl.found", "true"))
	const reset = "group reset g --topic t --to start --allow-new-topics --live --yes"
	const onlyDescribe = "kafka-acls --add --allow-principal User:ANONYMOUS --operation Describe "
	w.expect(reset, 0, "done", "!(did not rejoin|have rejoined)", "!should rejoin")
	w.expect(onlyDescribe+"--topic t", 0)
	w.expect(reset, exit.Denied, "TOPIC_AUTHORIZATION_FAILED", "!done")
	w.expect(onlyDescribe+"--group g", 0)
	w.expect(reset, exit.Denied, "GROUP_AUTHORIZATION_FAILED", "!done")
}

func TestConsumerBeginsANewPartitionAtItsTrimmedStart(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.commit("g", "t", 0)
	w.expect("topic add-partitions t --to 2 --yes", 0)
	w.fill("t", "v", 0, 10)
	w.expect("topic trim t --before-offset 1:4 --yes", 0)
	w.expect("group describe g", 0, "The group has lost 4 records")
	cl := w.client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NoResetOffset()))
	if got := cl.PollRecords(t.Context(), 1); got.Err() != nil || got.Records()[0].Offset != 4 {
		t.Error(got.Err(), got.Records())
	}
}

func TestConsumerBeyondTheEndOfTheLogSkipsNothing(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.fill("t", "unread", 3)
	w.commit("g", "t", 100)
	w.expect("consume t -g g -n 3", 0, "unread")
}

func TestLagCountsPartitionsWithoutAnOffset(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 3))
	w.fill("t", "v", 200, 200, 200)
	w.expect("topic trim t --before-offset 2:50 --yes", 0)
	w.commit("g", "t", 200)
	w.expect("group list -o jsonl", 0, `"lag":350`)
	w.expect("group describe g", 0, "total lag 350", `t +2 +no offset +200 +150 +\d`)
	w.expect("check lag g --crit 300", checkcmd.ExitCritical, "lag=350")
	w.expect("group wait g --lag 0 --timeout 500ms", exit.Timeout)
	w.expect("group reset g --to end", 0, "skipped 2 partitions")
	w.expect("consume t -g h -s start -n 100", 0)
	w.expect("group describe h", 0, "total lag 450", "!no offset")
}

func TestUnknownLagIsNotZero(t *testing.T) {
	t.Parallel()
	c := karsttest.StartCluster(t, 3, withFastGroups()...)
	w := newHarness(t, c.Bootstrap()[0])
	w.expect("topic create t --assignments 0:1;1:3", 0)
	w.fill("t", "v", 0, 5)
	w.commit("g", "t", 0, 0)
	c.Broker(3).Stop()
	w.waitUntil("the group is listed without broker 3", func() bool {
		_, stderr, status := execute(t, "", w.argv("group list")...)
		return status == 0 && strings.Contains(stderr, "excludes 1 partition whose")
	})
	w.expect("check lag g --crit 1", checkcmd.ExitUnknown)
}

func TestInterruptedConsumerSkipsNothing(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.Topic("t", 2))
	w.fill("t", "old", 2, 1)
	w.expect("consume t -g once -s end", 0, "!old")
	w.expect("consume t -g never -s end --commit none", 0)
	w.assertOffsets("never", "")
	for group, line := range map[string]string{
		"follow":  "consume t -g follow -s end --follow",
		"console": "kafka-console-consumer --topic t --consumer.config " + w.file("group.id=console"),
	} {
		interrupt := w.background(line)
		w.waitUntil(group+" has committed its start", func() bool { return w.offsets(group) == "2 1" })
		interrupt()
	}
	w.fill("t", "new", 1, 2)
	for _, group := range []string{"once", "follow", "console"} {
		w.expect("consume t -s end -g "+group, 0, "^(new\n){3}")
		w.assertOffsets(group, "3 3")
	}
}
