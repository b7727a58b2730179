package kctlmsg

// These types hold what coordinators have observed of their groups. Package health turns them into
// findings. Brokers also exchange these types in gob, so their fields must keep their names.

// GroupProgress describes how well a consumer group keeps up with its topics.
type GroupProgress struct {
	Group      string           `json:"group"`
	AtMs       int64            `json:"at_ms"` // on the coordinator's clock
	Members    int              `json:"members"`
	Topics     []TopicProgress  `json:"topics,omitempty"`
	Rebalances []GroupRebalance `json:"rebalances,omitempty"` // recent ones that lost a member, oldest first
	Hidden     bool             `json:"hidden,omitempty"`     // topics are omitted because of missing permissions

	Activity Activity `json:"activity,omitzero"`
	// Replaced indicates that the group's application has continued under a newly generated group
	// id.
	Replaced bool `json:"replaced,omitempty"`
	// Dormant indicates that the group keeps its offsets beyond their retention, and raises no
	// alerts.
	Dormant bool `json:"dormant,omitempty"`
	// LeftOut indicates that the group was not measured, because the budget for measuring lag ran
	// out. AtMs is then 0.
	LeftOut bool `json:"left_out,omitempty"`
	// Unsure indicates that the group may have a warning which this measurement could not show.
	Unsure bool `json:"unsure,omitempty"`
	// Letters describes a share group's dead-letter topic. It is set only if that topic cannot
	// work.
	Letters DeadLetterTopic `json:"letters,omitzero"`
}

// Activity is what a coordinator stores about when a group's consumers have been running. It
// distinguishes applications from short-lived, ad hoc consumers.
//
// Its field Habit is the group's usual delay between a record's arrival and its commit.
type Activity struct {
	// FirstMs and LastMs are when the group first and last had a consumer; 0: never, or not known.
	FirstMs int64 `json:"first_ms"`
	LastMs  int64 `json:"last_ms"`
	// RanMs is how long its consumers have run, less their idle periods.
	RanMs int64 `json:"ran_ms"`
	// PauseMs is the longest idle period of consumers that stop regularly or for longer than they
	// run, or 0.
	PauseMs int64 `json:"pause_ms,omitempty"`
	// DismissedMs is the time up to which a user has dismissed the group's losses.
	DismissedMs int64 `json:"dismissed_ms,omitempty"`
	// Joined indicates that the last consumer was a member of the group. Other consumers are
	// visible only through their commits.
	Joined bool `json:"joined,omitempty"`
	// OnceLong indicates that HasRunLong was true before an idle period was subtracted from RanMs,
	// or that a busy member died.
	OnceLong bool `json:"once_long,omitempty"`
	// Returns counts how often the consumers have come back after stopping, up to
	// MinRestartsOfRegularGroup.
	Returns int8 `json:"returns,omitempty"`
	// BackMs is when the consumers last came back, and MovedMs when a commit last changed an
	// offset; 0: not known.
	BackMs  int64              `json:"back_ms,omitempty"`
	MovedMs int64              `json:"moved_ms,omitempty"`
	Habit   TypicalCommitDelay `json:"habit,omitzero"`
}

// TypicalCommitDelay is how long records usually wait for a commit while a group's consumers run.
type TypicalCommitDelay struct {
	WaitMs int64 `json:"wait_ms,omitempty"`
	Rounds int8  `json:"rounds,omitempty"` // the number of samples; see lag.CommitDelayEstimator
	// OpenMs is a long wait in the current round. The commit that ends the wait adds it to WaitMs,
	// because the next chance to store it may be days away.
	OpenMs int64 `json:"-"`
}

// MinRestartsOfRegularGroup is how often a group's consumers must have come back for the group to
// count as regular and not ad hoc.
const MinRestartsOfRegularGroup = 3

// UsedByConsumer reports whether the group was last used by a consumer. A single commit without a
// member is attributed to an admin tool, unless it recurs.
func (a Activity) UsedByConsumer() bool {
	return a.Joined || a.RanMs > 0 || a.Returns >= MinRestartsOfRegularGroup
}

// ExpectedToRestart reports whether consumers that have stopped should come back, unlike those of
// an ad hoc group.
func (a Activity) ExpectedToRestart() bool {
	return a.UsedByConsumer() && a.HasRunLong() || a.Returns >= MinRestartsOfRegularGroup
}

// ActiveAfterCommitMs is how long after its last commit a consumer that is not a group member
// counts as running.
const ActiveAfterCommitMs = 6 * 60_000

// HasRunLong reports whether the consumers have ever run for ten minutes, which is longer than an
// ad hoc consumer does.
func (a Activity) HasRunLong() bool { return a.OnceLong || a.RanMs >= 10*60_000 }

