package events

import (
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestMergeDeduplicatesEventsAndReportsClockSkew(t *testing.T) {
	withLog(t, func(r *logFixture) {
		r.shift = time.Hour
		r.restart()
		r.log.Append(kctlmsg.Event{ID: "x", Kind: kctlmsg.EventKindFindingBegan, Text: "again"})
		r.log.Append(kctlmsg.Event{ID: "x", Kind: kctlmsg.EventKindFindingEnded, Text: "ended"})
		own := kctlmsg.Event{ID: "x", Kind: kctlmsg.EventKindFindingBegan, Time: time.Now(), Text: "began"}
		all := kctlmsg.MergeEvents(pageFromWire(1, r.log.respond(&wire.PbReadEvents{}), time.Now()),
			kctlmsg.EventPage{Events: []kctlmsg.Event{own}})
		if textsOf(all) != "began ended" || !slices.Equal(reasonsOf(all), []kctlmsg.EventGapReason{kctlmsg.EventGapClockSkew}) {
			r.Errorf("%+v", all)
		}
	})
}
