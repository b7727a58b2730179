package metasync_test

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/internal/mirrortest"
	"github.com/karstlog/karst/internal/util/uuid"
)

func (r fixture) deleteGroup(id string) {
	r.source.WithState(func(st *mirrortest.State) { delete(st.Groups, id) })
}

// commitLocally commits an offset of t as a client did at a time.
func (r fixture) commitLocally(id string, offset int64, leaderEpoch int32, when time.Time) {
	r.t.Helper()
	o := group.OffsetToCommit{
		Topic: "t", TopicID: r.TopicSelection().Topics[0].ID, Offset: offset, LeaderEpoch: leaderEpoch,
		CommitTime: when.UnixMilli(),
	}
	done := make(chan error, 1)
	r.Groups.Call(id, &group.CommitRequest{Generation: -1, Retention: -1, Offsets: []group.OffsetToCommit{o}},
		func(_ group.Response, err error) { done <- err })
	r.must(<-done)
}

// adopt marks t as adopted now, and returns an earlier time.
func (r fixture) adopt() (before time.Time) {
	t, now := r.TopicSelection(), time.Now()
	r.Propose(mirror.EditTopics(t.Image, t.Mirror, t.Topics, func(mt *metadata.MirrorTopic) {
		mt.Adopted.Millis = now.UnixMilli()
	}))
	return now.Add(-time.Minute)
}

// loseAndRecover replaces the source's records from offset 3 on by others, and recovers.
func (r fixture) loseAndRecover(values ...string) {
	r.t.Helper()
	r.source.WithPartition("t", 0, func(p *mirrortest.Partition) {
		p.Truncate(3)
		p.ElectLeader(0)
		p.Write(values...)
	})
	r.AwaitFailed("t", 0)
	t := r.TopicSelection()
	source := []mirror.SourceTopic{{Name: "t", ID: t.Topics[0].SourceID, Epochs: []int32{1}}}
	a, err := t.Recover(mirror.RecoveryInput{Source: source, Progress: mirror.ProgressMap{{Topic: "t"}: {End: 5}}})
	r.must(err)
	r.Propose(a.Change)
	r.AwaitCopied("t", 0, int64(3+len(values)))
}

func (r fixture) beginCutover() {
	r.t.Helper()
	cutover, err := r.TopicSelection().StartCutover(time.Now().Add(time.Hour), false, metadata.CutoverDeleteAll)
	r.must(err)
	r.Propose(cutover.Change)
}

func TestOffsetsDeletedAtSourceAreRemovedAfterControllerChange(t *testing.T) {
	r := newFixture(t, nil)
	for _, id := range []string{"deleted", "expired", "last", "stays"} {
		r.setGroup(id, mirrortest.Group{Offsets: at(2)})
	}
	r.wantOffset("deleted", 2)
	r.commitLocally("local", 1, -1, time.Now())
	r.deleteGroup("deleted")
	r.setGroup("expired", mirrortest.Group{})
	r.syncer = r.MetaSync.NewSyncer(mirrortest.MirrorName)
	r.wantOffset("deleted", -1)
	r.wantOffset("expired", -1)
	r.deleteGroup("last")
	r.wantFinish()
	r.must(r.Groups.EachGroup(func(g *group.Group) {
		if g.ID() != "stays" && g.ID() != "local" {
			t.Errorf("group %s is still listed", g.ID())
		}
	}))
	r.wantOffset("stays", 2)
	r.wantOffset("local", 1)
}

// Older releases stored mirrors without KeepOrigins, as the fixture does.
func TestMirrorOfAnOlderReleaseStartsToRecordItsGroups(t *testing.T) {
	r := newFixture(t, nil)
	if r.Quorum.Image().Security().FeatureInUse(metadata.FeatureMirrorOrigins) {
		t.Fatal("the cluster already records origins")
	}
	r.setGroup("g", mirrortest.Group{Offsets: at(2)})
	r.wantOffset("g", 2)
	if topic, _ := r.TopicSelection().Mirror.Topic("t"); !slices.Equal(topic.Groups, []string{"g"}) {
		t.Errorf("the recorded groups are %q", topic.Groups)
	}
}

