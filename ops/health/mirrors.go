package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
)

// No finding about a mirror makes the cluster unhealthy. Each such finding needs a decision or a
// change at the source cluster, and a rolling restart must not wait for that.

// mirrorLagLimit is the lag from which a mirror is reported.
const mirrorLagLimit = 5 * time.Minute

// MirrorChecks lists the checks of mirrors.
func MirrorChecks() []Check {
	check := func(id, doc string, rule func(*Snapshot, private.Mirror) []Finding) Check {
		return Check{ID: id, Doc: doc, Needs: Mirrors, run: eachMirror(rule)}
	}
	stalled := check("mirror-stalled", "mirrored partitions that cannot fetch from the source", mirrorStalled)
	stalled.pause = func(s *Snapshot) time.Duration { return pauseIf(len(stalled.run(s)) > 0) }
	return []Check{
		check("mirror-failed", "mirrored partitions that no longer match the source", eachTopic(mirrorFailed)),
		check("mirror-topic-uncopied", "topics that a mirror selects and cannot copy", mirrorUncopied),
		check("mirror-late-writes", "records written at the source after their topic's copy ended", mirrorLateWrites),
		check("mirror-source-down", "mirrors that cannot read their source", mirrorSourceDown),
		stalled,
		check("mirror-behind", "mirrors that are more than five minutes behind", mirrorBehind),
		check("mirror-paused", "mirrors that copy nothing until they are resumed", mirrorPaused),
		check("mirror-missed-records", "records that the source deleted before they were copied", eachTopic(mirrorMissed)),
		check("mirror-deletion-pending", "settings and trims at the source that will delete mirrored records",
			eachTopic(mirrorDeletionPending)),
		check("mirror-rights-missing", "permissions that a mirror lacks at its source", mirrorPermissionsMissing),
		check("mirror-schemas-differ", "mirrors whose records are decoded by other schemas here", mirrorOtherSchemas),
		check("mirror-filter-unresolved", "filters of mirrors that are empty or unresolved", mirrorFilterFaults),
		check("mirror-token-url", "mirrors that fetch tokens from a URL which is not allowed", mirrorTokenURL),
		check("mirror-incomplete", "what a mirror cannot copy, and the users to create", mirrorIncomplete),
		wideACLsCheck(),
	}
}

func eachMirror(rule func(*Snapshot, private.Mirror) []Finding) func(*Snapshot) []Finding {
	return func(s *Snapshot) (out []Finding) {
		for _, m := range s.MirrorStatus {
			for _, f := range rule(s, m) {
				f.Mirror, f.Subject = m.Name, "mirror "+m.Name
				if f.Topic != "" {
					f.Subject += ", " + f.Topic
				}
				out = append(out, f)
			}
		}
		return out
	}
}

// eachTopic applies a rule to each topic of a mirror. The rule returns the zero Finding for a
// healthy topic.
func eachTopic(rule func(private.Mirror, private.MirrorTopic) Finding) func(*Snapshot, private.Mirror) []Finding {
	return func(_ *Snapshot, m private.Mirror) (out []Finding) {
		for _, t := range m.Topics {
			if f := rule(m, t); f.Severity != "" {
				f.Topic = t.Name
				out = append(out, f)
			}
		}
		return out
	}
}

// partitionsWithError returns the partitions that have an error, and one of the errors. The
// parameter failed chooses between the partitions that have failed and those that have not.
func partitionsWithError(t private.MirrorTopic, failed bool) (ids []int32, first string) {
	for _, p := range t.Partitions {
		if p.Error != "" && (p.State == private.Failed) == failed {
			ids = append(ids, p.Partition)
			if first == "" {
				first = p.Error
			}
		}
	}
	return ids, first
}

func mirrorFailed(m private.Mirror, t private.MirrorTopic) Finding {
	ids, why := partitionsWithError(t, true)
	if len(ids) == 0 && t.State != private.Failed { // a hidden topic has only its state
		return Finding{}
	}
	return Finding{
		Severity: Critical, Evidence: fmt.Sprintf("partitions %s are FAILED and stay readable: %s", firstTenIDs(ids), why),
		Fix: fmt.Sprintf("if the source still has the topic, %s shows which records must go, and %s removes them here "+
			"and copies the source's. Otherwise, or to keep them, end the copy: %s",
			humanize.Command("`kctl mirror recover %s --topics %s --dry-run`", m.Name, onlyTopic(t.Name)),
			humanize.Command("`kctl mirror recover %s --topics %s --yes`", m.Name, onlyTopic(t.Name)), failover(m, t.Name)),
	}
}

func failover(m private.Mirror, topic string) string {
	return humanize.Command("`kctl mirror failover %s --topics %s --yes`", m.Name, onlyTopic(topic))
}

func mirrorStatus(m private.Mirror) string {
	return humanize.Command("`kctl mirror status %s`", m.Name)
}

