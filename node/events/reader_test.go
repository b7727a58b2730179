package events

import (
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/protocol/private"
)

func TestMergeDeduplicatesEventsAndReportsClockSkew(t *testing.T) {
	withLog(t, func(r *logFixture) {
		r.shift = time.Hour
		r.restart()
		r.log.Append(private.Event{ID: "x", Kind: private.EventFindingBegan, Text: "again"})
		r.log.Append(private.Event{ID: "x", Kind: private.EventFindingEnded, Text: "ended"})
		own := private.Event{ID: "x", Kind: private.EventFindingBegan, Time: time.Now(), Text: "began"}
		all := private.MergeEvents(pageFromWire(1, r.log.respond(&wire.PbReadEvents{}), time.Now()),
			private.Events{Events: []private.Event{own}})
		if textsOf(all) != "began ended" || !slices.Equal(reasonsOf(all), []private.GapReason{private.GapClock}) {
			r.Errorf("%+v", all)
		}
	})
}