func TestOffsetStaysUnlessTheSourceConfirmsItsRemoval(t *testing.T) {
	topic := func(edit func(*kmsg.MetadataResponseTopic)) func(fixture) {
		return func(r fixture) {
			mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.MetadataResponse) {
				for i := range resp.Topics {
					if *resp.Topics[i].Topic == "t" {
						edit(&resp.Topics[i])
					}
				}
			})
		}
	}
	for name, obstacle := range map[string]func(fixture){
		"a hidden topic":   topic(func(t *kmsg.MetadataResponseTopic) { t.ErrorCode = kerr.TopicAuthorizationFailed.Code }),
		"a deleted topic":  topic(func(t *kmsg.MetadataResponseTopic) { t.ErrorCode = kerr.UnknownTopicOrPartition.Code }),
		"a replaced topic": topic(func(t *kmsg.MetadataResponseTopic) { t.TopicID = uuid.UUID{9} }),
		"a hidden group": func(r fixture) {
			r.setGroup("g", mirrortest.Group{Err: kerr.GroupAuthorizationFailed})
			mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.ListGroupsResponse) { resp.Groups = nil })
		},
		"a partial list": func(r fixture) {
			mirrortest.InterceptResponses(r.source, func(broker int32, resp *kmsg.ListGroupsResponse) {
				resp.ErrorCode = int16(broker) * kerr.CoordinatorLoadInProgress.Code
			})
		},
		"a member here": func(r fixture) { r.join("g") },
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t, nil)
			r.setGroup("g", mirrortest.Group{Offsets: at(2)})
			r.wantOffset("g", 2)
			r.deleteGroup("g")
			obstacle(r)
			r.syncer = r.MetaSync.NewSyncer(mirrortest.MirrorName)
			_ = r.syncer.SyncGroups(t.Context(), r.client) // only the partial list is an error
			waiting, err := r.syncer.FinalSync(t.Context(), r.client, []string{"t"})
			if got := r.CommittedOffset("g", "t"); got != 2 {
				t.Errorf("the group is at %d, want 2", got)
			}
			if len(waiting) == 0 && err == nil && name != "a member here" {
				t.Error("a cut-over would not wait")
			}
		})
	}
}

func TestSourceOffsetWinsInAdoptedTopicAndNoGroupSkipsRecords(t *testing.T) {
	r := newFixture(t, map[string]string{mirror.GroupsExclude: "excluded"})
	before := r.adopt()
	for id, offset := range map[string]int64{"app": 5, "only here": 5, "excluded": 4, "behind": 1} {
		r.commitLocally(id, offset, 0, before)
	}
	r.commitLocally("left running", 5, 0, time.Now())
	r.loseAndRecover("w", "x", "y", "z")
	r.commitLocally("moved", 6, 1, time.Now())
	for _, id := range []string{"app", "left running", "moved"} {
		r.setGroup(id, mirrortest.Group{Offsets: at(4)})
	}
	for id, want := range map[string]int64{
		"app": 4, "left running": 4, "moved": 6, "only here": 3, "excluded": 3, "behind": 1,
	} {
		r.wantOffset(id, want)
	}
	r.wantNotes(r.syncer.Report().Skipped, `"behind" has no offset for t-0 on the source and will resume at 1`,
		`"excluded" has no offset`, `"only here" has no offset`, `"moved" has committed here and stays at offset 6`)

	r.setGroup("only here", mirrortest.Group{Offsets: at(2)})
	r.wantOffset("only here", 2)
}

func TestSyncNeedsRetryWhileGroupHasPreAdoptionMembers(t *testing.T) {
	r := newFixture(t, nil)
	r.commitLocally("g", 1, 0, r.adopt())
	r.join("g")
	for _, c := range []struct {
		source int64
		due    bool
	}{{4, true}, {1, false}} {
		r.setGroup("g", mirrortest.Group{Offsets: at(c.source)})
		r.wantOffset("g", 1)
		if r.syncer.NeedsRetry() != c.due {
			t.Errorf("with the source at %d, the report is %+v", c.source, r.syncer.Report())
		}
	}
}

func TestSyncNeedsRetryWhileMembersHoldOffsetPastTruncation(t *testing.T) {
	r := newFixture(t, nil)
	r.commitLocally("only here", 5, 0, r.adopt())
	r.join("only here")
	r.loseAndRecover("w", "x", "y", "z")
	r.wantOffset("only here", 5)
	r.wantNotes(r.syncer.Report().Skipped, "while it has members in this cluster")
	if !r.syncer.NeedsRetry() {
		t.Error("the round counts as complete")
	}
}

func TestSyncNeedsRetryWhilePreAdoptionTransactionIsOpen(t *testing.T) {
	r := newFixture(t, nil)
	before := r.adopt()
	for id, when := range map[string]time.Time{"old": before, "new": time.Now()} {
		r.setGroup(id, mirrortest.Group{Offsets: at(4)})
		r.commitLocally(id, 1, 0, before)
		r.must(r.Groups.WithGroup(id, func(g *group.Group) {
			g.ApplyTxn(7, &group.OffsetRecord{Topic: "t", Offset: &group.Offset{Offset: 2, CommitTime: when.UnixMilli()}})
		}))
	}
	r.wantOffset("new", 4)
	r.wantNotes(r.syncer.Report().Skipped, `"old" is not copied yet: it has pending offsets in a transaction that has been open`)
	if !r.syncer.NeedsRetry() {
		t.Error("the round counts as complete")
	}
	r.must(r.Groups.WithGroup("old", func(g *group.Group) { g.EndTxn(7, false) }))
	r.wantOffset("old", 4)
}

