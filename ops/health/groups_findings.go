package health

import (
	"cmp"
	"slices"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/protocol/private"
)

// maxGroupFindings keeps the findings about groups from burying the others.
const maxGroupFindings = 20

// Trouble returns what `kctl doctor` reports about a group: its most urgent warning, and whether it
// is throttled. Records that were given up have a finding of their own.
func Trouble(p private.GroupProgress) (s Sentence, ok bool) {
	all := slices.DeleteFunc(Explain(p), func(s Sentence) bool { return s.Reason == GaveUp })
	if len(all) == 0 {
		return s, false
	}
	if i := slices.IndexFunc(all, func(s Sentence) bool { return s.skips }); i >= 0 {
		return all[i], true // unlike a past loss, this one can still be prevented
	}
	s = all[0]
	throttled := slices.IndexFunc(all, func(s Sentence) bool { return s.Reason == Throttled })
	if throttled > 0 { // the limit is the likely cause
		s.Text, s.Advice = s.Text+" "+all[throttled].Text, all[throttled].Advice
	}
	return s, s.Severity == Warning || throttled >= 0
}

// HasFinding reports whether any check has something to say about a group.
func HasFinding(p private.GroupProgress) bool {
	_, inTrouble := Trouble(p)
	return inTrouble || len(gaveUp(p)) > 0
}

// groupsInTrouble makes a finding of each group with a problem. For a group without members its
// severity is only Info, because every experiment with a consumer leaves such a group. The same
// holds for a group that is throttled and has no other problem. No experiment leaves an offset
// beyond the end, so that is always a warning.
func groupsInTrouble(s *Snapshot) (out []Finding) {
	for _, p := range s.Groups {
		first, ok := Trouble(p)
		if !ok {
			continue
		}
		f := Finding{
			Severity: Warning, Subject: "group " + displayName(p.Group), Group: p.Group, Topic: first.Topic,
			Evidence: first.Text,
			Fix:      cmp.Or(first.Advice, commandOn("`kctl group describe %s`", groupArgument(p.Group))+" says more"),
		}
		if p.Members == 0 && !first.skips || first.Severity != Warning {
			f.Severity = Info
		}
		out = append(out, f)
	}
	return mostUrgentGroups(out)
}

func mostUrgentGroups(out []Finding) []Finding {
	Sort(out)
	if len(out) > maxGroupFindings {
		out = append(out[:maxGroupFindings], Finding{
			Severity: out[maxGroupFindings].Severity, Subject: theCluster, Fix: "`kctl group list -o wide` shows all",
			Evidence: "trouble in " + humanize.Count(len(out)-maxGroupFindings, "more group"),
		})
	}
	return out
}

// WithoutGroups leaves out the checks that measure all groups, which is costly in a large cluster.
func WithoutGroups(checks []Check) []Check {
	return slices.DeleteFunc(slices.Clone(checks), func(c Check) bool { return c.Needs&Groups != 0 })
}
