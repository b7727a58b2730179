package mirror

import (
	"errors"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// createLocalTopic creates a local topic with one partition and the id of sourceTopic.
func (c *fakeCluster) createLocalTopic(name string, settings map[string]string) {
	c.t.Helper()
	c.apply(metadata.CreateTopic{
		Name: name, ID: uuid.UUID{name[0]}, Partitions: [][]metadata.BrokerID{{1}}, Configs: settings,
	})
}

func TestAdoptedTopicKeepsItsLongerRetentionUntilTheSourceLowersIt(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1, "retention.ms=500", "retention.bytes=900"),
		sourceTopic("b", 1, "cleanup.policy=delete", "retention.ms=999999999999"))
	c.createLocalTopic("a", map[string]string{"retention.ms": "-1", "retention.bytes": "100"})
	c.createLocalTopic("b", map[string]string{"cleanup.policy": "compact"})
	d := c.differences(true)
	c.apply(d.Change)
	wantNotes(t, d.Skipped, "retention.ms=500 is not copied", "retention.ms=999999999999 is not copied")
	after := func(retention string) {
		c.source[0] = sourceTopic("a", 1, "retention.ms="+retention, "retention.bytes=900")
		c.poll()
		c.now = c.now.Add(2 * testDelay)
		c.poll()
	}
	after("500")
	c.wantSettings("a", "retention.ms=-1", "retention.bytes=900")
	c.wantSettings("b", "cleanup.policy=delete", "retention.ms=-1") // its records were retained indefinitely
	after("600")
	c.wantSettings("a", "retention.ms=-1")
	after("550")
	c.wantSettings("a", "retention.ms=550")
}

func TestAdoptionWarnsOfOlderRecordsIfDivergencePointIsUnknown(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("trimmed", 1), sourceTopic("whole", 1))
	for _, s := range c.source {
		c.createLocalTopic(s.Name, nil)
		s.Epochs[0] = int32(metadata.EpochGapAfterIngest)
	}
	c.source[0].Starts = []int64{5}
	wantNotes(t, c.differences(true).Skipped, "topic trimmed keeps records below")
}

func TestOnlyTopicsThatTheSourceOnceMirroredAreAdopted(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("foreign", 1), sourceTopic("replaced", 1), sourceTopic("translated", 1))
	for i := range c.source {
		c.source[i].ID[1] = 1
	}
	for _, name := range []string{"deleted", "foreign", "never", "replaced", "translated"} {
		c.createLocalTopic(name, nil)
	}
	origin := func(name string, id uuid.UUID, deleted bool) kctlmsg.MirrorOriginTopic {
		return kctlmsg.MirrorOriginTopic{Name: name, ID: id.String(), SourceID: uuid.UUID{name[0]}.String(), Deleted: deleted}
	}
	c.origins = Origins{Known: true, Topics: []kctlmsg.MirrorOriginTopic{
		origin("deleted", uuid.UUID{'d'}, true), origin("replaced", uuid.UUID{'r'}, true),
		origin("translated", c.source[2].ID, false),
	}}
	if d := c.differences(false); !d.Change.IsEmpty() || len(d.Rejected) != 4 {
		t.Fatalf("a poll: %+v", d)
	}
	d := c.differences(true)
	c.apply(d.Change)
	wantNotes(t, d.Rejected, "a different topic with this name")
	for name, fails := range map[string]bool{"deleted": true, "replaced": true, "translated": false} {
		if p := c.partitions(name)[0]; hasFailed(c.record(name).Partition(0)) != fails || p.Ingest.HoldRetention != fails {
			t.Errorf("%s: %+v", name, c.record(name))
		}
	}
	if c.partitions("never")[0].Ingest != nil {
		t.Error("a topic that the source has never had is read-only")
	}
}

func TestUnexpiredDistinguishesTrimFromRetention(t *testing.T) {
	now, log := time.UnixMilli(1000), LogState{Start: 0, End: 1000, Bytes: 10_000}
	firstSince := func(millis int64) int64 { return millis } // each record has its offset as its timestamp
	for _, c := range []struct {
		Retention
		start, want int64
	}{
		{Retention{-1, -1}, 300, 300},
		{Retention{600 * time.Millisecond, -1}, 300, 0},
		{Retention{600 * time.Millisecond, -1}, 450, 50},
		{Retention{-1, 6000}, 300, 0},
		{Retention{-1, 6000}, 900, 900},
		{Retention{-1, 20_000}, 300, 300},
		{Retention{-1, 0}, 2000, 1000},
	} {
		if got := c.CountUnexpired(now, log, c.start, firstSince); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}

func TestCutoverEmptiesPartitionOnlyWithConfirmation(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1), sourceTopic("b-repartition", 1))
	c.poll()
	check := func(choice kctlmsg.PendingDeletionPolicy, topic string, start int64) error {
		p := Progress{End: 9, SourceEnd: 9, PendingStart: start, Unexpired: start}
		_, err := c.target().CheckDeletions(choice, c.target().CutoverDeletions(ProgressMap{{topic, 0}: p}, nil))
		return err
	}
	if check(kctlmsg.PendingDeletionApplyUnlessEmptying, "a", 9) == nil || check(kctlmsg.PendingDeletionAsk, "a", 8) == nil ||
		check("some", "a", 0) == nil {
		t.Error("records go without consent")
	}
	err := errors.Join(check(kctlmsg.PendingDeletionApplyUnlessEmptying, "a", 8),
		check(kctlmsg.PendingDeletionApplyUnlessEmptying, "b-repartition", 9),
		check(kctlmsg.PendingDeletionApply, "a", 9), check(kctlmsg.PendingDeletionDiscard, "a", 9), check(kctlmsg.PendingDeletionAsk, "a", 0))
	if err != nil {
		t.Error(err)
	}
}