func TestCutoverWaitsForMembersWithAnOffsetFromBeforeTheAdoption(t *testing.T) {
	r := newFixture(t, nil)
	before := r.adopt()
	for _, id := range []string{"app", "only here"} {
		r.commitLocally(id, 5, 0, before)
		r.join(id)
	}
	r.loseAndRecover("w", "x", "y", "z")
	r.setGroup("app", mirrortest.Group{Offsets: at(4)})
	r.wantOffset("app", 5)
	r.beginCutover()
	r.wantFinish(`"only here" has active members in this cluster and would skip records`, "would not resume from its position")
}

func TestSyncThatRacesWithCutoverKeepsCutoverNotes(t *testing.T) {
	r := newFixture(t, nil)
	r.commitLocally("only here", 1, 0, r.adopt())
	r.beginCutover()
	r.wantFinish()
	var stop sync.Once
	mirrortest.InterceptResponses(r.source, func(int32, *kmsg.ListGroupsResponse) {
		stop.Do(func() { r.Propose(r.TopicSelection().CompleteCutover(time.Now(), nil)) })
	})
	r.must(r.syncer.SyncGroups(t.Context(), r.client))
	r.wantNotes(r.syncer.Report().Skipped, `"only here" has no offset for t-0`)
}

func TestCopiedGroupsAreRecordedOnlyWhenTheyChange(t *testing.T) {
	r := newFixture(t, nil)
	r.commitLocally("only here", 1, 0, r.adopt())
	wantRecord := func(want ...string) {
		t.Helper()
		got := r.TopicSelection().Topics[0].Groups
		if !slices.Equal(got, want) {
			t.Fatalf("the groups %q are recorded, want %q", got, want)
		}
	}
	r.setGroup("g", mirrortest.Group{Offsets: at(2)})
	r.wantOffset("g", 2)
	wantRecord("g")
	version := r.TopicSelection().Mirror.Version
	r.setGroup("g", mirrortest.Group{Offsets: at(3)})
	r.wantOffset("g", 3)
	if r.TopicSelection().Mirror.Version != version {
		t.Error("a round without a new group has changed the mirror")
	}
	r.deleteGroup("g")
	r.wantOffset("g", -1)
	wantRecord()
}

func TestNamedGroupIsRequestedAndUnmatchedPatternIsReported(t *testing.T) {
	filters := map[string]string{mirror.GroupsInclude: "billing,shop-.*,g,unused"}
	r := newFixture(t, filters)
	r.setGroup("g", mirrortest.Group{Offsets: at(2)})
	r.setGroup("billing", mirrortest.Group{Err: kerr.GroupAuthorizationFailed})
	mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.ListGroupsResponse) { resp.Groups = nil })
	preview, err := r.MetaSync.Preview(t.Context(), r.client, filters, []string{"t"})
	r.must(err)
	r.wantNotes(preview.MissingPermissions, `"billing" is not copied, because the mirror's user is not authorized to describe it; grant`)
	r.wantNotes(preview.Skipped, `"shop-.*" matches no group`, `"unused" matches no group`)
	r.wantOffset("g", 2)
	r.wantFinish(`"billing" is not copied, because the mirror's user is not authorized to describe it; grant`)
	r.setGroup("billing", mirrortest.Group{Offsets: at(1)})
	r.wantOffset("billing", 1)
	r.wantFinish()
}

func TestCopiedOffsetDoesNotPointPastTruncatedLog(t *testing.T) {
	r := newFixture(t, nil)
	r.setGroup("g", mirrortest.Group{Offsets: at(5)})
	r.wantOffset("g", 5)
	r.loseAndRecover("w")
	r.wantOffset("g", 4)
}

func TestCutoverWaitsForEmptyGroupThatIsAheadOfSource(t *testing.T) {
	r := newFixture(t, nil)
	r.setGroup("g", mirrortest.Group{Offsets: at(2)})
	r.wantOffset("g", 2)
	r.commitLocally("g", 5, -1, time.Now())
	r.wantFinish("or the group will skip records")
	r.deleteGroup("g")
	r.wantFinish()
	r.wantOffset("g", 5)
}
