package mirror_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// pauseAndRestart pauses the mirror "old" so that no fetch is in flight afterwards.
func (s *site) pauseAndRestart() {
	s.T.Helper()
	s.change("old", kctlmsg.MirrorActionPause)
	s.Brokers[0].Restart()
	s.awaitState("old", kctlmsg.MirrorStatePaused)
}

// keysBelow returns the keys of the records that partition 0 has below the key "end".
func (s *site) keysBelow(topic string) string {
	s.T.Helper()
	client := s.NewClient(kgo.ConsumeTopics(topic))
	defer client.Close()
	var keys []string
	for {
		fetches := client.PollFetches(s.Ctx())
		s.Must(fetches.Err())
		for _, r := range fetches.Records() {
			if string(r.Key) == "end" {
				return strings.Join(keys, " ")
			}
			keys = append(keys, string(r.Key))
		}
	}
}

func TestMissedTombstoneFailsTheMirrorUntilRecover(t *testing.T) {
	testkit.SlowParallel(t)
	source := startSite(t, 1, testcluster.WithSettings("log.cleaner.backoff.ms=50"))
	local := startSite(t, 1, testcluster.OnDisk(t.TempDir()))
	put := func(topic, key string, value []byte) {
		t.Helper()
		r := &kgo.Record{Topic: topic, Key: []byte(key), Value: value}
		source.Must(source.Client.ProduceSync(source.Ctx(), r).FirstErr())
	}
	topics := map[string][]byte{"deleted": nil, "replaced": []byte("2")}
	for topic := range topics {
		source.CreateTopic(topic, 1, "cleanup.policy=compact", "segment.ms=50", "min.cleanable.dirty.ratio=0")
		put(topic, "kept", []byte("1"))
		put(topic, "k", []byte("1"))
	}
	local.create("old", source)
	local.awaitEnd("old", "deleted", 0, 2)
	local.awaitEnd("old", "replaced", 0, 2)
	local.pauseAndRestart()
	for topic, value := range topics { // the setting is as before when the mirror next reads it
		source.AlterConfigs(topic, "delete.retention.ms=1")
		put(topic, "k", nil)
		put(topic, "k", value)
		want := map[string]string{"deleted": "kept", "replaced": "kept k"}[topic]
		source.Eventually(func() error {
			put(topic, "end", []byte("1"))
			if got := source.keysBelow(topic); got != want {
				return fmt.Errorf("the source's %s has the keys %q", topic, got)
			}
			return nil
		})
		source.AlterConfigs(topic, "delete.retention.ms=86400000")
	}
	local.change("old", kctlmsg.MirrorActionResume)
	local.awaitFailure("deleted", "deleted the key of offset 1")
	if loss := local.recoverOne(); loss.Topic != "deleted" || !loss.FromScratch {
		t.Errorf("%+v", loss)
	}
	local.change("old", kctlmsg.MirrorActionCutover)
	local.awaitState("old", kctlmsg.MirrorStateStopped)
	if got := local.keysBelow("deleted"); got != "kept" {
		t.Errorf("the copy has the keys %q", got)
	}
}

func TestTrimmedMarkerFailsTheMirrorUntilRecover(t *testing.T) {
	testkit.SlowParallel(t)
	source := startSite(t, 1, testcluster.WithTopic("ended", 1), testcluster.WithTopic("open", 1))
	local := startSite(t, 1, testcluster.OnDisk(t.TempDir()))
	begin := func(topic string) *kgo.Client {
		source.Produce(topic, 0, "before")
		p := source.NewClient(kgo.TransactionalID(topic), kgo.DefaultProduceTopic(topic))
		source.Must(p.BeginTransaction())
		source.Must(p.ProduceSync(source.Ctx(), kgo.StringRecord("first")).FirstErr())
		return p
	}
	ended, open := begin("ended"), begin("open")
	local.create("old", source)
	local.awaitEnd("old", "ended", 0, 2)
	local.awaitEnd("old", "open", 0, 2)
	local.pauseAndRestart()
	source.Produce("open", 0, "missed")
	source.trim("open", 3)
	source.Must(ended.EndTransaction(source.Ctx(), kgo.TryAbort))
	source.awaitOffsets("ended", 0, 3)
	source.trim("ended", 3)
	source.Must(ended.BeginTransaction())
	source.Must(ended.ProduceSync(source.Ctx(), kgo.StringRecord("second")).FirstErr())
	source.Must(ended.EndTransaction(source.Ctx(), kgo.TryCommit))
	local.change("old", kctlmsg.MirrorActionResume)

	const reason = "unknown whether that transaction was committed or aborted"
	local.awaitFailure("ended", reason)
	local.awaitEnd("old", "open", 0, 3)
	source.Must(open.EndTransaction(source.Ctx(), kgo.TryCommit))
	local.awaitEnd("old", "open", 0, 4)
	planned := local.try(kctlmsg.ChangeMirrorRequest{Name: "old", Action: kctlmsg.MirrorActionFailover, DryRun: true})
	if l := planned.Losses[0]; len(l.Aborted) != 1 || !strings.Contains(l.Reason, reason) {
		t.Errorf("a failover lists %+v", l)
	}
	if loss := local.recoverOne(); loss.From != 1 || loss.To != 2 || loss.FromScratch {
		t.Errorf("%+v", loss)
	}
	local.awaitEnd("old", "ended", 0, 5)
	local.wantRecords("ended", 0, "0:before", "3:second")
}

func TestMirrorTopicCompactsOnlyWhatTheSourceCompacts(t *testing.T) {
	testkit.SlowParallel(t)
	source := startSite(t, 1, testcluster.WithSettings("log.cleaner.backoff.ms=3600000"))
	local := startSite(t, 3, testcluster.WithSettings("log.cleaner.backoff.ms=5", "mirror.metadata.refresh.interval.ms=1000"))
	for _, topic := range []string{"kept", "compacted"} {
		source.CreateTopic(topic, 1, "cleanup.policy=compact", "segment.ms=50", "min.cleanable.dirty.ratio=0")
	}
	local.create("old", source)
	local.awaitEnd("old", "kept", 0, 0)
	source.AlterConfigs("kept", "cleanup.policy=delete")
	for _, topic := range []string{"kept", "compacted"} {
		for i, key := range []string{"k", "k", "k", "end"} { // the timestamps give each record a segment
			r := &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte("v")}
			r.Timestamp = time.Now().Add(time.Duration(i) * time.Second)
			source.Must(source.Client.ProduceSync(source.Ctx(), r).FirstErr())
			local.awaitEnd("old", topic, 0, r.Offset+1)
		}
	}
	local.Eventually(func() error {
		dirs, err := local.Admin.DescribeAllLogDirs(local.Ctx(), nil)
		sizes := map[string][]int64{}
		dirs.Each(func(d kadm.DescribedLogDir) {
			d.Topics.Each(func(p kadm.DescribedLogDirPartition) { sizes[p.Topic] = append(sizes[p.Topic], p.Size) })
		})
		if len(sizes["kept"]) != 3 || slices.Max(sizes["compacted"]) >= slices.Min(sizes["kept"]) {
			return errors.Join(err, fmt.Errorf("the replicas have the sizes %v", sizes))
		}
		return nil
	})
	if got := local.keysBelow("kept"); got != "k k k" {
		t.Errorf("the copy has the keys %q", got)
	}
}
