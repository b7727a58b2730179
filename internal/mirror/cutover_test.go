package mirror

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

var a0 = TopicPartition{"a", 0}

// idleInput is an observation of a source that ends at offset 10, and of a mirror that is caught
// up.
func idleInput(at time.Time) CutoverInput {
	return CutoverInput{
		RequestedAt: at, RespondedAt: at,
		Ends:     map[string][]SourcePartitionOffsets{"a": {{Known: true, Stable: 10, HighWatermark: 10, End: 10, Epoch: 700}}},
		Progress: ProgressMap{a0: {End: 10, HighWatermark: 10, Known: true, Verified: true, SourceEnd: 10}},
		Synced:   map[TopicPartition]int64{a0: 10},
	}
}

func (c *fakeCluster) cutover(freeze bool) TopicSelection {
	c.t.Helper()
	c.do(c.target().StartCutover(c.now.Add(time.Minute), freeze, metadata.CutoverDeleteAll))
	return ActiveCutovers(c.im, c.target().Mirror)[0]
}

func (c *fakeCluster) fail(topic string, p metadata.MirrorPartition) {
	c.t.Helper()
	c.apply(metadata.ReportMirror{Name: "old", Reports: []metadata.MirrorPartitionReport{{
		TopicID: c.record(topic).ID, LeaderEpoch: c.partitions(topic)[p.Partition].LeaderEpoch, MirrorPartition: p,
	}}})
}

func wantRejection(t *testing.T, text string) func(Action, error) {
	return func(_ Action, err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %q", err, text)
		}
	}
}

func TestCutoverWaitsForEachCondition(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1))
	c.poll()
	target := c.cutover(false)
	for want, spoil := range map[string]func(*CutoverInput, *SourcePartitionOffsets, *Progress){
		"": func(*CutoverInput, *SourcePartitionOffsets, *Progress) {},
		"has not been idle": func(l *CutoverInput, _ *SourcePartitionOffsets, _ *Progress) {
			l.RequestedAt = l.RequestedAt.Add(-time.Millisecond)
		},
		"stop its producers":   func(_ *CutoverInput, e *SourcePartitionOffsets, _ *Progress) { e.Stable, e.HighWatermark = 11, 11 },
		"is still open":        func(_ *CutoverInput, e *SourcePartitionOffsets, _ *Progress) { e.Stable = 9 },
		"not fully replicated": func(_ *CutoverInput, e *SourcePartitionOffsets, _ *Progress) { e.End = 11 },
		"did not report":       func(_ *CutoverInput, e *SourcePartitionOffsets, _ *Progress) { e.Known = false },
		"is not visible":       func(l *CutoverInput, _ *SourcePartitionOffsets, _ *Progress) { l.Ends = nil },
		"all 2 partitions": func(l *CutoverInput, e *SourcePartitionOffsets, _ *Progress) {
			l.Ends["a"] = []SourcePartitionOffsets{*e, {}}
		},
		"is not responding": func(l *CutoverInput, _ *SourcePartitionOffsets, _ *Progress) { l.Progress = ProgressMap{} },
		"end offset is 9":   func(_ *CutoverInput, _ *SourcePartitionOffsets, p *Progress) { p.HighWatermark = 9 },
		"end offset is 10":  func(_ *CutoverInput, _ *SourcePartitionOffsets, p *Progress) { p.End = 11 },
		"not been verified": func(_ *CutoverInput, _ *SourcePartitionOffsets, p *Progress) { p.Verified = false },
		"not been synced":   func(l *CutoverInput, _ *SourcePartitionOffsets, _ *Progress) { l.Synced[a0] = 9 },
	} {
		var checker CutoverChecker
		wantNotes(t, checker.Check(target, idleInput(c.now)).Waiting, "has not been idle")
		look := idleInput(c.now.Add(CutoverQuietPeriod))
		all, p := look.Progress, look.Progress[a0]
		spoil(&look, &look.Ends["a"][0], &p)
		all[a0] = p
		wantNotes(t, checker.Check(target, look).Waiting, slices.DeleteFunc([]string{want}, func(s string) bool {
			return s == ""
		})...)
	}
	c.fail("a", metadata.MirrorPartition{Cause: metadata.MirrorFailureDiverged, Reason: "it diverged"})
	wantNotes(t, new(CutoverChecker).Check(ActiveCutovers(c.im, c.target().Mirror)[0], idleInput(c.now)).Waiting, "it diverged")
	wantRejection(t, "a-0 has failed")(c.target().StartCutover(c.now, false, metadata.CutoverDeleteAll))
}

