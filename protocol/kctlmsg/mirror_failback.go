package kctlmsg

// MirrorFailback performs one step of `kctl mirror back`, which writes the records produced since a
// mirror ended back to its source. Each step may be repeated.
var MirrorFailback = Method[FailbackRequest, FailbackState]{MirrorFailbackKey}

// MirrorFailbackKey is the API key of MirrorFailback.
const MirrorFailbackKey = 10063

// FailbackStep is the step of `kctl mirror back` that a FailbackRequest performs.
type FailbackStep string

// The values of FailbackStep.
const (
	FailbackStepRead           FailbackStep = "read"   // changes nothing
	FailbackStepBegin          FailbackStep = "begin"  // makes stopped topics read-only and pauses their cleanup
	FailbackStepUnfreeze       FailbackStep = "thaw"   // lifts the freeze at the source
	FailbackStepSaveCheckpoint FailbackStep = "mark"   // replaces one topic's checkpoint Prev with Next
	FailbackStepDone           FailbackStep = "done"   // records that the source has everything
	FailbackStepCancel         FailbackStep = "cancel" // makes the topics writable again, and keeps their checkpoints
)

// FailbackRequest asks for one step of `kctl mirror back` on some topics of a mirror.
type FailbackRequest struct {
	Name   string             `json:"name"`
	Step   FailbackStep       `json:"step"`
	Topics []string           `json:"topics"`
	Prev   FailbackCheckpoint `json:"prev,omitzero"`
	Next   FailbackCheckpoint `json:"next,omitzero"`
}

// FailbackCheckpoint records which batch `kctl mirror back` is sending for a partition: the local
// offsets from From up to To are written at the source's offset Source. Before the first batch,
// only Partition is set. If From equals To, no batch is in flight, and the source ends at Source.
type FailbackCheckpoint struct {
	Partition  int32 `json:"partition"`
	ProducerID int64 `json:"producer_id"`
	Sequence   int32 `json:"sequence"`
	Source     int64 `json:"source"`
	From       int64 `json:"from"`
	To         int64 `json:"to"`
	// ProducerEpoch is raised to fence a batch that was sent earlier and may still arrive at the
	// source.
	ProducerEpoch int32 `json:"producer_epoch"`
}

// FailbackState has the topics after the step, in the order of the request.
type FailbackState struct {
	Failure
	Topics []FailbackTopic `json:"topics"`
}

// FailbackTopic has the partitions of a topic, in order. After FailbackStepSaveCheckpoint, it has
// only that partition.
type FailbackTopic struct {
	Partitions []FailbackPartition `json:"partitions"`
}

// FailbackPartition is the stored state of a partition. After FailbackStepBegin, a leader with this
// epoch or a later one rejects producers.
type FailbackPartition struct {
	LeaderEpoch int32              `json:"leader_epoch"`
	Checkpoint  FailbackCheckpoint `json:"mark"`
}
