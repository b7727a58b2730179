package private

// Waits is what a partition's leader knows of records that a share group's settings hold back.
type Waits struct {
	// Retries counts the unfinished records that have begun a pause, and Paused those still in one.
	Retries int64 `json:"retries,omitempty"`
	Paused  int64 `json:"paused,omitempty"`
	// OverdueMs is the longest time for which one of the other Retries has been due.
	OverdueMs int64 `json:"overdue_ms,omitempty"`
	// Delayed counts the offsets at the end of the log that wait for the group's delay, DelayMs.
	Delayed int64 `json:"delayed,omitempty"`
	DelayMs int64 `json:"delay_ms,omitempty"`
	// Full says that the window has no room for the next record of the log.
	Full bool `json:"full,omitempty"`
}

// GivenUp counts the records of a partition that a share group has finished without accepting them,
// since its last reset.
type GivenUp struct {
	Records int64 `json:"records,omitempty"`
	// Dropped are the latest that ran out of deliveries without a dead letter, or whose dead letter
	// was refused. Deleted are the latest that left the log while they waited.
	Dropped Streak `json:"dropped,omitzero"`
	Deleted Streak `json:"deleted,omitzero"`
	// Unread are the latest that left the log before their turn. Records does not count them.
	Unread Streak `json:"unread,omitzero"`
}

// Streak counts records that were given up with less than StreakMs between one and the next.
type Streak struct {
	Records int64 `json:"records"`
	From    int64 `json:"from"`    // the lowest of their offsets
	LastMs  int64 `json:"last_ms"` // since 1970
}

// StreakMs is how long a Streak lasts after its last record.
const StreakMs = 3_600_000

// Lasts reports whether the streak has begun and not ended.
func (s Streak) Lasts(nowMs int64) bool { return s.Records > 0 && nowMs-s.LastMs < StreakMs }

// QueueProgress is the part of a TopicProgress that only share groups have.
type QueueProgress struct {
	// Paused and Delayed records wait as the group's settings order. They are no part of Lag.
	Paused  int64 `json:"paused,omitempty"`
	Delayed int64 `json:"delayed,omitempty"`
	Full    int   `json:"full,omitempty"` // partitions whose window is full
	GivenUp int64 `json:"given_up,omitempty"`
	// Dropped, by partition, and Deleted are from the streaks that last. A reset to a streak's From
	// skips no unfinished record.
	Dropped map[int32]Streak `json:"dropped,omitempty"`
	Deleted int64            `json:"deleted,omitempty"`
	// Measured counts the partitions whose leader has reported these figures.
	Measured int `json:"measured,omitempty"`

	// WaitsMs is the sum of the delay and all pauses of one record. It and the topic's RetentionMs
	// are set only if the retention is too short for it.
	WaitsMs     int64 `json:"waits_ms,omitempty"`
	RetentionMs int64 `json:"retention_ms,omitempty"`
}
