package mirrorops

import (
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestCaughtUpFailsIfAFreshPollFindsAnUnmirroredTopic(t *testing.T) {
	m := kctlmsg.Mirror{
		State: kctlmsg.MirrorStateFailed, PolledMs: 5000,
		Skipped: []kctlmsg.MirrorNote{{Text: "harmless"}, {Kind: kctlmsg.MirrorNoteTopicNotMirrored, Text: "topic u has no copy"}},
	}
	if _, err := CaughtUp(m, 0, time.Second); err != nil {
		t.Errorf("a poll from before the wait: %v", err)
	}
	if _, err := CaughtUp(m, 0, time.Minute); err == nil || !strings.Contains(err.Error(), "topic u has no copy") {
		t.Errorf("a poll during the wait: %v", err)
	}
	if notes := NotMirroredNotes(m.MirrorMetadata); len(notes) != 2 || notes[0].Kind != "uncopied" {
		t.Errorf("got the notes %v", notes)
	}
	if done, _ := CaughtUp(kctlmsg.Mirror{Topics: []kctlmsg.MirrorTopic{{}}, PolledMs: -1}, 0, 0); done {
		t.Error("a mirror has caught up before the source's topics are known")
	}
}

func TestMirrorWithoutTopicsOrWithOutdatedOnesHasNotCaughtUp(t *testing.T) {
	m := kctlmsg.Mirror{State: kctlmsg.MirrorStateMirroring, PolledMs: 500}
	_, later := CaughtUp(m, 0, time.Second)
	if done, err := CaughtUp(m, 0, 0); done || err != nil || later == nil {
		t.Error("a mirror without topics must fail the wait at its next poll")
	}
	m = mirrorIn(kctlmsg.MirrorStateMirroring)
	m.OutdatedTopics = 1
	if _, err := CaughtUp(m, 1000, 0); err == nil {
		t.Error("an outdated topic does not fail the wait")
	}
}