// IsEstablishedGroup reports whether the consumers have run for long, or have come back over half a
// day.
func (a Activity) IsEstablishedGroup() bool {
	return a.HasRunLong() || a.LastMs-a.FirstMs >= 12*3_600_000
}

// MissedRecords counts the records that were deleted before a group read them, and that it has
// skipped.
type MissedRecords struct {
	Records int64 `json:"records"`
	LastMs  int64 `json:"last_ms"` // when that was last noticed, since 1970
}

// Add counts another loss, unless it is dismissed.
func (m *MissedRecords) Add(other MissedRecords, dismissedMs int64) {
	if other.LastMs > dismissedMs {
		m.Records, m.LastMs = m.Records+other.Records, max(m.LastMs, other.LastMs)
	}
}

// TopicProgress describes how well a consumer group keeps up with one topic.
type TopicProgress struct {
	Topic      string `json:"topic"`
	Subscribed bool   `json:"subscribed,omitempty"` // by a member
	// Lag counts the records that are left to read, in the partitions that could be measured.
	Lag        int64 `json:"lag,omitempty"`
	Unmeasured int   `json:"unmeasured,omitempty"` // partitions
	// Uncommitted is the part of Lag in partitions without a committed offset. The group may have
	// begun reading at their end, so TimeLagMs, ByAge, BySize and Stuck ignore those partitions.
	Uncommitted int64 `json:"uncommitted,omitempty"`
	TimeLagMs   int64 `json:"time_lag_ms,omitempty"`
	Lost        int64 `json:"lost,omitempty"` // records between the offsets and the log starts

	// Read and Arrived count the records that were consumed and produced during the last SpanMs.
	// They are unknown if SpanMs is 0.
	SpanMs  int64 `json:"span_ms,omitempty"`
	Read    int64 `json:"read,omitempty"`
	Arrived int64 `json:"arrived,omitempty"`

	ByAge  RetentionUsage          `json:"by_age,omitzero"`
	BySize RetentionUsage          `json:"by_size,omitzero"`
	Stuck  LongestStalledPartition `json:"stuck,omitzero"` // partitions that have a member, and an unusually long wait
	Held   LongestStalledPartition `json:"held,omitzero"`  // partitions blocked by an open transaction
	// Waiting has all partitions with due records beyond a committed offset, also without members.
	Waiting LongestStalledPartition `json:"waiting,omitzero"`
	// Stalled indicates that lag.IsStalled has been true, and that a wait from that time still
	// continues.
	Stalled bool `json:"stalled,omitempty"`
	// Unobserved means that a client has measured the lag itself, so the rates will stay unknown.
	Unobserved bool `json:"-"`

	// Slowest is the partition with the largest time lag, which is TimeLagMs. OthersTimeLagMs is
	// the median time lag of the other partitions with a committed offset. Slowest.Partitions is 0
	// if there are none, and otherwise 1.
	Slowest         LongestStalledPartition `json:"slowest,omitzero"`
	OthersTimeLagMs int64                   `json:"others_time_lag_ms,omitempty"`
	// WatchedMs is how long the coordinator has been measuring.
	WatchedMs int64 `json:"watched_ms,omitempty"`
	// Throttled counts the partitions in which karst.replay.bytes.per.second slows the group down.
	Throttled int `json:"throttled,omitempty"`
	// Beyond lists the partitions whose log ends below the committed offset.
	Beyond []int32 `json:"beyond,omitempty"`
	// Ahead counts the partitions whose lag is unknown because the committed offset is above the high
	// watermark: those in Beyond, and those whose records are still being copied.
	Ahead int `json:"ahead,omitempty"`

	Missed MissedRecords `json:"missed,omitzero"`
	// ArrivalMs is set if the group's consumers have stopped. A record has arrived at that time or
	// later.
	ArrivalMs int64 `json:"arrival_ms,omitempty"`
	// ExpiresAtMs is when the first offset with unread records behind it expires, if that is soon.
	ExpiresAtMs int64 `json:"expires_at_ms,omitempty"`

	Queue ShareProgress `json:"queue,omitzero"`
}

// RetentionUsage reports how close a group's unread records are to a retention limit. When Used
// reaches 1, they may be deleted.
type RetentionUsage struct {
	Used float64 `json:"used"`
	// PerSecond is how fast Used rises.
	PerSecond float64 `json:"per_second"`
	// Limit is the value of retention.ms or retention.bytes.
	Limit int64 `json:"limit,omitempty"`
}

// LongestStalledPartition describes the partition in which a group's committed offset has not moved
// for the longest time.
type LongestStalledPartition struct {
	Partitions int    `json:"partitions"` // how many partitions make no progress; 0: none
	Partition  int32  `json:"partition"`
	Offset     int64  `json:"offset"`
	SinceMs    int64  `json:"since_ms"`
	Txn        string `json:"transactional_id,omitempty"` // empty if unknown or hidden
}
