package mirror

import (
	"slices"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// CatchUpBlocker is a reason why a mirror is not caught up. kctl's output and exit status, the
// console and the metrics are all based on CatchUpBlockers, so a new reason needs to be added only
// there.
type CatchUpBlocker struct {
	Reason string
	Notes  []kctlmsg.MirrorNote // the details, if any
	// Advice is what the operator must do. It is empty if waiting may help.
	Advice string
	// FromLastPoll indicates that the obstacle was seen in the last poll of the source, and may
	// have disappeared since.
	FromLastPoll bool
}

// CatchUpBlockers lists what prevents a mirror from being at most maxLag records behind its source.
// Blockers that need the operator come first. A mirror without blockers is caught up, or has
// ended.
func CatchUpBlockers(m kctlmsg.Mirror, maxLag int64) (all []CatchUpBlocker) {
	add := func(applies bool, o CatchUpBlocker) {
		if applies {
			all = append(all, o)
		}
	}
	runs, uncopied := !IsEndedState(m.State), m.UnmirroredTopicNotes()
	add(len(uncopied) > 0, CatchUpBlocker{
		Reason: "the mirror is not copying all topics that match its filters", Notes: uncopied, FromLastPoll: true,
		Advice: "fix the cause, or add those topics to the mirror's " + TopicsExclude,
	})
	add(runs && len(uncopied)+len(m.Topics) == 0, CatchUpBlocker{
		Reason: "the mirror has no topics", FromLastPoll: m.State != kctlmsg.MirrorStatePaused,
		Advice: "check the mirror's " + TopicsInclude + ", and that the mirror's user has Describe on the source topics",
	})
	if topic, ok := firstTopicIn(m, kctlmsg.MirrorStateFailed); ok {
		all = append(all, FailedTopicBlocker(m.Name, topic))
	}
	topic, paused := firstTopicIn(m, kctlmsg.MirrorStatePaused)
	add(paused, CatchUpBlocker{
		Reason: "mirroring of " + topic + " is paused",
		Advice: "run " + humanize.Command("`kctl mirror resume %s`", m.Name) + " to continue",
	})
	if !runs {
		return all
	}
	add(m.OutdatedTopics > 0, CatchUpBlocker{
		Reason: "the source has newer records in " + humanize.Count(m.OutdatedTopics, "stopped topic"),
		Advice: "to copy these topics again (for example, after a failover drill), delete them from this cluster " +
			"and run `kctl mirror resume " + humanize.ShellQuote(m.Name) + "`; to keep them unchanged, add them to " +
			"the mirror's " + TopicsExclude,
	})
	older := missingOldestOffsets(m)
	add(older > maxLag, CatchUpBlocker{
		Reason: "this cluster is missing " + humanize.Count(older, "older record") + " that the source still has",
		Advice: "run " + humanize.Command("`kctl mirror recover %s`", m.Name) + " to empty the affected partitions " +
			"in this cluster and copy them again",
	})
	add(m.State == kctlmsg.MirrorStateStopping && !m.IsMirroring(), CatchUpBlocker{Reason: "the topics are not writable yet"})
	add(m.SourceError != "", CatchUpBlocker{Reason: "the source is not responding"})
	all = append(all, LagBlockers(m.MirrorLag, maxLag)...)
	add(m.SourceError == "" && m.PolledMs < 0, CatchUpBlocker{Reason: "the source's topics are not known yet"})
	denied := slices.ContainsFunc(m.MissingPermissions, func(n kctlmsg.MirrorNote) bool {
		return n.Kind == kctlmsg.MirrorNoteDeniedGroups
	})
	add(denied, CatchUpBlocker{Reason: "the mirror's user does not have Describe on groups in the source cluster, so group " +
		"offsets are not copied"})
	add(m.OffsetsDue, CatchUpBlocker{Reason: "group offsets have not been copied yet"})
	add(m.Stale, CatchUpBlocker{Reason: "the source's topics and offsets are being refreshed"})
	return all
}

// missingOldestOffsets returns the part of the lag that lies below the local log start offsets; see
// Progress.MissingOldest.
func missingOldestOffsets(m kctlmsg.Mirror) (offsets int64) {
	for _, t := range m.Topics {
		for _, p := range t.Partitions {
			if p.Error != "" {
				offsets += max(0, p.LagRecords-max(0, p.SourceEnd-p.HighWatermark))
			}
		}
	}
	return offsets
}

// LagBlockers returns the subset of CatchUpBlockers that also applies to a single topic or
// partition.
func LagBlockers(l kctlmsg.MirrorLag, maxLag int64) (all []CatchUpBlocker) {
	if l.LagRecords < 0 || l.Last != nil {
		all = append(all, CatchUpBlocker{Reason: "the lag is unknown"})
	} else if l.LagRecords > maxLag {
		all = append(all, CatchUpBlocker{Reason: "the mirror is behind by " + humanize.Count(l.LagRecords, "record")})
	}
	if n := l.UncheckedPartitions; n > 0 {
		all = append(all, CatchUpBlocker{Reason: "the record keys of " + humanize.Count(n, "compacted partition") + " have " +
			"not been compared with the source yet"})
	}
	return all
}

// FailedTopicBlocker is the obstacle of a topic that is FAILED.
func FailedTopicBlocker(name, topic string) CatchUpBlocker {
	return CatchUpBlocker{
		Reason: "mirroring of " + topic + " has failed",
		Advice: "run " + humanize.Command("`kctl mirror recover %s --dry-run`", name) + " to see the cause and which " +
			"records a recovery would remove",
	}
}

func firstTopicIn(m kctlmsg.Mirror, state string) (string, bool) {
	i := slices.IndexFunc(m.Topics, func(t kctlmsg.MirrorTopic) bool { return t.State == state && !t.Deleted })
	if i < 0 {
		return "", false
	}
	return m.Topics[i].Name, true
}

// PercentCopied returns a mirror's progress in percent. It returns 100 only if there are no
// obstacles, and -1 if the lag does not show how much is missing.
func PercentCopied(l kctlmsg.MirrorLag, obstacles []CatchUpBlocker) float64 {
	switch {
	case len(obstacles) == 0:
		return 100
	case l.LagRecords <= 0 || l.Last != nil:
		return -1
	}
	records := float64(max(0, l.Records))
	return min(99, 100*records/(records+float64(l.LagRecords)))
}

// IsEndedState reports whether a mirror or topic in the given state no longer copies from its
// source, as after a cutover or a failover.
func IsEndedState(state string) bool {
	return state == kctlmsg.MirrorStateStopped || state == kctlmsg.MirrorStateFailingBack || state == kctlmsg.MirrorStateFailedBack
}
