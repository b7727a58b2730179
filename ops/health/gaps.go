package health

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// NotChecked is the id of the findings about data that could not be gathered (Gap). These findings
// are reported whichever checks are chosen.
const NotChecked = "not-checked"

// HangingGap is Gap.What when the search for hanging transactions has failed.
const HangingGap = "hanging transactions"

// Gap is something that could not be gathered. The absence of a finding about it therefore proves
// nothing.
type Gap struct {
	What, Why string
	// Excused says that nothing has failed: the user lacks a permission, or the broker does not
	// support the request. That is the same at every run, so it causes no warning.
	Excused bool `json:",omitempty"`
	// Of are the parts that it leaves incomplete. None means all.
	Of Parts `json:"-"`
	// Names is as in a Finding.
	Names []Resource `json:"-"`
}

// Finding returns the finding that reports the gap. It is a warning, unless the gap is Excused.
func (g Gap) Finding() Finding {
	f := Finding{
		ID: NotChecked, Severity: Warning, Subject: g.What, Evidence: g.Why,
		Fix:   "run the check again; if the problem persists, fix the reported cause",
		Names: g.Names, gapOf: cmp.Or(g.Of, AllParts),
	}
	if g.Excused {
		f.Severity, f.Fix = Info, "this is not a failure. If a permission is missing, run the check again as a user "+
			"who has that permission. If a broker runs an older version of Karst, run the check again after upgrading"
	}
	return f
}

// LeavesUnchecked reports whether the finding is about a failure to gather one of some parts.
func (f Finding) LeavesUnchecked(parts Parts) bool { return f.Severity != Info && f.gapOf&parts != 0 }

// ungathered returns the gap of the parts that checks need, and that nobody has asked the brokers for.
func (s *Snapshot) ungathered(checks []Check) []Gap {
	gap := Gap{Why: "this information was not requested from the brokers"}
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
	return []Gap{gap}
}

// blinds reports whether a failure has kept input from a check, at either look.
func (s *Snapshot) blinds(gaps []Gap, c Check) bool {
	hits := func(g Gap) bool { return !g.Excused && (g.Of == 0 || g.Of&c.Needs != 0) }
	return slices.ContainsFunc(gaps, hits) || c.pause != nil && slices.ContainsFunc(s.latest().Gaps, hits)
}

// gapFindings returns a finding for each Gap. If the cluster has lost its quorum, they are marked
// as consequences of that loss.
func (s *Snapshot) gapFindings(gaps []Gap) (out []Finding) {
	for _, g := range gaps {
		f := g.Finding()
		if !g.Excused {
			f.brokers = s.lostMajority()
		}
		if !g.Excused && g.Of == Groups { // a coordinator that cannot write does not answer
			f.needsRoom = []int32{someBroker}
		}
		out = append(out, f)
	}
	return out
}

// BlindSpots returns the gaps that arise when only some checks are chosen. An absent broker or
// controller keeps other checks from seeing anything. If the check that reports the absence is not
// among the chosen ones, those would wrongly pass.
func (s *Snapshot) BlindSpots(checks []Check) (gaps []Gap) {
	chosen := func(id string) bool { return slices.ContainsFunc(checks, func(c Check) bool { return c.ID == id }) }
	readsMetadata := func(c Check) bool { return c.Needs&^(Logs|Disks) != 0 }
	readsBrokers := func(c Check) bool {
		aboutMembers := []string{noControllerID, "voters-missing", drainingID, "election-waits", "cluster-level"}
		return c.Needs&(Logs|Disks|Store) != 0 || c.Needs == 0 && !slices.Contains(aboutMembers, c.ID)
	}
	if len(s.Nodes) > 0 && s.Controller < 0 && !chosen(noControllerID) && slices.ContainsFunc(checks, readsMetadata) {
		gaps = append(gaps, Gap{What: "the present state of the cluster", Why: s.Stale()})
	}
	if !slices.ContainsFunc(checks, readsBrokers) {
		return gaps
	}
	for _, m := range s.Members() {
		if !m.Responded && !chosen(brokerDown) {
			gaps = append(gaps, Gap{What: BrokerSubject(m.ID), Why: "the broker did not respond"})
		}
	}
	for _, id := range slices.Sorted(maps.Keys(s.Silent)) {
		if !chosen(BrokerSilent) {
			gaps = append(gaps, Gap{What: "logs of " + BrokerSubject(id), Why: s.Silent[id]})
		}
	}
	return gaps
}
