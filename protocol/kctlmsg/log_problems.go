package kctlmsg

// Requests about the logs of partitions.
var (
	// DescribeLogs is served by each broker for its own logs.
	DescribeLogs = Method[EmptyRequest, DescribeLogsResponse]{10006}
	// ChecksumLogRange is sent by followers to leaders, on the cluster port only. Its body stays
	// JSON because the previous release uses it; new calls between brokers go in cluster/wire.
	ChecksumLogRange = Method[ChecksumRequest, ChecksumResponse]{10022}
)

// HiddenName replaces the name of a topic or setting that the caller may not describe. No topic can
// have this name.
const HiddenName = "(hidden)"

// DescribeLogsResponse lists a broker's logs that have a problem, with other diagnostics whose
// details depend on the caller's permissions.
type DescribeLogsResponse struct {
	Failure // the broker was too busy to look

	Broker int32        `json:"broker"`
	Logs   []LogProblem `json:"logs"`
	More   int          `json:"more"` // how many more logs have a problem but are not listed
	// ClockJumpMs is the size of a wall clock jump that is being ignored. Meanwhile retention uses the monotonic clock.
	ClockJumpMs int64         `json:"clock_jump_ms"`
	Expiry      *ExpiryStatus `json:"agreement,omitempty"`
	// Settings lists the configuration values that keep the meaning which an earlier release gave
	// them. Every broker reports such values of all topics and of the cluster.
	Settings []IncompatibleStoredSetting `json:"settings,omitempty"`
	// Ephemeral describes which of the broker's directories will be lost with its container, and
	// why.
	Ephemeral string `json:"ephemeral,omitempty"`
	// UnknownPolicy lists the imported topics whose cleanup policy under Kafka is not known.
	UnknownPolicy []UnknownCleanupPolicy `json:"unknown_policy,omitempty"`
	// Raised lists the first of the retention limits that a restore has raised.
	Raised []LimitRaisedByRestore `json:"raised_limits,omitempty"`
	// Hanging lists the hanging transactions in the partitions that the broker leads. TxnsSearched
	// is false if the broker has not searched for them, because its metadata is not current.
	Hanging      []OpenTxn `json:"hanging_transactions,omitempty"`
	TxnsSearched bool      `json:"transactions_searched,omitempty"`
	// Security is nil for a user who may not describe settings.
	Security *SecuritySummary `json:"security,omitempty"`
	// Failing is Node.Background with the details that the caller may see.
	Failing []FailingTask `json:"failing,omitempty"`
	// Strays summarizes the stray logs, which are on disk but not served, by topic and reason.
	Strays []StrayLogSummary `json:"strays,omitempty"`
	// Losses lists the first of the losses that Node.Losses counts.
	Losses []LostRecords `json:"losses,omitempty"`
	// Standbys lists some hosts from which mirrors are connected, by their client id.
	Standbys []string `json:"standbys,omitempty"`
	// GossipUnreachable lists the live brokers to whose gossip port this one cannot connect.
	GossipUnreachable []int32 `json:"gossip_unreached,omitempty"`
}

// IncompatibleStoredSetting is a value that an earlier release stored or ran with, and that this
// release would reject or interpret differently.
type IncompatibleStoredSetting struct {
	Resource string `json:"resource"` // "topic orders", "broker 2" or "broker default"
	Name     string `json:"name"`     // the option
	Reason   string `json:"reason"`   // how it is read here, as a full clause without secrets
	Fix      string `json:"fix"`      // what to write or run
	// Set has the NAME=VALUE arguments that would store the same meaning in today's form. It is
	// only set for a value that is stored in the cluster.
	Set string `json:"set,omitempty"`
}

// LimitRaisedByRestore is a topic's setting that a restore has raised, and that nobody has set
// since.
type LimitRaisedByRestore struct {
	Topic  string `json:"topic"`
	Name   string `json:"name"`
	Value  string `json:"value"`
	Before string `json:"before,omitempty"` // "": the brokers' default
}

// UnknownCleanupPolicy is an imported topic whose cleanup policy nobody has set since the import.
type UnknownCleanupPolicy struct {
	Topic string `json:"topic"`
	// KeepsAll is true if the import configured the topic to keep every record. Otherwise an
	// earlier release imported the topic, and retention runs with the broker's defaults.
	KeepsAll bool `json:"kept"`
}

// The problems that a log directory can have.
const (
	DirProblemOffline = "offline" // it had an I/O error and is not used until the broker restarts
	DirProblemStalled = "stalled" // an operation is overdue
	DirProblemFull    = "full"    // its disk has reached the reserve
)

// DirProblem describes a log directory that rejects writes.
type DirProblem struct {
	Path   string `json:"path"`
	Kind   string `json:"kind"`
	Reason string `json:"reason"`
}

// The problems that a log can have.
const (
	LogCorrupt                = "damaged"  // its bytes are not those that were written
	LogOpenFailed             = "unopened" // it cannot be opened, for a reason other than corruption
	LogDiffersFromLeader      = "differs"  // bytes are not the leader's
	LogCleanupBlocked         = "held"     // it is not deleted or compacted although it should be
	LogAheadOfLeader          = "ahead"    // an in-sync follower will not truncate committed records (From to To) that its leader is missing
	LogMissingArchivedRecords = "awaits"   // a leader is missing archived records (From to To), and serves no clients until it has them
)

// LogProblem describes the problem of one log.
type LogProblem struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Kind      string `json:"kind"`
	Reason    string `json:"reason"` // the problem in words
	Cause     Cause  `json:"cause,omitempty"`
	From      int64  `json:"from"` // the first offset that the problem affects
	To        int64  `json:"to"`   // the offset after the last one that it affects
	Bytes     int64  `json:"bytes"`
	UntilMs   int64  `json:"until_ms"` // when it ends automatically, since 1970; 0: not known
	// HeldBy is the cause of LogCleanupBlocked: timestamps, replicas, transaction, room or failure.
	HeldBy string `json:"held_by,omitempty"`
	// Dir is the absolute path of its directory, if the broker knows it.
	Dir         string           `json:"dir,omitempty"`
	OtherCopies NonReplicaCopies `json:"copies,omitzero"` // of a corrupt log
}

// ChecksumRequest asks for the checksum of a range of offsets.
type ChecksumRequest struct {
	TopicID   string `json:"topic_id"`
	Partition int32  `json:"partition"`
	Epoch     int32  `json:"leader_epoch"`
	From      int64  `json:"from"`
	To        int64  `json:"to"`
}

// ChecksumResponse is the checksum of the batch headers in a range of offsets. If compaction has
// removed part of the range, the checksum cannot be compared.
type ChecksumResponse struct {
	From  int64  `json:"from"`
	To    int64  `json:"to"`
	CRC   uint32 `json:"crc"`
	Whole bool   `json:"whole"`
	Failure
}
