package events

import (
	"time"

	"github.com/karstlog/karst/ops/health"
	"github.com/karstlog/karst/protocol/private"
)

// OfFinding returns the event of a finding's beginning or end.
func OfFinding(kind private.EventKind, id string, at time.Time, f health.Finding) private.Event {
	return private.Event{
		ID: id, Kind: kind, Time: at, Name: f.ID, Severity: string(f.Severity), Subject: f.Subject, Text: f.Evidence,
		Fix: f.Fix, Topic: f.Topic, Group: f.Group, Mirror: f.Mirror, Setting: f.Setting, Cause: f.Cause,
		Weakness: f.Weakness,
	}
}

// Finding is the reverse of OfFinding.
func Finding(e private.Event) health.Finding {
	return health.Finding{
		ID: e.Name, Severity: health.Severity(e.Severity), Subject: e.Subject, Evidence: e.Text, Fix: e.Fix,
		Topic: e.Topic, Group: e.Group, Mirror: e.Mirror, Setting: e.Setting, Cause: e.Cause, Weakness: e.Weakness,
	}
}
