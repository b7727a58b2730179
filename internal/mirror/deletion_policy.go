package mirror

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// This file decides which records a mirror topic may discard. A mirror automatically discards only
// what the source's users have asked the source to discard. Any other record that cannot be fetched
// from the source again is removed only after a plan has listed it and the user has confirmed that
// plan.
//
//   - Adoption discards nothing, and the older records of an adopted topic survive trims at the
//     source (LogStartPolicy).
//   - Compaction covers only the records that the source is known to compact too (MayCompact).
//   - A cutover applies the source's pending deletions, with the user's confirmation
//     (CheckDeletions).
//   - A recovery removes the records after the divergence point. Older records that only this
//     cluster has require a separate confirmation (RecoveryInput.lossOf).

// LogStartPolicy determines how a partition's log start offset follows the source's.
type LogStartPolicy struct {
	Follows bool          // false if retention.* is excluded from copying
	Delay   time.Duration // karst.mirror.delete.delay.ms, or 0 during a cutover
	// AdoptedAt is the source's log start offset when the partition was adopted. The local log
	// start does not follow the source's while the log has records below that offset, because no
	// other copy of them exists.
	AdoptedAt int64
}

// AppliesTo reports whether the log's start offset currently follows the source's.
func (r LogStartPolicy) AppliesTo(log LogState) bool { return r.Follows && log.Start >= r.AdoptedAt }

// MayCompact reports whether a replica may compact the records that it already had when the
// settings in source were read from the source. Records arrive immediately and settings only later,
// so the local cleanup.policy may be one that the source no longer uses. minLag is the local
// min.compaction.lag.ms. A setting that is excluded from mirroring is the user's own choice, and is
// not checked.
func (s Settings) MayCompact(source SourceCleanupConfig, minLag time.Duration) bool {
	return !s.Properties.Match(cleanupPolicy) ||
		source.Compacts && (source.MinLag <= minLag || !s.Properties.Match(minCompactionLagMs))
}

// emptiesLog reports whether the pending log start offset would remove all records, although
// retention would keep some.
func (p Progress) emptiesLog() bool {
	return p.Unexpired > 0 && p.PendingStart >= max(p.End, p.SourceEnd)
}

// CheckDeletions returns the deletion mode that a cutover stores for the user's choice, or an error
// if that choice does not cover the deletions. A cluster that does not record origins can store
// only the choice to keep the records. In such a cluster, this is the only check that the user has
// confirmed emptying a partition.
func (t TopicSelection) CheckDeletions(choice kctlmsg.PendingDeletionPolicy, deletions []kctlmsg.MirrorDeletion,
) (metadata.CutoverDeletions, error) {
	emptied := slices.IndexFunc(deletions, func(d kctlmsg.MirrorDeletion) bool {
		return d.Empties && !IsRepartitionTopic(d.Topic)
	})
	switch {
	case choice == kctlmsg.PendingDeletionDiscard:
		return metadata.CutoverDeleteNothing, nil
	case choice == kctlmsg.PendingDeletionApply:
		return metadata.CutoverDeleteAll, nil
	case choice != kctlmsg.PendingDeletionAsk && choice != kctlmsg.PendingDeletionApplyUnlessEmptying:
		return 0, badRequest("invalid deletion mode %q for a cutover", choice)
	case emptied >= 0:
		return 0, rejected("%s-%d: %s", deletions[emptied].Topic, deletions[emptied].Partition, wouldEmpty)
	case choice == kctlmsg.PendingDeletionAsk && len(deletions) > 0:
		return 0, rejected("the cutover would delete records, which requires confirmation")
	}
	return metadata.CutoverDeleteUnlessEmpty, nil
}

const wouldEmpty = "the source has deleted all records of the partition, and the cutover would delete them from this " +
	"cluster too; use --keep-records to keep them, or --yes to delete them"

// IsLosslessRecovery reports whether everything that a recovery removes from a partition can be
// fetched from the source again. Such a partition still follows the source, so its offsets keep
// changing while the user decides.
func IsLosslessRecovery(l kctlmsg.MirrorLoss) bool {
	return l.Cause.Is(kctlmsg.CauseOlderAtSource, l.Reason)
}

// lossOf returns the offsets that a recovery removes from a partition, or an error if the recovery
// must not remove them.
func (r RecoveryInput) lossOf(t *metadata.MirrorTopic, partition int32, source *SourceTopic) (kctlmsg.MirrorLoss, error) {
	record, name := t.Partition(partition), fmt.Sprintf("%s-%d", t.Name, partition)
	p, reported := r.Progress[TopicPartition{t.Name, partition}]
	loss := kctlmsg.MirrorLoss{
		Topic: t.Name, Partition: partition, LagRecords: -1, From: p.Start, To: p.End, FromScratch: true, Reason: record.Reason,
	}
	fork := divergenceOffset(record, p.End)
	switch {
	case !reported:
		return loss, rejected("the leader of %s is not responding, so it is unknown which records would be removed", name)
	case source.IsRecreationOf(t):
		loss.Reason = "the source topic has a different topic ID"
		return loss, nil
	case !hasFailed(record):
		loss.Cause = kctlmsg.CauseOlderAtSource
		loss.Reason = "the source has these records and older ones, so all are copied again"
	case record.Cause == metadata.MirrorFailureDiverged && !record.FromScratch && fork > p.Start:
		loss.From, loss.FromScratch = fork, false
	}
	older, how := int64(0), fmt.Sprintf("again from offset %d", fork)
	if loss.FromScratch {
		if int(partition) >= len(source.Starts) {
			return loss, rejected("the source did not report the log start offset of %s, so it is unknown which "+
				"records would be removed", name)
		}
		older, how = min(fork, source.Starts[partition])-p.Start, "again from the beginning"
	}
	lost := "the records that the source has lost"
	if older > 0 {
		lost = fmt.Sprintf("%s (starting at %d) that the source no longer has", humanize.Count(older, "older offset"), p.Start)
	} else if !strings.HasSuffix(record.Reason, sourceHasHole) {
		return loss, nil
	}
	if !r.DiscardOlder {
		return loss, rejected("recovering %s requires copying it %s, which would also discard %s. To proceed, "+
			"save those records with `kctl consume` and add --discard-older; otherwise, exclude the topic with "+
			"--topics", name, how, lost)
	}
	loss.Cause, loss.Reason = "", loss.Reason+"; this also discards "+lost
	return loss, nil
}
