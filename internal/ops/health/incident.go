package health

import (
	"slices"
	"strings"
)

// An incident is one problem from its beginning to its end. During that time its findings may
// change their id, their severity and their brokers, and one run of the checks may produce several
// of them. The webhook and the event history track incidents, so that they do not report a problem
// as resolved while it continues.

// incidentFamily lists the ids that one incident can have.
type incidentFamily struct {
	ids []string
	// escalates indicates that each id is worse than the one before it, even at the same severity.
	escalates bool
	// ignoresSubject indicates that the subject shows only where the problem currently appears, so
	// it is not part of the incident key.
	ignoresSubject bool
}

var stalledGroupIDs = []string{"group-trouble", groupStoppedID}

var incidentFamilies = []incidentFamily{
	{ids: stalledGroupIDs, ignoresSubject: true},
	{ids: []string{"disk-filling", dirFullID}, escalates: true, ignoresSubject: true},
	{ids: []string{"certificate-expiring", "certificate-expired"}, escalates: true, ignoresSubject: true},
	{ids: []string{"upload-behind", "upload-failing", "store-halted"}, ignoresSubject: true},
	{ids: []string{"mirror-behind", "mirror-stalled", "mirror-source-down"}, escalates: true, ignoresSubject: true},
	{ids: []string{"backup-failing", "backup-overdue"}},
	{ids: []string{"broker-impaired", brokerDownID}},
	{ids: []string{"dir-stalled", "dir-offline"}, escalates: true},
	{ids: []string{"under-min-isr", leaderlessID}, escalates: true},
}

// shiftingSubjectIDs lists the other findings whose subject can change during an incident, because
// it lists brokers, or follows leaders and coordinators.
var shiftingSubjectIDs = []string{
	"link-impaired", "certificate-refused", "background-failing", "readers-stuck", "registry-full", "dropped-early",
}

func (f Finding) incidentFamily() incidentFamily {
	if i := slices.IndexFunc(incidentFamilies, func(k incidentFamily) bool { return slices.Contains(k.ids, f.ID) }); i >= 0 {
		return incidentFamilies[i]
	}
	return incidentFamily{ids: []string{f.ID}, ignoresSubject: slices.Contains(shiftingSubjectIDs, f.ID)}
}

// IncidentKey returns a key that is the same for all findings of one incident. It omits Topic,
// which is only an example unless the subject names it. Brokers store these keys and exchange them
// with other releases, so the format must not change.
func (f Finding) IncidentKey() string {
	k := f.incidentFamily()
	parts := []string{k.ids[0], f.baseSubject(), f.Group, f.Mirror}
	if k.ignoresSubject || f.Weakness && f.Topic == "" {
		parts[1] = ""
	}
	if f.Kind != "" {
		parts = append(parts, f.Kind)
	}
	return strings.Join(parts, "\x00")
}

// Urgency ranks the findings of one incident. An increase is worth a new notification. The result
// is always positive.
func (f Finding) Urgency() int {
	const perSeverity = 10
	n := 1 + perSeverity*slices.Index([]Severity{Info, Warning, Critical}, f.Severity) + oneIf(f.Loss)
	if k := f.incidentFamily(); k.escalates {
		n += slices.Index(k.ids, f.ID)
	}
	return n
}

// NeedsAttention reports whether the finding should alert an operator: it is a warning or critical,
// and is not accepted.
func (f Finding) NeedsAttention() bool { return f.Severity != Info && !f.Accepted }
