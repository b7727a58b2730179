package metadata

import "fmt"

// Until the cluster's first ingest, nothing in this file adds to a snapshot or changes a checksum,
// so the snapshots of older releases keep their checksums.

func (h ingestHistory) sum() uint64 {
	if h == (ingestHistory{}) {
		return 0
	}
	s := newHasher(hashIngestHistory)
	s.addInt(1, h.localIDsBelow)
	s.addInt(2, int64(h.deletedEpoch))
	return s.sum()
}

// addIngestState adds a partition's ingest state and its last truncation (IngestRewind) to the
// hash.
func (h *hasher) addIngestState(p *Partition) {
	if c := p.Ingest; c != nil {
		h.addUint(13, uint64(c.Phase))
		h.addString(14, c.Owner)
		if c.HoldRetention {
			h.addUint(15, 1)
		}
	}
	h.addInt(16, int64(p.Rewind.Epoch))
	h.addInt(17, int64(p.Rewind.Previous))
	h.addInt(18, p.Rewind.To)
}

func ingestToProto(c *Ingest) *PbCopy {
	if c == nil {
		return nil
	}
	return &PbCopy{Phase: int32(c.Phase), Owner: c.Owner, Hold: c.HoldRetention}
}

func ingestFromProto(p *PbCopy) (*Ingest, error) {
	if p == nil {
		return nil, nil
	}
	if p.GetPhase() < 0 || p.GetPhase() > int32(IngestPhaseReadOnly) {
		return nil, &CorruptError{fmt.Sprintf("unknown state %d for a mirrored or restored partition", p.GetPhase())}
	}
	return &Ingest{Phase: IngestPhase(p.GetPhase()), Owner: p.GetOwner(), HoldRetention: p.GetHold()}, rejectUnknownFields(p)
}

func (c AlterIngest) toProto() *PbAlterCopies {
	out := &PbAlterCopies{Changes: make([]*PbCopyChange, len(c.Changes))}
	for i := range c.Changes {
		x := &c.Changes[i]
		out.Changes[i] = &PbCopyChange{
			TopicId: x.TopicID[:], Partition: x.Partition, Step: int32(x.Step), Copy: ingestToProto(&x.Ingest),
			SourceEpoch: int32(x.SourceEpoch), LeaderEpoch: int32(x.LeaderEpoch), To: x.To,
		}
	}
	return out
}

func alterIngestFromProto(p *PbAlterCopies) (Command, error) {
	var c AlterIngest
	for _, x := range p.GetChanges() {
		id, idErr := idFromProto(x.GetTopicId())
		state, err := ingestFromProto(x.GetCopy())
		if err = firstError(rejectUnknownFields(x), idErr, err); err != nil {
			return nil, err
		}
		if state == nil || x.GetStep() < 0 || x.GetStep() > int32(IngestStepRewind) {
			return nil, &CorruptError{fmt.Sprintf("unknown record type %d in the state of a mirrored or restored "+
				"partition", x.GetStep())}
		}
		c.Changes = append(c.Changes, IngestChange{
			TopicID: id, Partition: x.GetPartition(), Step: IngestStep(x.GetStep()), Ingest: *state,
			SourceEpoch: LeaderEpoch(x.GetSourceEpoch()), LeaderEpoch: LeaderEpoch(x.GetLeaderEpoch()), To: x.GetTo(),
		})
	}
	return c, rejectUnknownFields(p)
}

// readIngestState reads a partition's ingest state from a snapshot. If it equals that of the
// previous partition, the two share it.
func (s *snapshotReader) readIngestState(t *Topic, i int, x *PbPartition) error {
	p := &t.Partitions[i]
	p.Rewind = IngestRewind{LeaderEpoch(x.GetRewindEpoch()), LeaderEpoch(x.GetRewindPrevious()), x.GetRewindTo()}
	c, err := ingestFromProto(x.GetCopy())
	if c == nil {
		return err
	}
	if p.Ingest = s.im.ingestStateToStore(*c); i > 0 && sameIngest(p.Ingest, t.Partitions[i-1].Ingest) {
		p.Ingest = t.Partitions[i-1].Ingest
	}
	return err
}
