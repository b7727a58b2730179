package events

import (
	"time"

	"github.com/karstlog/karst/ops/health"
	"github.com/karstlog/karst/protocol/private"
)

// FromFinding returns the event of a finding's beginning or end.
func FromFinding(kind private.EventKind, id string, at time.Time, f health.Finding) private.Event {
	return f.ToEvent(private.Event{ID: id, Kind: kind, Time: at})
}
