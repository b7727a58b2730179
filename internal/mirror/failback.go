package mirror

import (
	"cmp"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// `kctl mirror back` rolls back a migration: it sends the records that were written to this cluster
// after a cutover or failover back to the source. kctl sends the records itself, as a client of
// both clusters. This cluster only keeps the topics read-only in the meantime, and stores a
// checkpoint for each partition, which identifies the batch that is in flight to the source. The
// checkpoints let a later run of kctl resume where an interrupted run stopped. A checkpoint is
// updated by compare-and-swap, so two concurrent runs cannot both advance a partition.

// FailbackStep returns the command for one step of `kctl mirror back`. The command is empty if the
// step has already been applied, or if the checkpoint that the request expects is not the stored
// one.
func (t TopicSelection) FailbackStep(q kctlmsg.FailbackRequest, now time.Time) (metadata.AlterMirror, error) {
	cmd := t.Mirror.NewAlterCommand()
	var changes []metadata.IngestChange
	for _, name := range q.Topics {
		stored, local, err := topicToSendBack(t.Image, t.Mirror, name)
		if err != nil {
			return cmd, err
		}
		next, changed, err := applyFailbackStep(*stored, local, q)
		if err != nil {
			return cmd, err
		}
		if changed && next.State == metadata.MirrorStateStopped { // restarts the LateWriteWindow
			next.EndedMillis = now.UnixMilli()
		}
		if changed {
			cmd.Put = append(cmd.Put, next)
		}
		if next.State != stored.State {
			changes = append(changes, failbackIngestChange(t.Mirror, next))
		}
	}
	return withIngestChanges(cmd, changes), nil
}

// topicToSendBack returns the mirror's entry for a topic and the local topic, or an error if
// mirroring has not ended.
func topicToSendBack(im *metadata.Image, m *metadata.Mirror, name string,
) (*metadata.MirrorTopic, *metadata.Topic, error) {
	stored, ok := m.Topic(name)
	if !ok {
		return nil, nil, badRequest("mirror %s has no topic %s", m.Name, name)
	}
	local, ok := im.Topic(name)
	if !ok || local.ID != stored.ID {
		return nil, nil, rejected("topic %s was deleted from this cluster", name)
	}
	if !stored.State.MirroringEnded() || slices.ContainsFunc(local.Partitions, func(p metadata.Partition) bool {
		return p.Ingest.SourceOwnsLog()
	}) {
		return nil, nil, rejected("topic %s is still being mirrored", name)
	}
	return stored, local, nil
}

// applyFailbackStep returns the mirror's entry for a topic after one step of `kctl mirror back`.
func applyFailbackStep(t metadata.MirrorTopic, local *metadata.Topic, q kctlmsg.FailbackRequest,
) (_ metadata.MirrorTopic, changed bool, _ error) {
	before := t
	switch {
	case q.Step == kctlmsg.FailbackStepRead:
	case q.Step == kctlmsg.FailbackStepBegin:
		t.State = max(t.State, metadata.MirrorStateRollingBack)
	case q.Step == kctlmsg.FailbackStepCancel:
		t.State = metadata.MirrorStateStopped
	case q.Step == kctlmsg.FailbackStepSaveCheckpoint && q.Prev == q.Next: // only reads the stored checkpoint
	case t.State == metadata.MirrorStateStopped:
		return t, false, rejected("topic %s is writable, because the failback was cancelled or has not started", t.Name)
	case q.Step == kctlmsg.FailbackStepUnfreeze:
		t.Frozen, t.UnfreezeTo = false, ""
	case q.Step == kctlmsg.FailbackStepDone:
		t.State = metadata.MirrorStateRolledBack
	case q.Step != kctlmsg.FailbackStepSaveCheckpoint:
		return t, false, badRequest("unknown `kctl mirror back` step %q", q.Step)
	case len(q.Topics) != 1 || q.Next.Partition < 0 || int(q.Next.Partition) >= len(local.Partitions):
		return t, false, badRequest("a request to save failback progress must specify one topic and an existing partition")
	case failbackMarkOf(&t, q.Next.Partition) == q.Prev && t.State == metadata.MirrorStateRollingBack:
		at, found := findFailbackMark(&t, q.Next.Partition)
		t.FailbackMarks = slices.Clone(t.FailbackMarks)
		if !found {
			t.FailbackMarks = slices.Insert(t.FailbackMarks, at, metadata.InFlightFailbackBatch{})
		}
		t.FailbackMarks[at] = metadata.InFlightFailbackBatch(q.Next)
		return t, true, nil
	}
	return t, t.State != before.State || t.Frozen != before.Frozen, nil
}

// failbackIngestChange makes a topic's partitions read-only or writable, as the topic's state requires.
// Retention and compaction are suspended until the source has received the records.
func failbackIngestChange(m *metadata.Mirror, t metadata.MirrorTopic) metadata.IngestChange {
	change := metadata.IngestChange{TopicID: t.ID, Partition: metadata.AllPartitions, Step: metadata.IngestStepEnd}
	if t.State != metadata.MirrorStateStopped {
		change.Step, change.Ingest = metadata.IngestStepBegin, metadata.Ingest{
			Phase: metadata.IngestPhaseReadOnly, Owner: OwnerName(m.Name), HoldRetention: t.State == metadata.MirrorStateRollingBack,
		}
	}
	return change
}

// FailbackState returns the response to a step of `kctl mirror back`. For each requested partition it
// has the leader epoch, and the batch that is being sent back to the source.
func (t TopicSelection) FailbackState(q kctlmsg.FailbackRequest) (state kctlmsg.FailbackState, err error) {
	for _, name := range q.Topics {
		stored, local, err := topicToSendBack(t.Image, t.Mirror, name)
		if err != nil {
			return kctlmsg.FailbackState{}, err
		}
		var topic kctlmsg.FailbackTopic
		for i, p := range local.Partitions {
			if q.Step != kctlmsg.FailbackStepSaveCheckpoint || int32(i) == q.Next.Partition {
				topic.Partitions = append(topic.Partitions,
					kctlmsg.FailbackPartition{LeaderEpoch: int32(p.LeaderEpoch), Checkpoint: failbackMarkOf(stored, int32(i))})
			}
		}
		state.Topics = append(state.Topics, topic)
	}
	return state, nil
}

// sentBackEnd returns the highest offset at which the records that `kctl mirror back` has sent can
// end at the source, or 0 if it has sent none. It is exact once the partition's records are all
// sent.
func sentBackEnd(t *metadata.MirrorTopic, partition int32) int64 {
	m := failbackMarkOf(t, partition)
	return m.Source + m.To - m.From
}

func failbackMarkOf(t *metadata.MirrorTopic, partition int32) kctlmsg.FailbackCheckpoint {
	if at, found := findFailbackMark(t, partition); found {
		return kctlmsg.FailbackCheckpoint(t.FailbackMarks[at])
	}
	return kctlmsg.FailbackCheckpoint{Partition: partition}
}

func findFailbackMark(t *metadata.MirrorTopic, partition int32) (int, bool) {
	return slices.BinarySearchFunc(t.FailbackMarks, partition, func(m metadata.InFlightFailbackBatch, p int32) int {
		return cmp.Compare(m.Partition, p)
	})
}
