package mirror

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestRecoveryTruncatesArchiveAndLog(t *testing.T) {
	for _, setting := range []string{"remote.storage.enable", "karst.backup"} {
		c := newFakeCluster(t, sourceTopic("a", 1))
		c.poll()
		c.apply(metadata.SetConfigs{Resource: topicResource("a"), Set: map[string]string{setting: "true"}})
		c.fail("a", metadata.MirrorPartition{Cause: metadata.MirrorFailureDiverged, At: 7})
		c.apply(metadata.SetStoreOwnership{Next: metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: 1}})
		id := metadata.PartitionID{Topic: c.record("a").ID}
		archived := func() metadata.ArchivePointer { return metadata.ArchivesOf(c.im).Pointer(id.Topic, 0) }
		upTo := func(end int64) metadata.ArchivePointer {
			return metadata.ArchivePointer{Catalog: metadata.ObjectName{ArchiveVersion: metadata.ArchiveVersionOf(c.im)}, End: end}
		}
		c.apply(metadata.CommitArchives{Generation: 1, Entries: []metadata.ArchiveCommit{
			{PartitionID: id, LeaderEpoch: c.partitions("a")[0].LeaderEpoch, Pointer: upTo(8)},
		}})
		r, cut := RecoveryInput{Source: c.source, Progress: ProgressMap{a0: {Start: 2, End: 10}}}, ArchiveTruncation{id, archived(), 2, 7}
		a, err := c.target().Recover(r)
		if err != nil || !a.Change.IsEmpty() || len(a.Truncations) != 1 || a.Truncations[0] != cut {
			t.Fatalf("%s: the plan is %+v, %v", setting, a, err)
		}
		r.Truncated = map[ArchiveTruncation]ArchiveTruncationResult{cut: {Err: errors.New("down")}}
		if _, err := c.target().Recover(r); (err == nil) != (setting == "karst.backup") {
			t.Errorf("%s, without the object store: %v", setting, err)
		}
		r.Truncated[cut] = ArchiveTruncationResult{Pointer: upTo(7)}
		loss := c.do(c.target().Recover(r)).Losses[0]
		if loss.From != 7 || loss.FromScratch || archived().End != 7 || c.partitions("a")[0].Rewind.To != 7 {
			t.Errorf("%s: %+v leaves the archive %+v", setting, loss, archived())
		}
	}
}

func TestRecoveryDiscardsOlderRecordsOnlyWithDiscardOlder(t *testing.T) {
	for count, failure := range map[string]*Failure{
		"5 older offsets": {Reason: FailureDiverged, At: 7, FromScratch: true},
		"6 older offsets": {Reason: FailureTombstonesMissed, At: 2, FromScratch: true},
	} {
		c := newFakeCluster(t, sourceTopic("a", 1))
		c.poll()
		c.fail("a", failure.StoreIn(metadata.MirrorPartition{}))
		r := RecoveryInput{Source: c.source, Progress: ProgressMap{a0: {Start: 2, End: 10}}}
		c.source[0].Starts = nil
		wantRejection(t, "unknown which records would be removed")(c.target().Recover(r))
		c.source[0].Starts = []int64{8}
		wantRejection(t, count)(c.target().Recover(r))
		r.DiscardOlder = true
		if loss := c.do(c.target().Recover(r)).Losses[0]; loss.From != 2 || !strings.Contains(loss.Reason, count) {
			t.Errorf("with consent: %+v", loss)
		}
	}
}

func TestOlderSourceRecordsAreFetchedOnlyByRecovery(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1))
	c.createLocalTopic("a", nil)
	c.apply(c.differences(true).Change)
	before := c.partitions("a")[0]
	progress := ProgressMap{a0: {
		Epoch: before.LeaderEpoch, Known: true, Verified: true, Start: 5, End: 9, HighWatermark: 9, SourceEnd: 11,
		MissingOldest: 5, LagRecords: 7, Problem: "lacks",
	}}
	c.apply(c.target().MarkAdoptionsChecked(progress))
	if c.partitions("a")[0].Rewind != before.Rewind || !c.record("a").Adopted.Checked {
		t.Fatalf("after the check: %+v", c.partitions("a"))
	}
	status := Status(c.im, c.target().Mirror, BrokerReports{Progress: progress, PollerReport: &PollerReport{}}, StatusOptions{})
	if o := CatchUpBlockers(status, 4)[0]; !strings.Contains(o.Reason, "5 older") || len(CatchUpBlockers(status, 7)) > 0 {
		t.Errorf("the obstacle is %+v", o)
	}
	losses := c.do(c.target().Recover(RecoveryInput{Source: c.source, Progress: progress})).Losses
	if len(losses) != 1 || !losses[0].FromScratch || !IsLosslessRecovery(kctlmsg.MirrorLoss{Cause: losses[0].Cause}) {
		t.Fatalf("recover: %+v", losses)
	}
	if !IsLosslessRecovery(kctlmsg.MirrorLoss{Reason: losses[0].Reason}) {
		t.Errorf("the previous release does not recognize %q", losses[0].Reason)
	}
}

func TestOneRecoveryRepairsDivergenceAndFetchesOlderRecords(t *testing.T) {
	c := newFollowerFixture(t)
	c.local.write(0, 1, "trimmed", "shared", "never copied")
	c.local.trim(1)
	r := DivergenceCheckResponse{Request: c.NextRequest(c.local.State()), EpochEnd: 2, End: 2, FirstRetained: new(int64)}
	if f := c.HandleDivergenceCheck(c.now, r, &c.local).Failure; f == nil || f.At != 2 || !f.FromScratch {
		t.Errorf("the failure is %+v", f)
	}
}

func TestCompactionFollowsSourceUnlessPolicyIsExcluded(t *testing.T) {
	for _, tt := range []struct {
		excluded, policy, lag string
		want                  bool
	}{
		{"^$", "compact,delete", "1000", true},
		{"^$", "delete", "0", false},
		{"^$", "", "", false},
		{"^$", "compact", "1001", false},
		{minCompactionLagMs, "compact", "1001", true},
		{cleanupPolicy, "delete", "0", true},
	} {
		s, err := ParseSettings(map[string]string{"topic.properties.exclude": tt.excluded})
		source := ParseCleanupConfig(map[string]string{cleanupPolicy: tt.policy, minCompactionLagMs: tt.lag})
		if err != nil || s.MayCompact(source, time.Second) != tt.want {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}
