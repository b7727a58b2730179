package events

import (
	"time"

	"github.com/karstlog/karst/ops/health"
	"github.com/karstlog/karst/protocol/private"
)

// OfFinding returns the event of a finding's beginning or end.
func OfFinding(kind private.EventKind, id string, at time.Time, f health.Finding) private.Event {
	return f.Into(private.Event{ID: id, Kind: kind, Time: at})
}
