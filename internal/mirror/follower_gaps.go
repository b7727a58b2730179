package mirror

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/karstlog/karst/protocol/batch"
)

// A gap is a range of offsets whose records the source removed before they were copied. It may have
// contained a tombstone for a key that the local log still has, and that stale key would then
// remain indefinitely. A gap therefore marks the partition with a StaleKeyRisk, which is stored
// before the gap is appended. Only a KeyComparison resolves the risk, by either clearing it or
// failing the partition.
//
// The obvious alternative is to trust a mirror that lags by less than delete.retention.ms. But the
// source may have used another value at any time, for example when an operator lowers it for an
// hour to get rid of tombstones. Elapsed time therefore decides only what can no longer be read
// from the source: the keys below its log start offset (see StaleKeyRisk), and the markers of
// transactions that have no records left there (see OpenTxnCheck). The only exception is offsets
// that never had a record; see follower_skipped_offsets.go.

// SourceCleanupConfig has the settings of the source's topic that determine what its log cleaner
// removes. The local settings may differ, because they are copied later or not at all. The zero
// value means that the source may remove a tombstone or a marker immediately.
type SourceCleanupConfig struct {
	Known, Compacts         bool // Known is true if the source has reported its cleanup policy
	DeleteRetention, MinLag time.Duration
}

const deleteRetentionMs, minCompactionLagMs = "delete.retention.ms", "min.compaction.lag.ms"

// CleanupSettingNames returns the names of the settings that ParseCleanupConfig reads.
func CleanupSettingNames() []string {
	return []string{cleanupPolicy, deleteRetentionMs, minCompactionLagMs}
}

// ParseCleanupConfig reads a SourceCleanupConfig from the settings of the source's topic, which may
// be missing.
func ParseCleanupConfig(settings map[string]string) SourceCleanupConfig {
	const longest = 100 * 365 * 24 * time.Hour // well within a Duration
	duration := func(name string) time.Duration {
		ms, _ := strconv.ParseInt(settings[name], 10, 64) // 0 if the value is missing
		if ms < 0 && name == deleteRetentionMs {
			return longest
		}
		return time.Duration(min(ms, longest.Milliseconds())) * time.Millisecond
	}
	return SourceCleanupConfig{
		Known:           settings[cleanupPolicy] != "",
		Compacts:        slices.Contains(policies(settings[cleanupPolicy]), "compact"),
		DeleteRetention: duration(deleteRetentionMs), MinLag: duration(minCompactionLagMs),
	}
}

// SetSourceCleanup sets the source's cleanup settings. Call it before each call of
// HandleDivergenceCheck. Also call it, with freshly read values, before a call of HandleFetch for
// which SkipsOffsets returns true.
func (f *Follower) SetSourceCleanup(c SourceCleanupConfig) {
	f.gaps.prevCleanup, f.gaps.cleanup = cmp.Or(f.gaps.cleanup, c), c
}

// StaleKeyRisk records that a partition may have keys that the source has deleted, because the
// mirror may have missed their tombstones. The zero value means that it has no such keys.
type StaleKeyRisk struct {
	// Unchecked indicates that the keys have yet to be compared. At is then the local log end
	// offset before the first gap. It distinguishes this risk from an earlier one whose resolution
	// may not have been stored yet.
	//
	// Otherwise the keys have been compared, except for some below At, which the source had already
	// trimmed. Those keys are deleted when the local log start offset follows the source's.
	Unchecked bool
	At        int64
}

const uncheckedKeys = "the source removed records before they were copied, and the keys have not been " +
	"compared with the source's yet, so deleted keys may still be here"

// gapState is what a follower knows about the gaps in the local log.
type gapState struct {
	cleanup, prevCleanup SourceCleanupConfig // the last two readings
	risk                 StaleKeyRisk
	// pastRetention indicates that one of the unchecked gaps can have contained a tombstone even if
	// the source's settings have never changed.
	pastRetention bool
	// compareAt is the source's end offset at the time of the last gap. A comparison before the
	// local log has reached it would be wasted, because further gaps are likely.
	compareAt int64
	// lastGap is the local log's end before the last gap. The transactions below it must have ended
	// before a comparison, which reads only committed records.
	lastGap    int64
	comparison *KeyComparison            // nil until the comparison has begun; a gap cancels it
	emptyAt    time.Time                 // when batches were last appended to an empty local log
	txnBatches map[int64]fetchedTxnBatch // by producer id
	hasTxns    bool                      // a batch of a transaction has been fetched
	// resumedAt is when the source last responded to a check, or responded after a period of
	// silence.
	resumedAt time.Time
	// gapAt is the time of the last gap that required a key comparison. comparisons counts the
	// comparisons that have begun since the partition last had no such gap for backoffResetAfter.
	gapAt       time.Time
	comparisons int
}

