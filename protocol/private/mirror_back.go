package private

// MirrorBack takes one step of `kctl mirror back`. Each step may be repeated.
var MirrorBack = Method[BackRequest, BackState]{MirrorBackKey}

// MirrorBackKey is the API key of MirrorBack.
const MirrorBackKey = 10063

// BackStep is the step of `kctl mirror back` that a BackRequest performs.
type BackStep string

// The values of BackStep.
const (
	BackRead   BackStep = "read"   // changes nothing
	BackBegin  BackStep = "begin"  // makes stopped topics read-only and pauses their cleanup
	BackThaw   BackStep = "thaw"   // lifts the freeze at the source
	BackStore  BackStep = "mark"   // replaces the mark Prev of one topic by Next
	BackDone   BackStep = "done"   // records that the source has everything
	BackCancel BackStep = "cancel" // opens the topics again, and keeps their marks
)

// BackRequest asks for one step of `kctl mirror back` on some topics of a mirror.
type BackRequest struct {
	Name   string   `json:"name"`
	Step   BackStep `json:"step"`
	Topics []string `json:"topics"`
	Prev   BackMark `json:"prev,omitzero"`
	Next   BackMark `json:"next,omitzero"`
}

// BackMark records which batch `kctl mirror back` is sending for a partition: the local offsets
// from From up to To are written at the source's offset Source. Before the first batch, only
// Partition is set. If From equals To, no batch is on its way, and the source ends at Source.
type BackMark struct {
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

// BackState has the topics after the step, in the order of the request.
type BackState struct {
	Failure
	Topics []BackTopic `json:"topics"`
}

// BackTopic has the partitions of a topic, in order. After BackStore, it has only that partition.
type BackTopic struct {
	Partitions []BackPartition `json:"partitions"`
}

// BackPartition is the stored state of a partition. After BackBegin, a leader with this epoch or a
// later one refuses producers.
type BackPartition struct {
	LeaderEpoch int32    `json:"leader_epoch"`
	Mark        BackMark `json:"mark"`
}
