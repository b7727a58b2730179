package control_test

import (
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/mirror/link/internal/linktest"
)

// The change may have been a pause, in which the coordinators have skipped the topic.
func TestRoundOfOffsetsCountsOnlyIfTheMirrorHasNotChanged(t *testing.T) {
	r := newRig(t)
	var rounds atomic.Int64
	undo := linktest.Script(r.source, func(int32, *kmsg.ListGroupsResponse) {
		if metadata.MirrorsOf(r.Quorum.Image()).Len() == 0 {
			return // its creation lists the groups too
		}
		m := r.Target()
		change := mirror.Edit(m.Image, m.Mirror, m.Topics, func(mt *metadata.MirrorTopic) { mt.Adopted.Millis++ })
		_ = r.Quorum.Propose(t.Context(), change) // only another change refuses it
		rounds.Add(1)
	})
	r.mirror()
	enough := rounds.Load() + 10
	testkit.Eventually(t, "some rounds", func() bool { return rounds.Load() >= enough })
	if !r.status().OffsetsDue {
		t.Error("the offsets count as copied")
	}
	undo()
	testkit.Eventually(t, "a round that counts", func() bool { return !r.status().OffsetsDue })
}
