package control_test

import (
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/mirror/internal/mirrortest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// The coordinators skip a topic while it is paused.
func TestOffsetSyncInterruptedByPauseDoesNotCount(t *testing.T) {
	r := newFixture(t).mirror()
	copied := func() bool { return !r.status().OffsetsDue }
	testkit.Eventually(t, "the first round", copied)
	var rounds atomic.Int64
	undo := mirrortest.InterceptResponses(r.source, func(int32, *kmsg.ListGroupsResponse) {
		if rounds.Add(1) > 1 && copied() {
			t.Error("the offsets count as copied")
		}
		for _, action := range []kctlmsg.MirrorAction{kctlmsg.MirrorActionPause, kctlmsg.MirrorActionResume} {
			if _, err := r.try(kctlmsg.ChangeMirrorRequest{Action: action, Topics: []string{"t"}}); err != nil {
				t.Error(err)
			}
		}
	})
	testkit.Eventually(t, "some rounds", func() bool { return rounds.Load() >= 10 })
	undo()
	testkit.Eventually(t, "a round that counts", copied)
}
