package health

import (
	"slices"
	"strings"
)

// An incident is one trouble from its beginning to its end. Meanwhile its findings may change their
// id, their severity and their brokers, and one examination may have several of them. The chat and
// the history follow incidents, so that they tell no end while the trouble goes on.

// family lists the ids that one incident can have.
type family struct {
	ids []string
	// worsens says that each id is worse than the one before it, also at the same severity.
	worsens bool
	// anywhere says that the subjects only tell where the trouble shows at the moment.
	anywhere bool
}

var stalledGroupIDs = []string{"group-trouble", groupStoppedID}

var families = []family{
	{ids: stalledGroupIDs, anywhere: true},
	{ids: []string{"disk-filling", dirFullID}, worsens: true, anywhere: true},
	{ids: []string{"certificate-expiring", "certificate-expired"}, worsens: true, anywhere: true},
	{ids: []string{"upload-behind", "upload-failing", "store-halted"}, anywhere: true},
	{ids: []string{"mirror-behind", "mirror-stalled", "mirror-source-down"}, worsens: true, anywhere: true},
	{ids: []string{"backup-failing", "backup-overdue"}},
	{ids: []string{"broker-impaired", brokerDown}},
	{ids: []string{"dir-stalled", "dir-offline"}, worsens: true},
	{ids: []string{"under-min-isr", leaderlessID}, worsens: true},
}

// wandering are the other findings whose subjects list brokers, or follow leaders and coordinators.
var wandering = []string{
	"link-impaired", "certificate-refused", "background-failing", "readers-stuck", "registry-full", "dropped-early",
}

func (f Finding) family() family {
	if i := slices.IndexFunc(families, func(k family) bool { return slices.Contains(k.ids, f.ID) }); i >= 0 {
		return families[i]
	}
	return family{ids: []string{f.ID}, anywhere: slices.Contains(wandering, f.ID)}
}

// Key is the same for all findings of one incident. It leaves out Topic, which is only an example
// unless the subject names it. Brokers store keys, and exchange them with other releases.
func (f Finding) Key() string {
	k := f.family()
	parts := []string{k.ids[0], f.name(), f.Group, f.Mirror}
	if k.anywhere || f.Weakness && f.Topic == "" {
		parts[1] = ""
	}
	if f.Kind != "" {
		parts = append(parts, f.Kind)
	}
	return strings.Join(parts, "\x00")
}

// Gravity orders the findings of one incident: it is news when it rises. It is above 0.
func (f Finding) Gravity() int {
	const perSeverity = 10
	n := 1 + perSeverity*slices.Index([]Severity{Info, Warning, Critical}, f.Severity) + oneIf(f.Loss)
	if k := f.family(); k.worsens {
		n += slices.Index(k.ids, f.ID)
	}
	return n
}

// Alarms reports whether the finding asks for a person.
func (f Finding) Alarms() bool { return f.Severity != Info && !f.Accepted }
