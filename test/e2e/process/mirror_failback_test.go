package process

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

func requireReadOnly(s e2ekit.ClusterDriver, topic string) {
	s.T.Helper()
	if err := produceOnce(s.T, s.Broker(1).Addr, topic, []byte("refused")); !errors.Is(err, kerr.PolicyViolation) {
		s.T.Fatalf("a write to %s: %v", topic, err)
	}
}

// awaitWritable writes one record. A leader applies a change a moment after it is stored.
func awaitWritable(s e2ekit.ClusterDriver, topic, value string) {
	s.T.Helper()
	testkit.Eventually(s.T, topic+" takes writes", func() bool {
		return produceOnce(s.T, s.Broker(1).Addr, topic, []byte(value)) == nil
	})
}

// TestMirrorBackIsRejectedOrFinishes covers the conditions that can block `kctl mirror back`, with
// a topic for each.
func TestMirrorBackIsRejectedOrFinishes(t *testing.T) {
	testkit.SlowParallel(t)
	source, local := e2ekit.StartMirrorClusters(t, 1, 1, proc.Options{})
	for _, topic := range []string{"plain", "idle", "late", "read", "open", "trimmed", "failed"} {
		source.CreateTopic(topic, 1)
		for _, v := range []string{"a", "b"} {
			if err := produceOnce(t, source.Broker(1).Addr, topic, []byte(v)); err != nil {
				t.Fatal(err)
			}
		}
	}
	local.Mirror(0, "create", "old", "--from", source.BootstrapList())
	local.AwaitMirrorEqual("old")
	e2ekit.RequireText(t, local.Mirror(7, "back", "old"), "no cutover to undo")
	e2ekit.RequireText(t, local.Mirror(4, "verify", "old", "--from", local.BootstrapList()), "but the mirror's source cluster is")
	frozen := launchMirror(local, "cutover", "old", "--freeze", "--topics", "plain,idle,read,open,trimmed")
	local.Mirror(0, "cutover", "old", "--topics", "late")
	frozen.mustSucceed(t)
	local.Mirror(0, "failover", "old", "--yes")
	for _, topic := range []string{"plain", "late", "read", "trimmed", "failed"} {
		local.Write(topic, "c", "d")
	}
	back := func(status int, topic string, flags ...string) string {
		t.Helper()
		return local.Mirror(status, append([]string{"back", "old", "--topics", topic}, flags...)...)
	}
	// timesOut waits for an error that is returned at the timeout. A busy machine needs a longer
	// one.
	timesOut := func(topic, why string) {
		t.Helper()
		for timeout := time.Second / 2; ; timeout *= 2 {
			_, printedText, status := local.Kctl("mirror", "back", "old", "--topics", topic, "--timeout", timeout.String())
			if status == 7 && strings.Contains(printedText, why) {
				return
			}
			if status == 0 || timeout > 30*time.Second {
				t.Fatalf("back of %s: status %d\n%s", topic, status, printedText)
			}
		}
	}

	e2ekit.RequireText(t, back(0, "plain", "--dry-run"), "planned")
	local.Write("plain", "e")
	e2ekit.RequireText(t, back(0, "plain"), "equal", "sent 3 records", source.BootstrapList())
	requireSameRecords(t, source.CommittedRecords("plain", 0), local.CommittedRecords("plain", 0), true)
	requireReadOnly(local, "plain")
	awaitWritable(source, "plain", strings.Repeat("large", 100))
	e2ekit.RequireText(t, back(0, "plain"), "already been moved back to the source")

	local.MustKctl("topic", "alter", "idle", "-c", "cleanup.policy=compact", "-c", "delete.retention.ms=0")
	e2ekit.RequireText(t, back(0, "idle"), "sent 0 records", "cleanup.policy is delete on the source and compact in this cluster")
	awaitWritable(source, "idle", strings.Repeat("large", 100))

	source.Write("late", "x")
	e2ekit.RequireText(t, local.Mirror(10, "verify", "old", "--topics", "late"), "never copied")
	local.CreateTopic("later", 1)
	e2ekit.RequireText(t, back(4, "late.*"), "nothing was changed", "another producer has written to the source",
		"not part of this mirror: later")
	source.RequireValues("late", "a b x")
	local.Write("late", "e")

	member := local.Client(kgo.ConsumerGroup("read"), kgo.ConsumeTopics("read"), kgo.DisableAutoCommit())
	if err := member.CommitRecords(e2ekit.Within(t), member.PollRecords(e2ekit.Within(t), 1).Records()...); err != nil {
		t.Fatal(err)
	}
	timesOut("read", "group read still has active members")
	member.Close()
	back(0, "read")
	if got := source.CommittedOffset("read"); got != 1 {
		t.Errorf("the group is at %d at the source, want 1", got)
	}

	producer := local.Client(kgo.TransactionalID("open"), kgo.DefaultProduceTopic("open"))
	if err := errors.Join(producer.BeginTransaction(),
		producer.ProduceSync(e2ekit.Within(t), kgo.StringRecord("c")).FirstErr()); err != nil {
		t.Fatal(err)
	}
	timesOut("open", "a transaction is still open")
	requireReadOnly(local, "open")
	if err := producer.EndTransaction(e2ekit.Within(t), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
	local.RequireValues("open", "a b c")
	back(0, "open", "--cancel")
	awaitWritable(local, "open", "d")
	e2ekit.RequireText(t, back(0, "open"), "up to 1 lower")
	source.RequireValues("open", "a b c d")

	local.MustKctl("topic", "trim", "trimmed", "--before-offset", "3", "--yes")
	e2ekit.RequireText(t, back(0, "trimmed"), "1 offset written since the cutover cannot be sent")
	source.RequireValues("trimmed", "a b d")

	back(0, "failed")
	source.RequireValues("failed", "a b c d")
}

// TestMirrorFailbackToKarst fails back with a mirror in the other direction. In one topic the old
// source has a record that was never mirrored, and in the other it has none.
func TestMirrorFailbackToKarst(t *testing.T) {
	testkit.SlowParallel(t)
	home, away := e2ekit.StartMirrorClusters(t, 1, 1, proc.Options{})
	home.CreateTopic("moved", 1)
	home.CreateTopic("split", 1)
	load := newTransactor(home, 1, 100, "moved")
	load.Run(4)
	home.Write("split", "a", "b")
	away.Mirror(0, "create", "home", "--from", home.BootstrapList())
	away.AwaitMirrorEqual("home")
	away.Mirror(0, "cutover", "home", "--topics", "moved", "--freeze")
	away.Mirror(0, "failover", "home", "--yes")
	home.Write("split", "stray")
	away.Write("split", "c", "d")
	load.SwitchCluster(away.BootstrapServers())
	load.Run(4)
	away.CommitOffset("moved", 9)

	home.Mirror(0, "create", "away", "--from", away.BootstrapList())
	testkit.Eventually(t, "the stray record is found", func() bool {
		return strings.Contains(home.Mirror(0, "list"), "FAILED")
	})
	requireReadOnly(home, "split")
	home.RequireValues("split", "a b stray")
	e2ekit.RequireText(t, home.Mirror(10, "verify", "away", "--topics", "split", "--wait", "0s"), "offset 2 ")
	home.Mirror(0, "recover", "away", "--yes")
	testkit.Eventually(t, "the copy goes on", func() bool {
		_, _, status := home.Kctl("mirror", "verify", "away")
		return status == 0
	})
	home.Mirror(0, "cutover", "away")

	requireSameRecords(t, home.CommittedRecords("moved", 0), away.CommittedRecords("moved", 0), true)
	load.SwitchCluster(home.BootstrapServers())
	load.Run(4) // the records are larger than the freeze allowed
	checkTransactions(home, load, "moved", true)
	home.Write("split", "e")
	home.RequireValues("split", "a b c d e")
	if got := home.CommittedOffset("moved"); got != 9 {
		t.Errorf("the group is at %d, want 9", got)
	}
}

// TestMirrorFailoverDrill fails over, writes, and mirrors the topic again while a broker is down.
// That broker returns with the drill's records, under the same topic id and at offsets that are in
// use.
func TestMirrorFailoverDrill(t *testing.T) {
	testkit.SlowParallel(t)
	source, local := e2ekit.StartMirrorClusters(t, 1, 3, proc.Options{})
	source.CreateTopic("t", 1)
	source.Write("t", "a", "b")
	local.Mirror(0, "create", "old", "--from", source.BootstrapList())
	local.AwaitMirrorEqual("old")
	local.AwaitAllUp()
	local.Mirror(0, "failover", "old", "--yes")
	local.Write("t", "rehearsal", "rehearsal")
	away := local.Broker(1 + controller(t, local.Cluster)%3)
	awaitBatches(t, away, "the rehearsal's records", func(got []byte) bool {
		return bytes.Count(got, []byte("rehearsal")) == 2
	})
	away.Kill()

	source.Write("t", "c", "d", "e")
	local.MustKctl("topic", "delete", "t", "--yes")
	local.Mirror(0, "resume", "old")
	testkit.Eventually(t, "the topic is copied again", func() bool {
		out, _, status := local.Kctl("mirror", "verify", "old")
		return status == 0 && strings.Contains(out, "equal")
	})
	local.RequireValues("t", "a b c d e")
	local.AwaitAllUp()
	local.MustKctl("partition", "reassign", "t", "-r", "3", "--yes", "--wait")
	want := storedBatches(t, source.Broker(1))
	for _, b := range local.Brokers {
		awaitBatches(t, b, "the source's batches", func(got []byte) bool { return bytes.Equal(got, want) })
	}
}

// storedBatches reads t-0 from one replica. It returns nil if the broker does not respond.
func storedBatches(t *testing.T, b *proc.Broker) []byte {
	resp, err := requestAt(t, b.Addr, fetchRequest("t", 0, 0, 1<<20))
	if err != nil {
		return nil
	}
	return resp.(*kmsg.FetchResponse).Topics[0].Partitions[0].RecordBatches
}

func awaitBatches(t *testing.T, b *proc.Broker, what string, ok func([]byte) bool) {
	t.Helper()
	testkit.Eventually(t, fmt.Sprint(b.Addr, " has ", what), func() bool { return ok(storedBatches(t, b)) })
}
