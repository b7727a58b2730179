package health

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// No finding about a mirror makes the cluster unhealthy. Each such finding needs a decision or a
// change at the source cluster, and a rolling restart must not wait for that.

// mirrorLagLimit is the lag from which a mirror is reported.
const mirrorLagLimit = 5 * time.Minute

// MirrorChecks lists the checks of mirrors.
func MirrorChecks() []Check {
	check := func(id, doc string, rule func(*Snapshot, kctlmsg.Mirror) []Finding) Check {
		return Check{ID: id, Doc: doc, Needs: SnapshotMirrors, run: eachMirror(rule)}
	}
	stalled := check("mirror-stalled", "mirror partitions that cannot fetch from the source cluster", mirrorStalled)
	stalled.recheckDelay = func(s *Snapshot) time.Duration { return recheckIf(len(stalled.run(s)) > 0) }
	return []Check{
		check("mirror-failed", "mirror partitions that have diverged from the source cluster", eachTopic(mirrorFailed)),
		check("mirror-topic-uncopied", "topics that match a mirror's filters but cannot be copied", mirrorTopicsSkipped),
		check("mirror-late-writes", "records written to the source cluster after mirroring of their topic ended",
			mirrorLateWrites),
		check("mirror-source-down", "mirrors that cannot read from their source cluster", mirrorSourceDown),
		stalled,
		check("mirror-behind", "mirrors that are more than five minutes behind", mirrorBehind),
		check("mirror-paused", "mirrors or mirror topics that are paused", mirrorPaused),
		check("mirror-missed-records", "records that the source cluster deleted before they were mirrored",
			eachTopic(mirrorMissed)),
		check("mirror-deletion-pending", "mirrored records that will soon be deleted because of a setting change or "+
			"a deletion on the source cluster",
			eachTopic(mirrorDeletionPending)),
		check("mirror-rights-missing", "permissions that a mirror is missing on its source cluster",
			mirrorPermissionsMissing),
		check("mirror-schemas-differ", "mirrors whose records would be decoded with different schemas in this cluster",
			mirrorSchemasDiffer),
		check("mirror-filter-unresolved", "mirror filters that are empty or contain an unresolved variable",
			mirrorFilterFaults),
		check("mirror-token-url", "mirrors that fetch OAuth tokens from a URL that is not allowed", mirrorTokenURL),
		check("mirror-incomplete", "items that a mirror cannot copy, and users that must be created manually",
			mirrorIncomplete),
		broadACLsCheck(),
	}
}

