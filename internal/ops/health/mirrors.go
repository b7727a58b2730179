package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/protocol/private"
)

// No finding about a mirror makes the cluster unhealthy. Each needs a decision or a change at the
// source, and a rolling restart must not wait for that.

// mirrorLagLimit is the lag from which a mirror is reported.
const mirrorLagLimit = 5 * time.Minute

// MirrorChecks lists the checks of mirrors.
func MirrorChecks() []Check {
	check := func(id, doc string, rule func(*Snapshot, private.Mirror) []Finding) Check {
		return Check{ID: id, Doc: doc, Needs: Mirrors, run: eachMirror(rule)}
	}
	stalled := check("mirror-stalled", "mirrored partitions that cannot fetch from the source", mirrorStalled)
	stalled.pause = func(s *Snapshot) time.Duration { return settleIf(len(stalled.run(s)) > 0) }
	return []Check{
		check("mirror-failed", "mirrored partitions that no longer match the source", eachTopic(mirrorFailed)),
		check("mirror-late-writes", "records written at the source after a cut-over", eachTopic(mirrorLateWrites)),
		check("mirror-source-down", "mirrors that cannot read their source", mirrorSourceDown),
		stalled,
		check("mirror-behind", "mirrors that are more than five minutes behind", mirrorBehind),
		check("mirror-paused", "mirrors that copy nothing until they are resumed", mirrorPaused),
		check("mirror-missed-records", "records that the source deleted before they were copied", eachTopic(mirrorMissed)),
		check("mirror-deletion-pending", "settings of the source that will delete mirrored records",
			eachTopic(mirrorDeletionPending)),
		check("mirror-rights-missing", "rights that a mirror lacks at its source", mirrorRightsMissing),
		check("mirror-incomplete", "what a mirror cannot copy, and the users to create", mirrorIncomplete),
	}
}

func eachMirror(rule func(*Snapshot, private.Mirror) []Finding) func(*Snapshot) []Finding {
	return func(s *Snapshot) (out []Finding) {
		for _, m := range s.MirrorStatus {
			for _, f := range rule(s, m) {
				if f.Mirror, f.Subject = m.Name, "mirror "+m.Name; f.Topic != "" {
					f.Subject += ", " + f.Topic
				}
				out = append(out, f)
			}
		}
		return out
	}
}

// eachTopic applies a rule that returns the zero Finding for a sound topic.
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

// troubled returns the partitions with an error that have failed, or that have not, and one error.
func troubled(t private.MirrorTopic, failed bool) (ids []int32, first string) {
	for _, p := range t.Partitions {
		if p.Error != "" && (p.State == private.Failed) == failed {
			if ids = append(ids, p.Partition); first == "" {
				first = p.Error
			}
		}
	}
	return ids, first
}

func mirrorFailed(m private.Mirror, t private.MirrorTopic) Finding {
	ids, why := troubled(t, true)
	if len(ids) == 0 && t.State != private.Failed { // a hidden topic has only its state
		return Finding{}
	}
	return Finding{
		Severity: Critical, Evidence: fmt.Sprintf("partitions %s are FAILED and stay readable: %s", some(ids), why),
		Fix: "`kctl mirror recover " + m.Name + "` shows what following the source would remove; a failover keeps it",
	}
}

func mirrorLateWrites(_ private.Mirror, t private.MirrorTopic) Finding {
	if t.LateRecords == 0 {
		return Finding{}
	}
	return Finding{
		Severity: Critical,
		Evidence: fmt.Sprintf("%d records were written at the source after the cut-over, and are not here", t.LateRecords),
		Fix:      "move the remaining producers to this cluster, and send those records again",
	}
}

func mirrorSourceDown(_ *Snapshot, m private.Mirror) []Finding {
	if m.SourceError == "" || !m.Copies() {
		return nil
	}
	evidence := m.SourceError
	if m.PolledMs >= 0 {
		evidence += "; it last answered " + millis(m.PolledMs) + " ago"
	}
	return []Finding{{
		Severity: Warning, Evidence: evidence,
		Fix: "check the source and the network; `kctl mirror alter " + m.Name + "` changes the address or the login",
	}}
}

