package metadata

import "fmt"

func (c AlterRestore) toProto() *PbAlterRestore {
	p := &PbAlterRestore{Restore: c.Restore.toProto()}
	if len(c.With) > 0 {
		p.With = EncodeCommands(c.With)
	}
	return p
}

func alterRestoreFromProto(p *PbAlterRestore) (c AlterRestore, err error) {
	if c.Restore, err = restoreFromProto(p.GetRestore()); err == nil && len(p.GetWith()) > 0 {
		c.With, err = DecodeCommands(p.GetWith())
	}
	return c, firstError(err, rejectUnknownFields(p))
}

func (r *Restore) toProto() *PbRestore {
	p := &PbRestore{
		Id: r.ID, Version: r.Version, From: r.From, Point: r.Backup, Next: r.NextBackup, UntilMillis: r.UntilMillis,
		Whole: r.WholeCluster, Generation: r.Generation, Phase: int32(r.Phase), Attempt: r.Attempt, Partial: r.SkipUnreadable,
		Failure:       &PbRestoreNote{Topic: r.Failure.Topic, Text: r.Failure.Text},
		StartedMillis: r.StartedMillis, EndedMillis: r.EndedMillis, GroupsMillis: r.GroupsMillis,
		CommittedProducers: r.CommittedProducers,
	}
	for _, l := range r.Undeleted {
		p.Undeleted = append(p.Undeleted, &PbUndeletedLog{
			Broker: int32(l.Broker), Start: l.Start, End: l.End, LastEpoch: int32(l.LastEpoch), Bytes: l.Bytes,
		})
	}
	for i := range r.Topics {
		t := &r.Topics[i]
		p.Topics = append(p.Topics, &PbRestoredTopic{Name: t.Name, Id: t.ID[:], Source: t.Source[:], Bytes: t.Bytes})
	}
	for _, n := range r.Notes {
		p.Notes = append(p.Notes, &PbRestoreNote{Topic: n.Topic, Text: n.Text})
	}
	for _, l := range r.Lost {
		p.Lost = append(p.Lost,
			&PbRestoreLoss{Topic: l.Topic, Partition: l.Partition, Start: l.Start, End: l.End, Cause: l.Cause})
	}
	return p
}

func restoreFromProto(p *PbRestore) (Restore, error) {
	if p.GetFailure() == nil || p.GetPhase() < 0 || p.GetPhase() > int32(RestorePhaseCancelled) {
		return Restore{}, &CorruptError{fmt.Sprintf("a restore status record is incomplete or has an unknown "+
			"phase (%d)", p.GetPhase())}
	}
	r := Restore{
		ID: p.GetId(), Version: p.GetVersion(), WholeCluster: p.GetWhole(), Generation: p.GetGeneration(),
		RestoreSource: RestoreSource{p.GetFrom(), p.GetPoint(), p.GetNext(), p.GetUntilMillis()},
		Phase:         RestorePhase(p.GetPhase()), Attempt: p.GetAttempt(), SkipUnreadable: p.GetPartial(),
		Failure:       RestoreNote{p.GetFailure().GetTopic(), p.GetFailure().GetText()},
		StartedMillis: p.GetStartedMillis(), EndedMillis: p.GetEndedMillis(), GroupsMillis: p.GetGroupsMillis(),
		CommittedProducers: p.GetCommittedProducers(),
	}
	err := rejectUnknownFields(p, p.GetFailure())
	for _, l := range p.GetUndeleted() {
		r.Undeleted = append(r.Undeleted,
			UndeletedLog{BrokerID(l.GetBroker()), l.GetStart(), l.GetEnd(), LeaderEpoch(l.GetLastEpoch()), l.GetBytes()})
		err = firstError(err, rejectUnknownFields(l))
	}
	for _, t := range p.GetTopics() {
		id, idErr := idFromProto(t.GetId())
		source, sourceErr := idFromProto(t.GetSource())
		r.Topics = append(r.Topics, RestoredTopic{t.GetName(), id, source, t.GetBytes()})
		err = firstError(err, idErr, sourceErr, rejectUnknownFields(t))
	}
	for _, n := range p.GetNotes() {
		r.Notes, err = append(r.Notes, RestoreNote{n.GetTopic(), n.GetText()}), firstError(err, rejectUnknownFields(n))
	}
	for _, l := range p.GetLost() {
		r.Lost = append(r.Lost, RestoreLostRange{l.GetTopic(), l.GetPartition(), l.GetStart(), l.GetEnd(), l.GetCause()})
		err = firstError(err, rejectUnknownFields(l))
	}
	return r, err
}

func (s *snapshotWriter) writeRestore(r *Restore) {
	if r != nil {
		s.writeRecord(&PbSnapshotRecord{Kind: &PbSnapshotRecord_Restore{r.toProto()}})
	}
}

func (s *snapshotReader) readRestore(p *PbRestore) error {
	r, err := restoreFromProto(p)
	s.im.putRestore(&r)
	return err
}
