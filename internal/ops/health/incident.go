package health

import (
	"slices"
	"strings"
)

// An incident is one trouble from its beginning to its end. Meanwhile its findings may change their
// id, their severity and their brokers, and one examination may have several of them. The chat and
// the history follow incidents, so that they tell no end while the trouble goes on.

// incidentFamily lists the ids that one incident can have.
type incidentFamily struct {
	ids []string
	// escalates says that each id is worse than the one before it, also at the same severity.
	escalates bool
	// ignoresSubject says that the subjects only tell where the trouble shows at the moment.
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

// shiftingSubjectIDs are the other findings whose subjects list brokers, or follow leaders and coordinators.
var shiftingSubjectIDs = []string{
	"link-impaired", "certificate-refused", "background-failing", "readers-stuck", "registry-full", "dropped-early",
}

func (f Finding) incidentFamily() incidentFamily {
	if i := slices.IndexFunc(incidentFamilies, func(k incidentFamily) bool { return slices.Contains(k.ids, f.ID) }); i >= 0 {
		return incidentFamilies[i]
	}
	return incidentFamily{ids: []string{f.ID}, ignoresSubject: slices.Contains(shiftingSubjectIDs, f.ID)}
}

// IncidentKey is the same for all findings of one incident. It leaves out Topic, which is only an example
// unless the subject names it. Brokers store keys, and exchange them with other releases.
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

// Urgency orders the findings of one incident: it is news when it rises. It is above 0.
func (f Finding) Urgency() int {
	const perSeverity = 10
	n := 1 + perSeverity*slices.Index([]Severity{Info, Warning, Critical}, f.Severity) + oneIf(f.Loss)
	if k := f.incidentFamily(); k.escalates {
		n += slices.Index(k.ids, f.ID)
	}
	return n
}

// NeedsAttention reports whether the finding asks for a person.
func (f Finding) NeedsAttention() bool { return f.Severity != Info && !f.Accepted }