func eachMirror(rule func(*Snapshot, kctlmsg.Mirror) []Finding) func(*Snapshot) []Finding {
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
func eachTopic(rule func(kctlmsg.Mirror, kctlmsg.MirrorTopic) Finding) func(*Snapshot, kctlmsg.Mirror) []Finding {
	return func(_ *Snapshot, m kctlmsg.Mirror) (out []Finding) {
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
func partitionsWithError(t kctlmsg.MirrorTopic, failed bool) (ids []int32, first string) {
	for _, p := range t.Partitions {
		if p.Error != "" && (p.State == kctlmsg.MirrorStateFailed) == failed {
			ids = append(ids, p.Partition)
			if first == "" {
				first = p.Error
			}
		}
	}
	return ids, first
}

func mirrorFailed(m kctlmsg.Mirror, t kctlmsg.MirrorTopic) Finding {
	ids, why := partitionsWithError(t, true)
	if len(ids) == 0 && t.State != kctlmsg.MirrorStateFailed { // a hidden topic has only its state
		return Finding{}
	}
	return Finding{
		Severity: Critical, Evidence: fmt.Sprintf("mirroring has FAILED for %s: %s; the mirrored records "+
			"remain readable",
			partitionList(ids), why),
		Fix: fmt.Sprintf("if the topic still exists on the source cluster, run %s to see which records in this "+
			"cluster conflict with the source. Then run %s to delete the conflicting records and resume "+
			"mirroring. If the source topic no longer exists, or you need to keep those records, stop mirroring "+
			"the topic instead: %s",
			humanize.Command("`kctl mirror recover %s --topics %s --dry-run`", m.Name, onlyTopic(t.Name)),
			humanize.Command("`kctl mirror recover %s --topics %s --yes`", m.Name, onlyTopic(t.Name)), failoverCommand(m, t.Name)),
	}
}

func failoverCommand(m kctlmsg.Mirror, topic string) string {
	return humanize.Command("`kctl mirror failover %s --topics %s --yes`", m.Name, onlyTopic(topic))
}

func mirrorStatusCommand(m kctlmsg.Mirror) string {
	return humanize.Command("`kctl mirror status %s`", m.Name)
}

func mirrorLateWrites(_ *Snapshot, m kctlmsg.Mirror) (out []Finding) {
	add := func(topic, evidence string) {
		out = append(out, Finding{
			Severity: Critical, Topic: topic, Evidence: evidence,
			Fix: "some producers may still be writing to the source cluster: switch them to this cluster, and " +
				"produce the missing records again. When all topics have been migrated, run " +
				humanize.Command("`kctl mirror delete %s --yes`", m.Name) + " to clear this finding",
		})
	}
	for _, t := range m.Topics {
		if t.LateRecords > 0 && t.FailedOver() {
			out = append(out, Finding{
				Severity: Critical, Topic: t.Name,
				Evidence: fmt.Sprintf("this cluster is missing %s from the source cluster, because a failover ended "+
					"mirroring of the topic", humanize.Count(t.LateRecords, "record")),
				Fix: "if this was a failover drill, delete the topic in this cluster and run " +
					humanize.Command("`kctl mirror resume %s`", m.Name) + ". If the topic's clients have moved to " +
					"this cluster, produce the missing records again, and add the topic to the mirror's topics.exclude",
			})
		} else if t.LateRecords > 0 {
			add(t.Name, fmt.Sprintf("this cluster is missing %s written to the source cluster after the cutover",
				humanize.Count(t.LateRecords, "record")))
		}
	}
	for _, name := range m.LateTopics {
		add(name, "the topic was created on the source cluster after the cutover, and does not exist in this cluster")
	}
	return out
}

func mirrorSourceDown(_ *Snapshot, m kctlmsg.Mirror) []Finding {
	if m.SourceError == "" || !m.IsMirroring() {
		return nil
	}
	evidence := m.SourceError
	if m.PolledMs >= 0 {
		evidence += "; the source cluster last responded " + millisText(m.PolledMs) + " ago"
	}
	return []Finding{{
		Severity: Warning, Evidence: evidence,
		Fix: "check the source cluster and the network. If its address has changed, run " +
			humanize.Command("`kctl mirror alter %s --from HOST:PORT`", m.Name) + ". To update the credentials, " +
			"add --mirror-config FILE to that command",
	}}
}

// mirrorStalled reports mirroring that makes no progress. It ignores a source that is down, which
// has its own check, and a leader change, which is transient.
func mirrorStalled(s *Snapshot, m kctlmsg.Mirror) (out []Finding) {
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
				Fix: "run " + humanize.Command("`kctl mirror status %s --partitions`", m.Name) + " to see the state " +
					"and leader of each partition",
			})
		}
	}
	return out
}

func stallReason(t kctlmsg.MirrorTopic) string {
	switch ids, why := partitionsWithError(t, false); {
	case t.MirroringEnded() || t.State == kctlmsg.MirrorStatePaused:
	case len(ids) > 0:
		return fmt.Sprintf("mirroring is stalled for %s: %s", partitionList(ids), why)
	case t.LagRecords < 0 && t.State != kctlmsg.MirrorStateFailed:
		return "the mirror's lag is unknown, because a partition leader or the source cluster did not respond"
	}
	return ""
}