func mirrorLateWrites(_ *Snapshot, m private.Mirror) (out []Finding) {
	add := func(topic, evidence string) {
		out = append(out, Finding{
			Severity: Critical, Topic: topic, Evidence: evidence,
			Fix: "move the remaining producers to this cluster, and send those records again. When all topics have " +
				"moved, " + humanize.Command("`kctl mirror delete %s --yes`", m.Name) + " stops counting them",
		})
	}
	for _, t := range m.Topics {
		if t.LateRecords > 0 && t.FailedOver() {
			out = append(out, Finding{
				Severity: Critical, Topic: t.Name,
				Evidence: fmt.Sprintf("%d records of the source are not here, because the topic was failed over", t.LateRecords),
				Fix: "after a rehearsal, delete the topic here and run " + humanize.Command("`kctl mirror resume %s`", m.Name) +
					". If its clients have moved here, send those records again, and add it to the mirror's topics.exclude",
			})
		} else if t.LateRecords > 0 {
			add(t.Name, fmt.Sprintf("%d records were written at the source after the cut-over, and are not here",
				t.LateRecords))
		}
	}
	for _, name := range m.LateTopics {
		add(name, "the topic was created at the source after the cut-over, and is not here")
	}
	return out
}

func mirrorSourceDown(_ *Snapshot, m private.Mirror) []Finding {
	if m.SourceError == "" || !m.Copies() {
		return nil
	}
	evidence := m.SourceError
	if m.PolledMs >= 0 {
		evidence += "; it last answered " + millisText(m.PolledMs) + " ago"
	}
	return []Finding{{
		Severity: Warning, Evidence: evidence,
		Fix: "check the source and the network. If it has moved: " +
			humanize.Command("`kctl mirror alter %s --from HOST:PORT`", m.Name) + "; --mirror-config FILE gives the login",
	}}
}

// mirrorStalled reports copying that makes no progress. It ignores a source that is down, which has
// its own check, and a change of leader, which ends by itself.
func mirrorStalled(s *Snapshot, m private.Mirror) (out []Finding) {
	if m.SourceError != "" {
		return nil
	}
	later := map[string]bool{}
	for _, again := range s.latest().MirrorStatus {
		for _, t := range again.Topics {
			if again.Name == m.Name && stallReason(t) != "" {
				later[t.Name] = true
			}
		}
	}
	for _, t := range m.Topics {
		if why := stallReason(t); why != "" && later[t.Name] {
			out = append(out, Finding{
				Severity: Warning, Topic: t.Name, Evidence: why,
				Fix: humanize.Command("`kctl mirror status %s --partitions`", m.Name) + " shows each partition and its leader",
			})
		}
	}
	return out
}

func stallReason(t private.MirrorTopic) string {
	switch ids, why := partitionsWithError(t, false); {
	case t.Ended() || t.State == private.Paused:
	case len(ids) > 0:
		return fmt.Sprintf("partitions %s do not catch up: %s", firstTenIDs(ids), why)
	case t.LagRecords < 0 && t.State != private.Failed:
		return "the lag is unknown, because a leader or the source has not answered"
	}
	return ""
}

func mirrorBehind(_ *Snapshot, m private.Mirror) []Finding {
	var worst private.MirrorTopic // the mirror's own lag is unknown if that of one topic is
	for _, t := range m.Topics {
		if t.LagMs > worst.LagMs {
			worst = t
		}
	}
	if worst.LagMs <= mirrorLagLimit.Milliseconds() || m.SourceError != "" {
		return nil
	}
	evidence := fmt.Sprintf("%s and %d records behind, which a failover would lose", millisText(worst.LagMs),
		worst.LagRecords)
	if worst.LeftMs > 0 {
		evidence += "; about " + millisText(worst.LeftMs) + " are left"
	}
	return []Finding{{
		Severity: Warning, Topic: worst.Name, Evidence: evidence,
		Fix: "wait, or raise mirror.replication.throttled.rate or mirror.num.replica.fetchers",
	}}
}

// mirrorPaused has a finding of its own for each topic that a resume would leave paused, or in
// which it would delete records.
func mirrorPaused(_ *Snapshot, m private.Mirror) (out []Finding) {
	plain, trimmed := 0, "" // whether retention has made a trim is unknown during a pause
	for _, t := range m.Topics {
		p, deletes := pendingSetting(t)
		f := Finding{Severity: Warning, Topic: t.Name}
		switch {
		case t.State != private.Paused || t.Unselected && t.Deleted:
			continue
		case t.Unselected:
			f.Evidence = "it is paused and read-only, because the mirror no longer selects it"
			f.Fix = "keep it as an ordinary topic: " + failover(m, t.Name) + "; or delete it here: " +
				humanize.Command("`kctl topic delete %s --yes`", t.Name)
		case deletes:
			f.Setting, f.Evidence = true, fmt.Sprintf("it is paused, and the source had %s=%s", p.Setting, p.Value)
			f.Fix = "if that is a mistake, first undo it at the source; then " +
				humanize.Command("`kctl mirror resume %s --topics %s`", m.Name, onlyTopic(t.Name))
		default:
			plain++
			if trimmed == "" && len(t.Pending) > 0 {
				trimmed = t.Name
			}
			continue
		}
		out = append(out, f)
	}
	if plain == 0 && m.State != private.Paused {
		return out
	}
	fix := humanize.Command("kctl mirror resume %s", m.Name)
	var first []string
	if len(out) > 0 {
		first = append(first, "resolve the findings about its other paused topics")
	}
	if trimmed != "" {
		first = append(first, "read in "+mirrorStatus(m)+" which records the source has deleted, because the copy "+
			"will follow, and fail over each topic whose records you need, as in "+failover(m, trimmed))
	}
	if len(first) > 0 {
		fix = "first " + strings.Join(first, ", and ") + "; then `" + fix + "`"
	}
	return append(out, Finding{
		Severity: Warning, Fix: fix,
		Evidence: fmt.Sprintf("%d of %d topics are paused, while the source's retention goes on",
			plain+len(out), len(m.Topics)),
	})
}

