package health

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// FindingIDNotChecked is the id of the findings about data that could not be gathered (see
// MissingInput). These findings are reported regardless of which checks are selected.
const FindingIDNotChecked = "not-checked"

// InputHangingTxns is the value of MissingInput.What when the search for hanging transactions has
// failed.
const InputHangingTxns = "hanging transactions"

// MissingInput describes input of the checks that could not be gathered. The absence of a finding
// about that input therefore does not mean that it is healthy.
type MissingInput struct {
	What, Why string
	// Excused indicates that nothing has failed: the user does not have a permission, or the broker
	// does not support the request. That is the same in every run, so it causes no warning.
	Excused bool `json:",omitempty"`
	// Of is the set of snapshot parts that the gap leaves incomplete. Zero means all parts.
	Of SnapshotParts `json:"-"`
	// Names has the same meaning as Finding.Names.
	Names []Resource `json:"-"`
}

// Finding returns the finding that reports the gap. It is a warning, unless the gap is Excused.
func (g MissingInput) Finding() Finding {
	f := Finding{
		ID: FindingIDNotChecked, Severity: Warning, Subject: g.What, Evidence: g.Why,
		Fix:   "run the check again; if the problem persists, fix the reported cause",
		Names: g.Names, missingParts: cmp.Or(g.Of, AllSnapshotParts),
	}
	if g.Excused {
		f.Severity, f.Fix = Info, "this is not a failure. If a permission is missing, run the check again as a user "+
			"who has that permission. If a broker runs an older version of Karst, run the check again after upgrading"
	}
	return f
}

// IsAboutMissingInput reports whether the finding is about a failure to gather any of the given
// parts.
func (f Finding) IsAboutMissingInput(parts SnapshotParts) bool {
	return f.Severity != Info && f.missingParts&parts != 0
}

// ungatheredGaps returns a gap for the parts that the checks need but that were never requested
// from the brokers, or nil if there are none.
func (s *Snapshot) ungatheredGaps(checks []Check) []MissingInput {
	gap := MissingInput{Why: "this information was not requested from the brokers"}
	for _, c := range checks {
		gap.Of |= c.Needs &^ s.Gathered
	}
	var names []string
	for i, name := range partNames {
		if gap.Of&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	gap.What = strings.Join(names, ", ")
	switch {
	case gap.Of == 0:
		return nil
	case len(s.Nodes) == 0 && len(s.Live) > 0:
		gap.Why, gap.Excused = "only Karst brokers report this information", true
	case s.Controller < 0:
		gap.Why = "the cluster has no controller"
	}
	return []MissingInput{gap}
}

// hasIncompleteInput reports whether a failure has left a check's input incomplete, in either
// snapshot.
func (s *Snapshot) hasIncompleteInput(gaps []MissingInput, c Check) bool {
	hits := func(g MissingInput) bool { return !g.Excused && (g.Of == 0 || g.Of&c.Needs != 0) }
	return slices.ContainsFunc(gaps, hits) || c.recheckDelay != nil && slices.ContainsFunc(s.latest().Gaps, hits)
}

// gapFindings returns a finding for each gap. If the cluster has lost its quorum, they are marked
// as effects of that loss.
func (s *Snapshot) gapFindings(gaps []MissingInput) (out []Finding) {
	for _, g := range gaps {
		f := g.Finding()
		if !g.Excused {
			f.brokers = s.quorumLossCauses()
		}
		if !g.Excused && g.Of == SnapshotGroups { // a coordinator that cannot write does not respond
			f.needsSpaceOn = []int32{unknownBroker}
		}
		out = append(out, f)
	}
	return out
}

// MissingInputsFor returns the gaps that arise when only some checks are selected. An absent broker
// or controller deprives other checks of their input. If the check that reports the absence is not
// selected, those checks would wrongly pass.
func (s *Snapshot) MissingInputsFor(checks []Check) (gaps []MissingInput) {
	chosen := func(id string) bool { return slices.ContainsFunc(checks, func(c Check) bool { return c.ID == id }) }
	readsMetadata := func(c Check) bool { return c.Needs&^(SnapshotLogs|SnapshotDisks) != 0 }
	readsBrokers := func(c Check) bool {
		aboutMembers := []string{noControllerID, "voters-missing", drainingID, "election-waits", "cluster-level"}
		return c.Needs&(SnapshotLogs|SnapshotDisks|SnapshotArchive) != 0 || c.Needs == 0 && !slices.Contains(aboutMembers, c.ID)
	}
	if len(s.Nodes) > 0 && s.Controller < 0 && !chosen(noControllerID) && slices.ContainsFunc(checks, readsMetadata) {
		gaps = append(gaps, MissingInput{What: "the present state of the cluster", Why: s.StaleDataWarning()})
	}
	if !slices.ContainsFunc(checks, readsBrokers) {
		return gaps
	}
	for _, m := range s.RegisteredBrokers() {
		if !m.Responded && !chosen(brokerDownID) {
			gaps = append(gaps, MissingInput{What: FindingSubjectForBroker(m.ID), Why: "the broker did not respond"})
		}
	}
	for _, id := range slices.Sorted(maps.Keys(s.LogErrors)) {
		if !chosen(FindingIDBrokerSilent) {
			gaps = append(gaps, MissingInput{What: "logs of " + FindingSubjectForBroker(id), Why: s.LogErrors[id]})
		}
	}
	return gaps
}
