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

func (s testCluster) requireReadOnly(topic string) {
	s.t.Helper()
	if err := produceOnce(s.t, s.Broker(1).Addr, topic, []byte("refused")); !errors.Is(err, kerr.PolicyViolation) {
		s.t.Fatalf("a write to %s: %v", topic, err)
	}
}

// awaitWritable writes one record. A leader applies a change a moment after it is stored.
func (s testCluster) awaitWritable(topic, value string) {
	s.t.Helper()
	testkit.Eventually(s.t, topic+" takes writes", func() bool {
		return produceOnce(s.t, s.Broker(1).Addr, topic, []byte(value)) == nil
	})
}

// TestMirrorBackIsRejectedOrFinishes covers the conditions that can block `kctl mirror back`, with
// a topic for each.
func TestMirrorBackIsRejectedOrFinishes(t *testing.T) {
	testkit.SlowParallel(t)
	source, local := startMirrorClusters(t, 1, 1, proc.Options{})
	for _, topic := range []string{"plain", "idle", "late", "read", "open", "trimmed", "failed"} {
		source.topic(topic, 1)
		for _, v := range []string{"a", "b"} {
			if err := produceOnce(t, source.Broker(1).Addr, topic, []byte(v)); err != nil {
				t.Fatal(err)
			}
		}
	}
	local.mirror(0, "create", "old", "--from", source.address())
	local.awaitEqual("old")
	e2ekit.RequireText(t, local.mirror(7, "back", "old"), "no cutover to undo")
	e2ekit.RequireText(t, local.mirror(4, "verify", "old", "--from", local.address()), "but the mirror's source cluster is")
	frozen := local.launch("cutover", "old", "--freeze", "--topics", "plain,idle,read,open,trimmed")
	local.mirror(0, "cutover", "old", "--topics", "late")
	frozen.mustSucceed(t)
	local.mirror(0, "failover", "old", "--yes")
	for _, topic := range []string{"plain", "late", "read", "trimmed", "failed"} {
		local.write(topic, "c", "d")
	}
	back := func(status int, topic string, flags ...string) string {
		t.Helper()
		return local.mirror(status, append([]string{"back", "old", "--topics", topic}, flags...)...)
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
	local.write("plain", "e")
	e2ekit.RequireText(t, back(0, "plain"), "equal", "sent 3 records", source.address())
	requireSameRecords(t, source.committed("plain", 0), local.committed("plain", 0), true)
	local.requireReadOnly("plain")
	source.awaitWritable("plain", strings.Repeat("large", 100))
	e2ekit.RequireText(t, back(0, "plain"), "already been moved back to the source")

	local.MustKctl("topic", "alter", "idle", "-c", "cleanup.policy=compact", "-c", "delete.retention.ms=0")
	e2ekit.RequireText(t, back(0, "idle"), "sent 0 records", "cleanup.policy is delete on the source and compact in this cluster")
	source.awaitWritable("idle", strings.Repeat("large", 100))

	source.write("late", "x")
	e2ekit.RequireText(t, local.mirror(10, "verify", "old", "--topics", "late"), "never copied")
	local.topic("later", 1)
	e2ekit.RequireText(t, back(4, "late.*"), "nothing was changed", "another producer has written to the source",
		"not part of this mirror: later")
	source.requireValues("late", "a b x")
	local.write("late", "e")

	member := local.client(kgo.ConsumerGroup("read"), kgo.ConsumeTopics("read"), kgo.DisableAutoCommit())
	if err := member.CommitRecords(e2ekit.Within(t), member.PollRecords(e2ekit.Within(t), 1).Records()...); err != nil {
		t.Fatal(err)
	}
	timesOut("read", "group read still has active members")
	member.Close()
	back(0, "read")
	if got := source.groupOffset("read"); got != 1 {
		t.Errorf("the group is at %d at the source, want 1", got)
	}

	producer := local.client(kgo.TransactionalID("open"), kgo.DefaultProduceTopic("open"))
	if err := errors.Join(producer.BeginTransaction(),
		producer.ProduceSync(e2ekit.Within(t), kgo.StringRecord("c")).FirstErr()); err != nil {
		t.Fatal(err)
	}
	timesOut("open", "a transaction is still open")
	local.requireReadOnly("open")
	if err := producer.EndTransaction(e2ekit.Within(t), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
	local.requireValues("open", "a b c")
	back(0, "open", "--cancel")
	local.awaitWritable("open", "d")
	e2ekit.RequireText(t, back(0, "open"), "up to 1 lower")
	source.requireValues("open", "a b c d")

	local.MustKctl("topic", "trim", "trimmed", "--before-offset", "3", "--yes")
	e2ekit.RequireText(t, back(0, "trimmed"), "1 offset written since the cutover cannot be sent")
	source.requireValues("trimmed", "a b d")

	back(0, "failed")
	source.requireValues("failed", "a b c d")
}

// TestMirrorFailbackToKarst fails back with a mirror in the other direction. In one topic the old
// source has a record that was never mirrored, and in the other it has none.
func TestMirrorFailbackToKarst(t *testing.T) {
	testkit.SlowParallel(t)
	home, away := startMirrorClusters(t, 1, 1, proc.Options{})
	home.topic("moved", 1)
	home.topic("split", 1)
	load := home.transactor(1, 100, "moved")
	load.Run(4)
	home.write("split", "a", "b")
	away.mirror(0, "create", "home", "--from", home.address())
	away.awaitEqual("home")
	away.mirror(0, "cutover", "home", "--topics", "moved", "--freeze")
	away.mirror(0, "failover", "home", "--yes")
	home.write("split", "stray")
	away.write("split", "c", "d")
	load.SwitchCluster(away.BootstrapServers())
	load.Run(4)
	away.commitAt("moved", 9)

	home.mirror(0, "create", "away", "--from", away.address())
	testkit.Eventually(t, "the stray record is found", func() bool {
		return strings.Contains(home.mirror(0, "list"), "FAILED")
	})
	home.requireReadOnly("split")
	home.requireValues("split", "a b stray")
	e2ekit.RequireText(t, home.mirror(10, "verify", "away", "--topics", "split", "--wait", "0s"), "offset 2 ")
	home.mirror(0, "recover", "away", "--yes")
	testkit.Eventually(t, "the copy goes on", func() bool {
		_, _, status := home.Kctl("mirror", "verify", "away")
		return status == 0
	})
	home.mirror(0, "cutover", "away")

	requireSameRecords(t, home.committed("moved", 0), away.committed("moved", 0), true)
	load.SwitchCluster(home.BootstrapServers())
	load.Run(4) // the records are larger than the freeze allowed
	home.checkTransactions(load, "moved", true)
	home.write("split", "e")
	home.requireValues("split", "a b c d e")
	if got := home.groupOffset("moved"); got != 9 {
		t.Errorf("the group is at %d, want 9", got)
	}
}

// TestMirrorFailoverDrill fails over, writes, and mirrors the topic again while a broker is down.
// That broker returns with the drill's records, under the same topic id and at offsets that are in
// use.
func TestMirrorFailoverDrill(t *testing.T) {
	testkit.SlowParallel(t)
	source, local := startMirrorClusters(t, 1, 3, proc.Options{})
	source.topic("t", 1)
	source.write("t", "a", "b")
	local.mirror(0, "create", "old", "--from", source.address())
	local.awaitEqual("old")
	local.awaitAllUp()
	local.mirror(0, "failover", "old", "--yes")
	local.write("t", "rehearsal", "rehearsal")
	away := local.Broker(1 + controller(t, local.Cluster)%3)
	awaitBatches(t, away, "the rehearsal's records", func(got []byte) bool {
		return bytes.Count(got, []byte("rehearsal")) == 2
	})
	away.Kill()

	source.write("t", "c", "d", "e")
	local.MustKctl("topic", "delete", "t", "--yes")
	local.mirror(0, "resume", "old")
	testkit.Eventually(t, "the topic is copied again", func() bool {
		out, _, status := local.Kctl("mirror", "verify", "old")
		return status == 0 && strings.Contains(out, "equal")
	})
	local.requireValues("t", "a b c d e")
	local.awaitAllUp()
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
