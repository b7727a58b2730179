package verify

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/mirror/link/remote"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/protocol/private"
)

func TestGroupOffsetFindings(t *testing.T) {
	const none, adoptedAt = -1, 1000
	byMirror := func(at int64) private.GroupLag {
		return private.GroupLag{Committed: at, CommittedMs: 2000, End: 100, Mirrored: new(true)}
	}
	byClient := func(at, ms int64) private.GroupLag {
		return private.GroupLag{Committed: at, CommittedMs: ms, End: 100, Mirrored: new(false)}
	}
	missing := private.GroupLag{Committed: none}
	running := private.MirrorTopic{State: private.StateMirroring}
	adopted := private.MirrorTopic{State: private.StateMirroring, AdoptedAtMs: adoptedAt}
	cutOver := private.MirrorTopic{State: private.StateStopped, Ends: []int64{90}}
	for _, c := range []struct {
		name   string
		topic  private.MirrorTopic
		source []int64 // in each look
		here   private.GroupLag
		want   private.FindingKind
	}{
		{"equal", running, []int64{5}, byMirror(5), ""},
		{"missing", running, []int64{5}, missing, private.FindingDiffers},
		{"behind", running, []int64{7, 7}, byMirror(5), private.FindingDiffers},
		{"rewound at the source", running, []int64{3}, byMirror(5), private.FindingDiffers},
		{"left out by the source", running, []int64{none}, byMirror(5), private.FindingIncomplete},
		{"trailing a consumer", running, []int64{4, 9}, byMirror(5), ""},
		{"far behind a consumer", running, []int64{7, 9}, byMirror(5), private.FindingIncomplete},
		{"at the end of the copy", running, []int64{120}, byMirror(100), private.FindingIntended},
		{"waiting for records", running, []int64{120}, byMirror(80), private.FindingIncomplete},
		{"this cluster's own", running, []int64{none}, byClient(5, 2000), private.FindingIntended},
		{"tested here", running, []int64{3}, byClient(5, 2000), private.FindingDiffers},
		{"from before the adoption", adopted, []int64{3}, byClient(5, 500), private.FindingDiffers},
		{"tested here after the adoption", adopted, []int64{3}, byClient(5, 2000), private.FindingDiffers},
		{"read on after the cut-over", cutOver, []int64{3}, byClient(5, 2000), ""},
		{"rewound after the cut-over", cutOver, []int64{7}, byClient(5, 2000), private.FindingChanged},
		{"deleted after the cut-over", cutOver, []int64{7}, missing, private.FindingChanged},
		{"cleaned up at the source", cutOver, []int64{none}, byMirror(5), ""},
		{"a forgotten consumer", cutOver, []int64{7}, byMirror(5), private.FindingDiffers},
	} {
		c.topic.Name = "t"
		check := Job{Mirror: private.Mirror{Topics: []private.MirrorTopic{c.topic}}}.newOffsetCheck()
		tp, here := ops.TopicPartition{Topic: "t"}, localGroup{}
		if c.here.Committed != none {
			here.offsets = map[ops.TopicPartition]private.GroupLag{tp: c.here}
		}
		var found []finding
		for _, offset := range c.source {
			source := remote.NewGroup("g", false)
			if offset != none {
				source.Topics = map[string]bool{"t": true}
				at := mirror.Position{Offset: offset}
				source.Offsets[group.TopicPartition(tp)] = mirror.SourceOffset{Position: at}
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
				found = append(found, finding{private.FindingDiffers.Finding("%s", key), key})
			}
			return append(found, finding{MirrorFinding: private.FindingIntended.Finding("a note")}), nil
		}
		found, _ := compareUntilStable(t.Context(), deadline.Done(), GroupOffsets, compare)
		if r := resultOf(found); r.Outcome != Different || !slices.Equal(r.Notes, []string{"stuck", "a note"}) {
			t.Errorf("%+v", r)
		}
	})
}

func TestPartiallyFailedComparisonHidesNoDifference(t *testing.T) {
	over := make(chan struct{})
	close(over)
	differs, unread := finding{private.FindingDiffers.Finding("offset"), "offset"}, failureFinding("g", kerr.NotCoordinator)
	for _, comparers := range [][]finding{{differs, unread}, {unread, differs}} {
		n := -1
		found, _ := compareUntilStable(t.Context(), over, GroupOffsets, func(context.Context) ([]finding, error) {
			n++
			return []finding{comparers[min(n, 1)]}, nil
		})
		if resultOf(found).Outcome == Equal {
			t.Errorf("the looks %+v end as equal", comparers)
		}
	}
}
