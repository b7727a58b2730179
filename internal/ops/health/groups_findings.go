package health

import (
	"cmp"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// The ids of the findings that each represent one kind of Diagnosis, so that no other problem of
// the group can hide them.
const (
	groupStoppedID     = "group-stopped"
	groupLostID        = "group-lost-records"
	offsetsExpiringID  = "offsets-expiring"
	recordsDiscardedID = "records-given-up"
)

func hasOwnFinding(s Diagnosis) bool { return s.findingID != "" }

// GroupProblem returns what the check group-trouble reports about a group: its most urgent warning,
// and whether it is throttled. It excludes diagnoses that have a finding of their own.
func GroupProblem(p kctlmsg.GroupProgress) (s Diagnosis, ok bool) {
	all := slices.DeleteFunc(allDiagnoses(p), hasOwnFinding)
	if len(all) == 0 {
		return s, false
	}
	if i := slices.IndexFunc(all, func(s Diagnosis) bool { return s.skipsRecords }); i >= 0 {
		return all[i], true // unlike a past loss, this one can still be prevented
	}
	s = all[0]
	throttled := slices.IndexFunc(all, func(s Diagnosis) bool { return s.Reason == ReasonThrottled })
	if throttled > 0 { // the limit is the likely cause
		s.Text, s.Advice = s.Text+" "+all[throttled].Text, all[throttled].Advice
	}
	return s, s.Severity == Warning || throttled >= 0
}

// GroupHasFinding reports whether any check produces a finding about a group.
func GroupHasFinding(p kctlmsg.GroupProgress) bool {
	_, hasProblem := GroupProblem(p)
	return hasProblem || slices.ContainsFunc(allDiagnoses(p), hasOwnFinding)
}

// groupProblems returns a finding for each group with a problem. For a group without members the
// severity is only Info, because every short-lived test consumer leaves such a group behind. The
// same holds for a group that is throttled and has no other problem.
//
// Some problems are warnings even without members: an offset beyond the log end, which no test
// consumer causes; records lost by a long-running service or a periodic job; a rebalance loop; and
// a share group on a compacted topic, where compaction deletes records while the consumers are
// away.
func groupProblems(s *Snapshot) (out []Finding) {
	for _, p := range s.Groups {
		first, ok := GroupProblem(p)
		if !ok {
			continue
		}
		f := groupFinding(p, first)
		matters := p.Members > 0 || first.skipsRecords || first.Reason == ReasonCompacted || first.Reason == ReasonRebalancing ||
			f.Loss && p.Activity.IsEstablishedGroup() && !p.Replaced
		if !matters || first.Severity != Warning {
			f.Severity = Info
		}
		out = append(out, f)
	}
	return out
}

// groupsWithDiagnosis returns the check function for a finding that represents one kind of
// Diagnosis.
func groupsWithDiagnosis(id string) func(*Snapshot) []Finding {
	return func(s *Snapshot) (out []Finding) {
		for _, p := range s.Groups {
			all := allDiagnoses(p)
			if i := slices.IndexFunc(all, func(s Diagnosis) bool { return s.findingID == id }); i >= 0 {
				out = append(out, groupFinding(p, all[i]))
			}
		}
		return out
	}
}

func groupFinding(p kctlmsg.GroupProgress, s Diagnosis) Finding {
	if s.Reason == ReasonStuck || s.Reason == ReasonNoMembers || s.Reason == ReasonFallingBehind {
		if causes := rebalancing(p); len(causes) > 0 && s.Severity == Warning {
			s.Text += " " + causes[0].Text
			s.Advice = strings.TrimSuffix(causes[0].Advice+"; "+s.Advice, "; ")
		}
	}
	return Finding{
		Severity: s.Severity, Subject: "group " + displayName(p.Group), Group: p.Group, Topic: s.Topic,
		Evidence: s.Text, Loss: s.Reason == ReasonRecordsLost,
		Fix: cmp.Or(s.Advice, "run "+humanize.Command("`kctl group describe %s`", groupArgument(p.Group))+" for details"),
	}
}

// groupsLeftOut reports the groups whose lag was not measured, because the measurement budget was
// exhausted. That is not a MissingInput, because it lasts for as long as applications leave unused
// groups behind, and the other groups are still checked.
func groupsLeftOut(s *Snapshot) []Finding {
	if s.GroupsLeftOut == 0 {
		return nil
	}
	f := Finding{
		Severity: Info, Subject: theCluster,
		Evidence: "the lag of " + humanize.Count(s.GroupsLeftOut, "group") + " is not monitored, because the cluster " +
			"has too many groups; ",
		Fix: "run `kctl group list` to see the lag of every group, and delete the groups that are no longer used",
	}
	if s.LiveGroupsLeftOut == 0 {
		f.Evidence += "none of the unmonitored groups has active members"
	} else {
		f.Evidence += "this includes " + humanize.Count(s.LiveGroupsLeftOut, "group") + " with active members"
		f.Severity, f.Fix = Warning, "add brokers, or subscribe the groups to fewer topics"
	}
	return []Finding{f}
}

// WithoutGroupChecks removes the checks that measure all groups, which is expensive in a large
// cluster.
func WithoutGroupChecks(checks []Check) []Check {
	return slices.DeleteFunc(slices.Clone(checks), func(c Check) bool { return c.Needs&SnapshotGroups != 0 })
}