// mirrorStalled leaves a source that is down to its own check, and a change of leader to time.
func mirrorStalled(s *Snapshot, m private.Mirror) (out []Finding) {
	if m.SourceError != "" {
		return nil
	}
	later := map[string]bool{}
	for _, again := range s.latest().MirrorStatus {
		for _, t := range again.Topics {
			if again.Name == m.Name && stall(t) != "" {
				later[t.Name] = true
			}
		}
	}
	for _, t := range m.Topics {
		if why := stall(t); why != "" && later[t.Name] {
			out = append(out, Finding{
				Severity: Warning, Topic: t.Name, Evidence: why,
				Fix: "`kctl mirror status " + m.Name + " --partitions` shows each partition and its leader",
			})
		}
	}
	return out
}

func stall(t private.MirrorTopic) string {
	switch ids, why := troubled(t, false); {
	case t.Ended() || t.State == private.Paused:
	case len(ids) > 0:
		return fmt.Sprintf("partitions %s do not get records: %s", some(ids), why)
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
	evidence := fmt.Sprintf("%s and %d records behind, which a failover would lose", millis(worst.LagMs), worst.LagRecords)
	if worst.LeftMs > 0 {
		evidence += "; about " + millis(worst.LeftMs) + " are left"
	}
	return []Finding{{
		Severity: Warning, Topic: worst.Name, Evidence: evidence,
		Fix: "wait, or raise mirror.replication.throttled.rate or mirror.num.replica.fetchers",
	}}
}

func mirrorPaused(_ *Snapshot, m private.Mirror) []Finding {
	n := 0
	for _, t := range m.Topics {
		if t.State == private.Paused {
			n++
		}
	}
	if n == 0 && m.State != private.Paused {
		return nil
	}
	return []Finding{{
		Severity: Warning, Fix: "kctl mirror resume " + m.Name,
		Evidence: fmt.Sprintf("%d of %d topics are paused, while the source's retention goes on", n, len(m.Topics)),
	}}
}

func mirrorMissed(_ private.Mirror, t private.MirrorTopic) Finding {
	if t.Missed() == 0 || t.Ended() {
		return Finding{}
	}
	return Finding{
		Severity: Warning, Evidence: fmt.Sprintf("the source deleted %d records before they were copied", t.Missed()),
		Fix: "raise the retention at the source, or let the mirror copy faster",
	}
}

// mirrorDeletionPending leaves out the log start, which ordinary retention moves all the time.
func mirrorDeletionPending(m private.Mirror, t private.MirrorTopic) Finding {
	i := slices.IndexFunc(t.Pending, func(p private.MirrorPending) bool { return p.Setting != "" })
	if i < 0 {
		return Finding{}
	}
	p := t.Pending[i]
	return Finding{
		Severity: Warning, Setting: true,
		Evidence: fmt.Sprintf("the source has %s=%s, which applies here from %s", p.Setting, p.Value,
			humanize.Timestamp(p.DueAtMs)),
		Fix: "if that is a mistake, undo it at the source or run `kctl mirror pause " + m.Name + "`",
	}
}

func mirrorRightsMissing(_ *Snapshot, m private.Mirror) (out []Finding) {
	if len(m.MissingRights) == 0 || !m.Copies() {
		return nil
	}
	return []Finding{firstNote(m, m.MissingRights, Warning)}
}

func mirrorIncomplete(_ *Snapshot, m private.Mirror) (out []Finding) {
	if !m.Copies() {
		return nil
	}
	if len(m.Skipped) > 0 {
		out = append(out, firstNote(m, m.Skipped, Info))
	}
	if n := len(m.UsersToCreate); n > 0 {
		out = append(out, Finding{
			Severity: Info, Evidence: fmt.Sprintf("users of the source without a password here: %d", n),
			Fix: "`kctl mirror status " + m.Name + "` lists them; create them before their clients move",
		})
	}
	return out
}

func firstNote(m private.Mirror, notes []private.MirrorNote, severity Severity) Finding {
	return Finding{
		Severity: severity, Topic: notes[0].Topic, Evidence: strings.TrimSuffix(notes[0].Text, ".") + andMore(len(notes)),
		Fix: "`kctl mirror status " + m.Name + "` has the whole list",
	}
}

func millis(ms int64) string { return humanize.Duration(time.Duration(ms) * time.Millisecond) }