// SetStaleKeyRisk initializes a new follower with the risk that an earlier leader has stored.
func (f *Follower) SetStaleKeyRisk(s StaleKeyRisk) {
	f.gaps.risk, f.gaps.pastRetention, f.gaps.compareAt = s, s.Unchecked, unknownEnd
}

// unknownEnd stands for the end of a log or a range while it is not known.
const unknownEnd = -1

// markUnchecked marks the keys as unchecked, because of a gap after the end of the local log.
func (g *gapState) markUnchecked(logEnd, sourceEnd int64, pastRetention bool) {
	g.pastRetention = g.pastRetention || pastRetention || !g.risk.Unchecked && g.risk.At > 0
	if !g.risk.Unchecked {
		g.risk = StaleKeyRisk{Unchecked: true, At: logEnd}
	}
	g.lastGap, g.compareAt, g.comparison = logEnd, sourceEnd, nil
}

// StaleKeyRisk returns the risk that the metadata should store for the partition.
func (f *Follower) StaleKeyRisk(rules LogStartPolicy, log LogState) StaleKeyRisk {
	switch g := &f.gaps; {
	case g.risk.Unchecked || g.risk.At == 0:
	case log.Start >= g.risk.At:
		g.risk = StaleKeyRisk{}
	case f.IsLogVerified() && !f.HasPendingTrim(rules, log): // the records will not be trimmed after all
		g.markUnchecked(log.End, f.source.end, true)
	}
	return f.gaps.risk
}

// NeedsKeyComparison reports whether the partition's keys have yet to be compared with the
// source's.
func (f *Follower) NeedsKeyComparison() bool { return f.gaps.risk.Unchecked }

// errRiskNotStored is the reason to wait before a gap is appended.
var errRiskNotStored = errors.New(
	"the source removed records before they were copied; waiting for the gap to be recorded in the metadata log")

// noteGap records that the batches which are about to be appended contain a gap. trimmed indicates
// that the source's log start offset has passed the local log end. It reports whether the batches
// may be appended now.
func (f *Follower) noteGap(now time.Time, trimmed bool, log LogState, local LocalLog) bool {
	g := &f.gaps
	keyed := log.Compacted || g.cleanup.Compacts
	// One response shows the source's log at a single moment, so no tombstone for its own records
	// can be missing.
	if log.Start == log.End || trimmed && !keyed {
		return true
	}
	pastRetention := keyed && (trimmed ||
		f.mayHaveExpired(now, g.emptyAt, log) && f.mayHaveExpired(now, f.writtenAfter(local), log))
	g.markUnchecked(log.End, f.source.end, pastRetention)
	if now.Sub(g.gapAt) >= backoffResetAfter {
		g.comparisons = 0
	}
	g.gapAt = now
	return log.StaleKeyRisk == g.risk
}

// writtenAfter returns a time after which the source wrote all records that are missing from the
// local log. It returns zero if no such time is known.
func (f *Follower) writtenAfter(local LocalLog) time.Time {
	at := f.source.completeAt
	last, err := local.Last()
	if err != nil {
		return at
	}
	// Producers choose the timestamps, so one from the future must not count.
	written := time.UnixMilli(min(last.MaxTimestamp(), local.LastAppend().UnixMilli()))
	if written.After(at) {
		return written
	}
	return at
}

// mayHaveExpired reports whether the source may have removed a tombstone or a marker whose
// delete.retention.ms began no earlier than since. The local setting counts too, because it follows
// the changes that the source makes between two checks.
func (f *Follower) mayHaveExpired(now, since time.Time, log LogState) bool {
	return now.Sub(since) >= min(f.gaps.cleanup.DeleteRetention, log.DeleteRetention)
}

// eachBatch calls do for the complete batches of p, until it returns false.
func eachBatch(p []byte, do func(batch.Batch) bool) {
	for {
		b, rest, err := batch.SplitFirst(p)
		if err != nil || !do(b) {
			return
		}
		p = rest
	}
}