func TestCutoverAppliesPendingSettingsAndFailoverDoesNot(t *testing.T) {
	for _, cutover := range []bool{true, false} {
		c := newFakeCluster(t, sourceTopic("a", 1, "retention.ms=1000"))
		c.poll()
		c.source[0] = sourceTopic("a", 1, "retention.ms=1")
		c.poll()
		if cutover {
			c.apply(c.cutover(false).CompleteCutover(c.now, idleInput(c.now).Ends))
			c.wantSettings("a", "retention.ms=1")
		} else {
			c.do(c.target().Failover(c.now, nil), nil)
			c.now = c.now.Add(2 * testDelay)
			c.poll()
			c.wantSettings("a", "retention.ms=1000")
		}
		p, m := c.partitions("a")[0], c.target().Mirror
		if !p.Ingest.Ending() || m.State != metadata.MirrorStateStopped || cutover && p.LeaderEpoch < 700+metadata.EpochGapAfterIngest {
			t.Errorf("cut-over %v: %+v, %+v", cutover, p, m)
		}
		if state := Status(c.im, m, BrokerReports{}, StatusOptions{}).State; state != kctlmsg.MirrorStateStopping {
			t.Errorf("%s before the partitions are open", state)
		}
	}
}

func TestNewTopicsAndPartitionsJoinACutover(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1))
	c.poll()
	c.cutover(true)
	c.source = []SourceTopic{sourceTopic("a", 2), sourceTopic("b", 1)}
	c.poll()
	all := ActiveCutovers(c.im, c.target().Mirror)
	if len(all) != 1 || len(all[0].Topics) != 2 || !all[0].WholeMirror || !c.record("b").Freeze {
		t.Fatalf("%+v", all)
	}
	wantPhase := func(want metadata.IngestPhase) {
		for _, p := range slices.Concat(c.partitions("a"), c.partitions("b")) {
			if p.Ingest.Phase != want {
				t.Errorf("phase %d, want %d", p.Ingest.Phase, want)
			}
		}
	}
	wantPhase(metadata.IngestPhaseDraining)
	wantRejection(t, "in progress")(c.target().Pause())
	c.do(all[0].CancelCutover(), nil)
	wantPhase(metadata.IngestPhaseRunning)
}

func TestFreezeStoresOriginalSizeLimitUntilUnfrozen(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1, "max.message.bytes=500"), sourceTopic("b", 1, "*max.message.bytes=900"))
	c.poll()
	c.apply(c.cutover(true).MarkFrozen(c.source))
	c.source = []SourceTopic{sourceTopic("a", 1, "max.message.bytes=78"), sourceTopic("b", 1, "max.message.bytes=78")}
	c.poll()
	c.apply(c.cutover(true).MarkFrozen(c.source)) // kctl was run again
	c.wantSettings("a", "max.message.bytes=500")
	if a, b := c.record("a"), c.record("b"); a.UnfreezeTo != "500" || b.UnfreezeTo != "" || len(TopicsToUnfreeze(c.target().Mirror)) > 0 {
		t.Errorf("a: %+v, b: %+v", a, b)
	}
	c.do(c.target("a").Failover(c.now, nil), nil)
	c.do(c.target().CancelCutover(), nil)
	if thaw := TopicNames(TopicsToUnfreeze(c.target().Mirror)); !slices.Equal(thaw, []string{"b"}) {
		t.Errorf("to thaw: %v", thaw)
	}
}

func TestStoppedTopicIsWatchedForLateWritesWhileMirrorRuns(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1), sourceTopic("b", 1))
	c.poll()
	c.do(c.target("a").Failover(c.now, nil), nil) // its leader does not respond
	if len(WatchedForLateWrites(c.target().Mirror, c.now.Add(2*LateWriteWindow))) != 1 {
		t.Error("the topic is not watched")
	}
	wantNotes(t, c.target().OutdatedTopicNotes(c.source, idleInput(c.now).Ends), "the source may have received records since then")
	c.do(c.target().Failover(c.now, nil), nil)
	if len(WatchedForLateWrites(c.target().Mirror, c.now)) != 0 {
		t.Error("a lost source is watched")
	}
}

func TestLateWritesAreWatchedForADay(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1))
	c.poll()
	c.apply(c.cutover(false).CompleteCutover(c.now, idleInput(c.now).Ends))
	m := c.target().Mirror
	if len(WatchedForLateWrites(m, c.now.Add(LateWriteWindow))) != 1 ||
		len(WatchedForLateWrites(m, c.now.Add(LateWriteWindow+time.Second))) != 0 {
		t.Error("not for a day")
	}
	if late := CountLateWrites(c.im, c.record("a"), []SourcePartitionOffsets{{HighWatermark: 12}, {HighWatermark: 3}}); late != 5 {
		t.Errorf("%d late records", late)
	}
	copyOfUs := SourcePartitionOffsets{HighWatermark: 12, Epoch: int32(c.partitions("a")[0].LeaderEpoch + metadata.IngestEpochHeadroom)}
	if late := CountLateWrites(c.im, c.record("a"), []SourcePartitionOffsets{copyOfUs}); late != 0 {
		t.Errorf("%d late records in a mirror of this cluster", late)
	}
}