func mirrorBehind(_ *Snapshot, m kctlmsg.Mirror) []Finding {
	var worst kctlmsg.MirrorTopic // the mirror's own lag is unknown if that of one topic is
	for _, t := range m.Topics {
		if t.LagMs > worst.LagMs {
			worst = t
		}
	}
	if worst.LagMs <= mirrorLagLimit.Milliseconds() || m.SourceError != "" {
		return nil
	}
	evidence := fmt.Sprintf("the mirror topic is %s (%s) behind the source cluster; a failover now would lose those "+
		"records",
		millisText(worst.LagMs), humanize.Count(worst.LagRecords, "record"))
	if worst.LeftMs > 0 {
		evidence += "; the mirror should catch up in about " + millisText(worst.LeftMs)
	}
	return []Finding{{
		Severity: Warning, Topic: worst.Name, Evidence: evidence,
		Fix: "wait for the mirror to catch up. To speed it up, increase the broker setting " +
			"mirror.replication.throttled.rate or mirror.num.replica.fetchers",
	}}
}

// mirrorPaused reports a paused mirror. It returns a separate finding for each topic that resuming
// would leave paused, or in which resuming would delete records.
func mirrorPaused(_ *Snapshot, m kctlmsg.Mirror) (out []Finding) {
	plain, trimmed := 0, "" // while paused, it is unknown whether retention caused a trim
	for _, t := range m.Topics {
		p, deletes := pendingSetting(t)
		f := Finding{Severity: Warning, Topic: t.Name}
		switch {
		case t.State != kctlmsg.MirrorStatePaused || t.Unselected && t.Deleted:
			continue
		case t.Unselected:
			f.Evidence = "mirroring is paused because the topic no longer matches the mirror's filters; the mirror " +
				"topic remains read-only"
			f.Fix = "convert the mirror topic to a regular topic with " + failoverCommand(m, t.Name) + ", or delete it " +
				"from this cluster with " + humanize.Command("`kctl topic delete %s --yes`", t.Name)
		case deletes:
			f.Setting, f.Evidence = true, fmt.Sprintf("mirroring of the topic is paused, and %s=%s was set on the "+
				"source topic. Unless that setting has been reverted, resuming the mirror will apply it to the "+
				"mirror topic and delete records in this cluster", p.Setting, p.Value)
			f.Fix = "if that setting is a mistake, first revert it on the source cluster. To resume mirroring, run " +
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
	if plain == 0 && m.State != kctlmsg.MirrorStatePaused {
		return out
	}
	fix := humanize.Command("kctl mirror resume %s", m.Name)
	var first []string
	if len(out) > 0 {
		first = append(first, "resolve the mirror-paused findings that name individual topics")
	}
	if trimmed != "" {
		first = append(first, "run "+mirrorStatusCommand(m)+" to see which records the source cluster has deleted: "+
			"resuming will delete them in this cluster too. To keep those records, fail over each affected topic, "+
			"for example with "+failoverCommand(m, trimmed))
	}
	if len(first) > 0 {
		fix = "first " + strings.Join(first, ". Next, ") + ". Then run `" + fix + "`"
	}
	return append(out, Finding{
		Severity: Warning, Fix: fix,
		Evidence: fmt.Sprintf("mirroring is paused for %d of %d topics, so retention on the source cluster may "+
			"delete records before they are mirrored",
			plain+len(out), len(m.Topics)),
	})
}

func mirrorMissed(m kctlmsg.Mirror, t kctlmsg.MirrorTopic) Finding {
	switch {
	case t.MirroringEnded() || t.MissedOffsets() == 0 && t.UncheckedPartitions == 0:
		return Finding{}
	case t.MissedOffsets() == 0:
		return Finding{
			Severity: Warning,
			Evidence: fmt.Sprintf("the source cluster compacted records before they were mirrored, so the mirror may "+
				"have missed tombstones. Until the keys in %s are reconciled with the source, deleted keys may "+
				"reappear after a failover",
				humanize.Count(t.UncheckedPartitions, "partition")),
			Fix: "the mirror reconciles the keys automatically once it has caught up; run " + mirrorStatusCommand(m) + " to " +
				"see its progress",
		}
	}
	return Finding{
		Severity: Warning,
		Evidence: "the source cluster deleted " + humanize.Count(t.MissedOffsets(), "record") + " that had not been mirrored yet",
		Fix: "increase the retention on the source cluster, or speed up the mirror; this finding remains until " +
			"mirroring of the topic ends",
	}
}

// pendingSetting returns a topic's pending change of a setting.
func pendingSetting(t kctlmsg.MirrorTopic) (kctlmsg.MirrorPendingDeletion, bool) {
	i := slices.IndexFunc(t.Pending, func(p kctlmsg.MirrorPendingDeletion) bool { return p.Setting != "" })
	if i < 0 {
		return kctlmsg.MirrorPendingDeletion{}, false
	}
	return t.Pending[i], true
}

// mirrorDeletionPending reports a pending change that will delete records. No change is applied to
// a paused topic, so mirrorPaused reports those.
func mirrorDeletionPending(m kctlmsg.Mirror, t kctlmsg.MirrorTopic) Finding {
	p, pending := pendingSetting(t)
	pause := humanize.Command("`kctl mirror pause %s --topics %s`", m.Name, onlyTopic(t.Name))
	switch trims := mirror.PendingTrims(t); {
	case t.State == kctlmsg.MirrorStatePaused || !pending && len(trims) == 0:
		return Finding{}
	case len(trims) > 0:
		due := slices.MinFunc(trims, func(a, b kctlmsg.MirrorPendingDeletion) int { return cmp.Compare(a.DueAtMs, b.DueAtMs) })
		if pending {
			due.DueAtMs = min(due.DueAtMs, p.DueAtMs)
		}
		return Finding{
			Severity: Warning,
			Evidence: trimText(trims) + "; the mirror will apply the same deletion at " + humanize.Timestamp(due.DueAtMs),
			Fix: "if the deletion is a mistake, run " + pause + " before then, because this cluster may have " +
				"the last copy of the records",
		}
	}
	return Finding{
		Severity: Warning, Setting: true,
		Evidence: fmt.Sprintf("%s=%s was set on the source topic; this setting will be applied to the mirror topic "+
			"at %s, which will delete records in this cluster", p.Setting, p.Value,
			humanize.Timestamp(p.DueAtMs)),
		Fix: "if that setting is a mistake, revert it on the source cluster or run " + pause,
	}
}

func trimText(trims []kctlmsg.MirrorPendingDeletion) string {
	var ids []int32
	var records int64
	for _, p := range trims {
		ids, records = append(ids, p.Partition), records+p.Unexpired
	}
	return fmt.Sprintf("the source cluster deleted %s from %s earlier than this cluster's retention would have",
		humanize.Count(records, "record"), partitionList(ids))
}

func mirrorPermissionsMissing(_ *Snapshot, m kctlmsg.Mirror) (out []Finding) {
	if len(m.MissingPermissions) == 0 || !m.IsMirroring() {
		return nil
	}
	return []Finding{findingFromNotes(m, m.MissingPermissions, Warning)}
}

func mirrorIncomplete(_ *Snapshot, m kctlmsg.Mirror) (out []Finding) {
	if !m.IsMirroring() {
		return nil
	}
	if notes := append(m.SkippedNotesOfKind(kctlmsg.MirrorNoteWarning), m.SkippedNotesOfKind("")...); len(notes) > 0 {
		out = append(out, findingFromNotes(m, notes, Info))
	}
	if n := len(m.UsersToCreate); n > 0 {
		out = append(out, Finding{
			Severity: Info,
			Evidence: "this cluster has no password for " + humanize.Count(n, "user") + " of the source cluster",
			Fix:      "run " + mirrorStatusCommand(m) + " to list the users, and create them before you migrate their clients",
		})
	}
	return out
}

func findingFromNotes(m kctlmsg.Mirror, notes []kctlmsg.MirrorNote, severity Severity) Finding {
	var names []Resource
	if group := notes[0].Group; group != "" {
		names = []Resource{{Type: acl.Group, Name: group}}
	}
	return Finding{
		Severity: severity, Topic: notes[0].Topic,
		Evidence: strings.TrimSuffix(notes[0].Text, ".") + andMore(len(notes), "problem"),
		Fix:      "run " + mirrorStatusCommand(m) + " to see all of the mirror's problems", Names: names,
	}
}

func millisText(ms int64) string { return humanize.Duration(time.Duration(ms) * time.Millisecond) }

// onlyTopic returns the pattern for a mirror command's --topics that matches exactly one topic.
func onlyTopic(name string) string { return humanize.ShellQuote(regexp.QuoteMeta(name)) }