func mirrorMissed(m private.Mirror, t private.MirrorTopic) Finding {
	switch {
	case t.Ended() || t.Missed() == 0 && t.UncheckedPartitions == 0:
		return Finding{}
	case t.Missed() == 0:
		return Finding{
			Severity: Warning,
			Evidence: fmt.Sprintf("the source compacted records before they were copied, and the keys of %s are not "+
				"compared yet, so a failover may bring deleted keys back", humanize.Count(t.UncheckedPartitions, "partition")),
			Fix: "the comparison follows the copy by itself; " + mirrorStatus(m) + " shows how far that is",
		}
	}
	return Finding{
		Severity: Warning, Evidence: fmt.Sprintf("the source deleted %d records before they were copied", t.Missed()),
		Fix: "raise the retention at the source, or let the mirror copy faster; the count stays until the copy ends",
	}
}

// pendingSetting returns a topic's pending change of a setting.
func pendingSetting(t private.MirrorTopic) (private.MirrorPending, bool) {
	i := slices.IndexFunc(t.Pending, func(p private.MirrorPending) bool { return p.Setting != "" })
	if i < 0 {
		return private.MirrorPending{}, false
	}
	return t.Pending[i], true
}

// mirrorDeletionPending reports a pending change that will delete records. No change is applied to
// a paused topic, so mirrorPaused reports those.
func mirrorDeletionPending(m private.Mirror, t private.MirrorTopic) Finding {
	p, pending := pendingSetting(t)
	pause := humanize.Command("`kctl mirror pause %s --topics %s`", m.Name, onlyTopic(t.Name))
	switch trims := mirror.PendingTrims(t); {
	case t.State == private.Paused || !pending && len(trims) == 0:
		return Finding{}
	case len(trims) > 0:
		due := slices.MinFunc(trims, func(a, b private.MirrorPending) int { return cmp.Compare(a.DueAtMs, b.DueAtMs) })
		if pending {
			due.DueAtMs = min(due.DueAtMs, p.DueAtMs)
		}
		return Finding{
			Severity: Warning,
			Evidence: trimText(trims) + "; the copy follows at " + humanize.Timestamp(due.DueAtMs),
			Fix:      "if that is a mistake, run " + pause + " before then, because this may be their last copy",
		}
	}
	return Finding{
		Severity: Warning, Setting: true,
		Evidence: fmt.Sprintf("the source has %s=%s, which applies here from %s", p.Setting, p.Value,
			humanize.Timestamp(p.DueAtMs)),
		Fix: "if that is a mistake, undo it at the source or run " + pause,
	}
}

func trimText(trims []private.MirrorPending) string {
	var ids []int32
	var records int64
	for _, p := range trims {
		ids, records = append(ids, p.Partition), records+p.Unexpired
	}
	return fmt.Sprintf("the source has deleted %s of partitions %s that the retention here would keep",
		humanize.Count(records, "record"), firstTenIDs(ids))
}

func mirrorPermissionsMissing(_ *Snapshot, m private.Mirror) (out []Finding) {
	if len(m.MissingRights) == 0 || !m.Copies() {
		return nil
	}
	return []Finding{firstNote(m, m.MissingRights, Warning)}
}

func mirrorIncomplete(_ *Snapshot, m private.Mirror) (out []Finding) {
	if !m.Copies() {
		return nil
	}
	if notes := append(m.SkippedOfKind(private.NoteWarning), m.SkippedOfKind("")...); len(notes) > 0 {
		out = append(out, firstNote(m, notes, Info))
	}
	if n := len(m.UsersToCreate); n > 0 {
		out = append(out, Finding{
			Severity: Info, Evidence: fmt.Sprintf("users of the source without a password here: %d", n),
			Fix: mirrorStatus(m) + " lists them; create them before their clients move",
		})
	}
	return out
}

func firstNote(m private.Mirror, notes []private.MirrorNote, severity Severity) Finding {
	var names []Resource
	if group := notes[0].Group; group != "" {
		names = []Resource{{Type: acl.Group, Name: group}}
	}
	return Finding{
		Severity: severity, Topic: notes[0].Topic, Evidence: strings.TrimSuffix(notes[0].Text, ".") + andMore(len(notes)),
		Fix: mirrorStatus(m) + " has the whole list", Names: names,
	}
}

func millisText(ms int64) string { return humanize.Duration(time.Duration(ms) * time.Millisecond) }