func TestRecoverReportsLostRecordsOrIsRejected(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 2))
	c.poll()
	c.fail("a", metadata.MirrorPartition{Cause: metadata.MirrorFailureDiverged, At: 7})
	c.apply(SyncIngestState(c.im, c.target().Mirror))
	if p := c.partitions("a"); !p[0].Ingest.HoldRetention || p[1].Ingest.HoldRetention {
		t.Fatalf("retention must spare the failed partition: %+v", p)
	}
	progress := ProgressMap{a0: {Start: 2, End: 10}, {"a", 1}: {End: 4}}
	wantRejection(t, "topic a does not exist on the source")(c.target().Recover(RecoveryInput{Source: nil, Progress: progress}))
	wantRejection(t, "unknown which records would be removed")(c.target().Recover(RecoveryInput{Source: c.source, Progress: nil}))
	losses := c.do(c.target().Recover(RecoveryInput{Source: c.source, Progress: progress})).Losses
	if p := c.partitions("a")[0]; len(losses) != 1 || losses[0].From != 7 || losses[0].To != 10 || p.Rewind.To != 7 ||
		p.Ingest.HoldRetention || len(c.record("a").Partitions) > 0 {
		t.Errorf("%+v, %+v", losses, p)
	}

	c.source[0].ID = uuid.UUID{99}
	c.fail("a", metadata.MirrorPartition{Cause: metadata.MirrorFailureTopicGone, FromScratch: true})
	protected := c.target()
	protected.Defaults = &config.Layers{Static: map[string]string{config.ProtectedTopicsKey: "a"}}
	if _, err := protected.Recover(RecoveryInput{Source: c.source, Progress: progress}); err == nil ||
		!strings.Contains(err.Error(), config.ProtectedTopicsKey) {
		t.Errorf("replacing a protected topic: %v", err)
	}
	a, err := c.target().Recover(RecoveryInput{Source: c.source, Progress: progress})
	losses = c.do(a, err).Losses
	if len(losses) != 2 || !losses[1].FromScratch || losses[0].From != 2 || len(a.ToReplace) != 1 {
		t.Fatalf("a replaced topic: %+v", losses)
	}
	c.apply(metadata.DeleteTopic{ID: a.ToReplace[0].ID})
	c.poll()
	if now := c.record("a"); now.ID != c.source[0].ID || now.SourceID != now.ID || len(now.Partitions) > 0 {
		t.Errorf("the new copy: %+v", now)
	}
}

func TestUnselectedTopicStaysPaused(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1), sourceTopic("b", 1))
	c.poll()
	c.do(c.target().Alter(map[string]string{TopicsExclude: "b"}))
	c.do(c.target().Pause())
	wantRejection(t, "is paused")(c.target("a").StartCutover(c.now, false, metadata.CutoverDeleteAll))
	if resumed := c.do(c.target().Resume()).Topics; !slices.Equal(resumed, []string{"a"}) {
		t.Errorf("resumed %v", resumed)
	}
	wantRejection(t, "no longer matches")(c.target().StartCutover(c.now, false, metadata.CutoverDeleteAll))
	wantRejection(t, "topic a is still being mirrored")(c.target().Delete())
}

func TestMirrorLagIsUnknownIfAnyPartitionLagIsUnknown(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 2))
	c.poll()
	g := BrokerReports{Progress: ProgressMap{a0: {Known: true, HighWatermark: 4, LagRecords: 30, RecordsPerSecond: 10}}}
	if s := Status(c.im, c.target().Mirror, g, StatusOptions{}); s.LagRecords != -1 || s.LagMs != -1 || s.LeftMs != -1 {
		t.Errorf("%+v", s.MirrorLag)
	}
	g.Progress[TopicPartition{"a", 1}] = Progress{Known: true, HighWatermark: 1, LagRecords: 10, Lag: time.Second}
	want := kctlmsg.MirrorLag{LagRecords: 40, LagMs: 1000, Records: 5, RecordsPerSecond: 10, LeftMs: 4000}
	if s := Status(c.im, c.target().Mirror, g, StatusOptions{}); s.MirrorLag != want {
		t.Errorf("%+v", s.MirrorLag)
	}
}

func TestDeleteListsOnlyRemainingTopics(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1), sourceTopic("b", 1))
	c.poll()
	c.apply(c.cutover(false).CompleteCutover(c.now, map[string][]SourcePartitionOffsets{"a": {{}}, "b": {{}}}))
	c.apply(metadata.DeleteTopic{ID: c.record("b").ID})
	if kept := c.do(c.target().Delete()).Topics; len(kept) != 1 || kept[0] != "a" {
		t.Errorf("the topics %v are said to stay", kept)
	}
}
