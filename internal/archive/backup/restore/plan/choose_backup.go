// Package plan makes the decisions of a restore, without any I/O: which backups it reads
// (BackupChoices), which topics it creates (Make), which offsets each partition ingests
// (PartitionRanges), how open transactions end (SourceBackups.CommitMarkers, EndTxnsInGap), and
// what the controller does next (NextStep). Package restore executes them.
package plan

import (
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ValidateRequest rejects a request whose options contradict each other.
func ValidateRequest(q kctlmsg.RestoreRequest) error {
	reason := ""
	switch {
	case q.As != "" && q.Topic == "":
		reason = "--as requires --topic"
	case metadata.IsInternal(q.Topic) || metadata.IsInternal(q.As):
		reason = "an internal topic can only be restored as part of a whole-cluster restore"
	case q.TakeOver && q.Topic != "":
		reason = "--take-over restores the whole cluster, so it cannot be used with --topic"
	case q.TakeOver && q.From != "":
		reason = "--from is read-only, so it cannot be used with --take-over; to take over an object store, " +
			"specify it with --store when you start the brokers"
	case q.AtMs < 0 || q.Exact && q.AtMs == 0:
		reason = "--exact requires --at with a time after 1970"
	default:
		return nil
	}
	return &controller.RequestError{Reason: reason}
}

// BackupChoice identifies the one or two backups that a restore reads; see SourceBackups. A zero
// name means no backup.
type BackupChoice struct{ Base, Next metadata.ObjectName }

// HasEnoughHeadersToChoose reports whether the headers of some consecutive backups yield the same
// first choice as the headers of all backups would. hasOldest and hasNewest indicate that the store
// has no earlier and no later backup, respectively.
func HasEnoughHeadersToChoose(heads []archive.BackupHeader, q kctlmsg.RestoreRequest, hasOldest, hasNewest bool) bool {
	earlier, later := false, hasNewest
	for _, h := range heads {
		usable := (!h.Partial || q.Partial) && !isLastResort(h, q)
		if q.AtMs != 0 && h.TimeMillis > q.AtMs {
			earlier, later = earlier || usable && hasOldest, later || usable || !q.Exact
		} else if usable && (q.Topic != "" || q.AtMs != 0 || h.Topics > 0) { // see checkNotEmptied
			earlier = true
		}
	}
	return earlier && later || hasOldest && hasNewest
}

// isLastResort reports whether a request uses h only if there is no other backup. The backup of a
// deleted topic must not displace the backup of a cluster.
func isLastResort(h archive.BackupHeader, q kctlmsg.RestoreRequest) bool {
	return h.Deletion && q.Topic == ""
}

// BackupChoices lists the backups that match a request, the best first. The restore of a single
// topic takes the first choice that has the topic. heads are the headers of consecutive backups,
// oldest first, for which HasEnoughHeadersToChoose is true. lineage is the lineage of the store's
// owner.
func BackupChoices(heads []archive.BackupHeader, q kctlmsg.RestoreRequest, lineage archive.GenerationLineage) ([]BackupChoice, error) {
	if q.Backup != "" && !q.Exact {
		return choicesByName(heads, q)
	}
	usable := slices.DeleteFunc(slices.Clone(heads), func(h archive.BackupHeader) bool { return h.Partial && !q.Partial })
	passed := func(h archive.BackupHeader) bool { return isLastResort(h, q) }
	if others := slices.DeleteFunc(slices.Clone(usable), passed); len(others) > 0 {
		usable = others
	}
	var choices []BackupChoice
	var next metadata.ObjectName
	for _, h := range slices.Backward(usable) {
		if q.AtMs == 0 || h.TimeMillis <= q.AtMs {
			if q.Exact && len(choices) == 0 && next.Generation != h.Name.Generation {
				advice := "run `kctl backup create` on the original cluster, or omit --exact"
				if len(lineage) > 0 && lineage[0].Generation > h.Name.Generation {
					advice = "the object store's owner has changed since then, so no such backup will be created; omit --exact"
				}
				return nil, archive.Rejectedf("--exact requires a backup that follows the one taken at %s: %s",
					humanize.Timestamp(h.TimeMillis), advice)
			}
			choices = append(choices, BackupChoice{Base: h.Name})
			if q.Exact && next.Generation == h.Name.Generation {
				// Backups of different owners of the store are not combined: after a takeover, the
				// same offsets may hold different records.
				choices[len(choices)-1].Next = next
			}
		}
		next = h.Name
	}
	if err := checkNotEmptied(usable, q); err != nil {
		return nil, err
	}
	switch {
	case len(choices) > 0:
		return choices, nil
	case q.Exact && len(usable) > 0:
		return []BackupChoice{{Next: next}}, nil
	case len(usable) > 0:
		return nil, archive.NotFoundf("there is no backup at or before %s, and the oldest was taken at %s; use "+
			"--exact to restore records from the oldest backup, up to the requested time",
			humanize.Timestamp(q.AtMs), humanize.Timestamp(usable[0].TimeMillis))
	case len(heads) > 0:
		return nil, archive.Rejectedf("the object store contains only partial backups, which may be missing records " +
			"or contain incomplete transactions; add --partial to accept that")
	}
	return nil, archive.NotFoundf("the object store contains no backups")
}

// checkNotEmptied rejects restoring a whole cluster from the newest backup if that has no topics
// and an older backup has some. Scheduled backups continue after somebody has deleted all topics,
// so the newest is probably not the one that the user wants. The user can still request it by name
// or time.
func checkNotEmptied(usable []archive.BackupHeader, q kctlmsg.RestoreRequest) error {
	if q.Topic != "" || q.AtMs != 0 {
		return nil
	}
	for i, h := range slices.Backward(usable) {
		if h.Topics > 0 && i < len(usable)-1 {
			return archive.Rejectedf("the newest backup contains no topics; to restore the last backup that has "+
				"topics, use --point %s (taken at %s)",
				archive.FormatObjectName(h.Name), humanize.Timestamp(h.TimeMillis))
		} else if h.Topics > 0 {
			break
		}
	}
	return nil
}

// skippedPartial returns the newest backup that fits the request's time, if it was skipped only
// because it is partial, as were all others after the chosen one. The user is then warned, because
// a single partition without a leader can make all backups partial for days.
func skippedPartial(heads []archive.BackupHeader, chosen metadata.ObjectName, q kctlmsg.RestoreRequest,
) (newest archive.BackupHeader, ok bool) {
	for _, h := range slices.Backward(heads) {
		switch {
		case h.Name == chosen:
			return newest, ok
		case q.AtMs != 0 && h.TimeMillis > q.AtMs, isLastResort(h, q):
		case !h.Partial || q.Partial || q.Exact:
			return newest, false
		case !ok:
			newest, ok = h, true
		}
	}
	return newest, false
}

// TopicNotFoundError returns the error for a topic that none of the backups from BackupChoices has.
// The message mentions which backups were not searched.
func TopicNotFoundError(heads []archive.BackupHeader, q kctlmsg.RestoreRequest) error {
	if q.Backup != "" && !q.Exact {
		return archive.NotFoundf("backup %s does not contain topic %s", q.Backup, q.Topic)
	}
	when, partial := "", ""
	if q.AtMs != 0 {
		when = " up to " + humanize.Timestamp(q.AtMs)
	}
	if !q.Partial && slices.ContainsFunc(heads, func(h archive.BackupHeader) bool { return h.Partial }) {
		partial = "; add --partial to search partial backups too"
	}
	return archive.NotFoundf("no backup%s contains topic %s: the topic did not exist, or did not have "+
		"karst.backup=true%s", when, q.Topic, partial)
}

func choicesByName(heads []archive.BackupHeader, q kctlmsg.RestoreRequest) ([]BackupChoice, error) {
	i := slices.IndexFunc(heads, func(h archive.BackupHeader) bool { return archive.FormatObjectName(h.Name) == q.Backup })
	switch {
	case i < 0:
		return nil, archive.NotFoundf("backup %q not found; run `kctl backup list` to see the names", q.Backup)
	case heads[i].Partial && !q.Partial:
		return nil, archive.Rejectedf("backup %s is partial, so it may be missing records or contain incomplete "+
			"transactions; add --partial to accept that", q.Backup)
	}
	return []BackupChoice{{Base: heads[i].Name}}, nil
}
