package kctlmsg

// DeferredRecords is what a partition's leader knows about the records that a share group's
// settings hold back.
type DeferredRecords struct {
	// Retries counts the unfinished records that the group has moved past: those that have begun a
	// retry backoff, whose lock was renewed, or that were deleted while locked. Paused counts those
	// that are still backing off.
	Retries int64 `json:"retries,omitempty"`
	Paused  int64 `json:"paused,omitempty"`
	// AwaitingDLQ counts the records that are waiting to be written to the dead-letter topic.
	// Retries includes them, since later records overtake them.
	AwaitingDLQ int64 `json:"kept,omitempty"`
	// Failed counts the records that have failed permanently since one was last accepted, if there
	// are many.
	Failed int64 `json:"failed,omitempty"`
	// OverdueMs is the longest time for which one of the other Retries has been due.
	OverdueMs int64 `json:"overdue_ms,omitempty"`
	// Delayed counts the offsets at the end of the log that wait for the group's delay, DelayMs.
	Delayed int64 `json:"delayed,omitempty"`
	DelayMs int64 `json:"delay_ms,omitempty"`
	// Full indicates that the window of in-flight records has no room for the next record of the
	// log.
	Full bool `json:"full,omitempty"`

	Locks AcquisitionLockStats `json:"locks,omitzero"`
	// Counted is newer than the stored counts, and covers all deleted records. If it is nil,
	// Counting indicates that the leader is about to count those.
	Counted  *DiscardedRecords `json:"counted,omitempty"`
	Counting bool              `json:"counting,omitempty"`
}

// AcquisitionLockStats counts the renewed and expired acquisition locks of a share group's members.
type AcquisitionLockStats struct {
	// Renewed counts the records that are held under a renewed lock, the oldest for RunningMs.
	Renewed   int64 `json:"renewed,omitempty"`
	RunningMs int64 `json:"running_ms,omitempty"`
	// Expired counts the locks that have recently expired after DurationMs. Again indicates that
	// this has happened repeatedly.
	Expired    int64 `json:"expired,omitempty"`
	DurationMs int64 `json:"duration_ms,omitempty"`
	Again      bool  `json:"again,omitempty"`
}

// Add includes the locks of another partition.
func (l *AcquisitionLockStats) Add(o AcquisitionLockStats) {
	l.Renewed, l.RunningMs = l.Renewed+o.Renewed, max(l.RunningMs, o.RunningMs)
	l.Expired, l.DurationMs, l.Again = l.Expired+o.Expired, max(l.DurationMs, o.DurationMs), l.Again || o.Again
}

// LongProcessingMs is how long the processing of one record counts as the reason why other records
// wait.
const LongProcessingMs = 3_600_000

// AllMembersBusy reports whether long-running jobs explain why the members take no other records.
// Half of the members are enough, because a job is visible only from its first lock renewal on.
func (l AcquisitionLockStats) AllMembersBusy(members int) bool {
	return l.Renewed > 0 && 2*l.Renewed >= int64(members) && l.RunningMs < LongProcessingMs
}

// DiscardedRecords counts the records of a partition that a share group has finished without accepting them,
// since its last reset.
type DiscardedRecords struct {
	Records int64 `json:"records,omitempty"`
	// Dropped has the latest records that exceeded their delivery limit without a dead-letter
	// record, or whose dead-letter record was rejected.
	Dropped DiscardStreak `json:"dropped,omitzero"`
	// Deleted has the records that were deleted from the log before they were finished. It lasts
	// until a user dismisses it, which keeps only LastMs.
	Deleted DiscardStreak `json:"deleted,omitzero"`
}

// IsUpperBound reports whether Records includes deleted offsets, some of which may have held no record.
func (g DiscardedRecords) IsUpperBound() bool { return g.Deleted.LastMs != 0 }

// DiscardStreak counts records that were discarded with less than DiscardStreakMs between one and
// the next.
type DiscardStreak struct {
	Records int64 `json:"records"`
	From    int64 `json:"from"`    // the lowest of their offsets
	LastMs  int64 `json:"last_ms"` // since 1970
}

// DiscardStreakMs is how long a DiscardStreak lasts after its last record.
const DiscardStreakMs = 3_600_000

// IsOngoing reports whether the streak has begun and not ended.
func (s DiscardStreak) IsOngoing(nowMs int64) bool {
	return s.Records > 0 && nowMs-s.LastMs < DiscardStreakMs
}

// ShareProgress is the part of a TopicProgress that only share groups have.
type ShareProgress struct {
	// Paused counts the records in a retry backoff, and Delayed those that wait for the group's
	// delivery delay. Neither is part of Lag.
	Paused  int64 `json:"paused,omitempty"`
	Delayed int64 `json:"delayed,omitempty"`
	Full    int   `json:"full,omitempty"` // partitions whose window of in-flight records is full
	GivenUp int64 `json:"given_up,omitempty"`
	AtMost  bool  `json:"at_most,omitempty"` // the count of discarded records above is only an upper bound
	// Dropped has the ongoing streaks of discarded records, by partition. A reset to a streak's
	// From skips no unfinished record. Deleted counts the records that are lost and not dismissed,
	// and Uncounted those of them that have yet to be added to the stored counts.
	Uncounted int64                   `json:"uncounted,omitempty"`
	Dropped   map[int32]DiscardStreak `json:"dropped,omitempty"`
	Deleted   int64                   `json:"deleted,omitempty"`
	// Measured counts the partitions whose leader has reported these values.
	Measured int `json:"measured,omitempty"`

	Locks     AcquisitionLockStats `json:"locks,omitzero"`
	Compacted bool                 `json:"compacted,omitempty"` // the topic's cleanup.policy has compact
	// Kept counts the records that are waiting to be written to the dead-letter topic, which are
	// not part of Lag. Failed is the sum of DeferredRecords.Failed.
	Kept   int64 `json:"kept,omitempty"`
	Failed int64 `json:"failed,omitempty"`

	// WaitsMs is the sum of the delivery delay and all retry backoffs of one record. It and the
	// topic's RetentionMs are set only if the retention is shorter than that requires.
	WaitsMs     int64 `json:"waits_ms,omitempty"`
	RetentionMs int64 `json:"retention_ms,omitempty"`
}
