package verify

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestGroupOffsetFindings(t *testing.T) {
	const none, adoptedAt = -1, 1000
	byMirror := func(at int64) kctlmsg.GroupLag {
		return kctlmsg.GroupLag{Committed: at, CommittedMs: 2000, End: 100, Mirrored: new(true)}
	}
	byClient := func(at, ms int64) kctlmsg.GroupLag {
		return kctlmsg.GroupLag{Committed: at, CommittedMs: ms, End: 100, Mirrored: new(false)}
	}
	missing := kctlmsg.GroupLag{Committed: none}
	running := kctlmsg.MirrorTopic{State: kctlmsg.MirrorStateMirroring}
	adopted := kctlmsg.MirrorTopic{State: kctlmsg.MirrorStateMirroring, AdoptedAtMs: adoptedAt}
	cutOver := kctlmsg.MirrorTopic{State: kctlmsg.MirrorStateStopped, Ends: []int64{90}}
	for _, c := range []struct {
		name   string
		topic  kctlmsg.MirrorTopic
		source []int64 // in each round
		here   kctlmsg.GroupLag
		want   kctlmsg.MirrorFindingKind
	}{
		{"equal", running, []int64{5}, byMirror(5), ""},
		{"missing", running, []int64{5}, missing, kctlmsg.MirrorFindingDiffers},
		{"behind", running, []int64{7, 7}, byMirror(5), kctlmsg.MirrorFindingDiffers},
		{"rewound at the source", running, []int64{3}, byMirror(5), kctlmsg.MirrorFindingDiffers},
		{"left out by the source", running, []int64{none}, byMirror(5), kctlmsg.MirrorFindingIncomplete},
		{"trailing a consumer", running, []int64{4, 9}, byMirror(5), ""},
		{"far behind a consumer", running, []int64{7, 9}, byMirror(5), kctlmsg.MirrorFindingIncomplete},
		{"at the end of the copy", running, []int64{120}, byMirror(100), kctlmsg.MirrorFindingIntended},
		{"waiting for records", running, []int64{120}, byMirror(80), kctlmsg.MirrorFindingIncomplete},
		{"this cluster's own", running, []int64{none}, byClient(5, 2000), kctlmsg.MirrorFindingIntended},
		{"tested here", running, []int64{3}, byClient(5, 2000), kctlmsg.MirrorFindingDiffers},
		{"from before the adoption", adopted, []int64{3}, byClient(5, 500), kctlmsg.MirrorFindingDiffers},
		{"tested here after the adoption", adopted, []int64{3}, byClient(5, 2000), kctlmsg.MirrorFindingDiffers},
		{"read on after the cut-over", cutOver, []int64{3}, byClient(5, 2000), ""},
		{"rewound after the cut-over", cutOver, []int64{7}, byClient(5, 2000), kctlmsg.MirrorFindingChanged},
		{"deleted after the cut-over", cutOver, []int64{7}, missing, kctlmsg.MirrorFindingChanged},
		{"cleaned up at the source", cutOver, []int64{none}, byMirror(5), ""},
		{"a forgotten consumer", cutOver, []int64{7}, byMirror(5), kctlmsg.MirrorFindingDiffers},
	} {
		c.topic.Name = "t"
		check := Job{Mirror: kctlmsg.Mirror{Topics: []kctlmsg.MirrorTopic{c.topic}}}.newOffsetCheck()
		tp, here := ops.TopicPartition{Topic: "t"}, localGroup{}
		if c.here.Committed != none {
			here.offsets = map[ops.TopicPartition]kctlmsg.GroupLag{tp: c.here}
		}
		var found []finding
		for _, offset := range c.source {
			source := sourcecluster.NewGroup("g", false)
			if offset != none {
				source.Topics = map[string]bool{"t": true}
				at := group.Position{Offset: offset}
				source.Offsets[group.TopicPartition(tp)] = mirror.SourceGroupOffset{Position: at}
			}
			found = check.compareGroup("g", source, here, mirror.Origins{})
		}
		if found = append(found, finding{}); found[0].Kind != c.want {
			t.Errorf("%s: %+v, want %q", c.name, found[0], c.want)
		}
	}
}

func TestOnlyPersistentDifferencesAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		deadline, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		began := time.Now()
		compare := func(context.Context) (found []finding, _ error) {
			keys := []string{"stuck", "polled"}
			if time.Since(began) > 10*time.Second {
				keys[1] = "changed later"
			}
			for _, key := range keys {
				found = append(found, finding{kctlmsg.MirrorFindingDiffers.NewFinding("%s", key), key})
			}
			return append(found, finding{MirrorFinding: kctlmsg.MirrorFindingIntended.NewFinding("a note")}), nil
		}
		found, _ := compareUntilStable(t.Context(), deadline.Done(), CategoryGroupOffsets, compare)
		if r := resultOf(found); r.Outcome != OutcomeDifferent || !slices.Equal(r.Notes, []string{"stuck", "a note"}) {
			t.Errorf("%+v", r)
		}
	})
}

func TestPartiallyFailedComparisonHidesNoDifference(t *testing.T) {
	over := make(chan struct{})
	close(over)
	differs, unread := finding{kctlmsg.MirrorFindingDiffers.NewFinding("offset"), "offset"}, failureFinding("g", kerr.NotCoordinator)
	for _, comparers := range [][]finding{{differs, unread}, {unread, differs}} {
		n := -1
		found, _ := compareUntilStable(t.Context(), over, CategoryGroupOffsets, func(context.Context) ([]finding, error) {
			n++
			return []finding{comparers[min(n, 1)]}, nil
		})
		if resultOf(found).Outcome == OutcomeEqual {
			t.Errorf("the looks %+v end as equal", comparers)
		}
	}
}
