package metadata

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/karstlog/karst/internal/util/radix"
)

// addProto adds the protobuf encoding of m as field n. m must have no maps. The encoding leaves out
// zero fields, as the checksum requires.
func (h *hasher) addProto(n uint64, m proto.Message) {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		panic("metadata: cannot encode a record: " + err.Error())
	}
	h.addString(n, string(b))
}

func (c AlterMirror) toProto() *PbAlterMirror {
	p := &PbAlterMirror{Name: c.Name, Version: c.Version, Drop: c.Drop, Delete: c.Delete, KeepOrigins: c.KeepOrigins}
	if c.History != nil {
		p.Past = c.History.toProto()
	}
	if c.Header != nil {
		p.Head = c.Header.toProto()
	}
	for i := range c.Put {
		p.Put = append(p.Put, c.Put[i].toProto())
	}
	if len(c.With) > 0 {
		p.With = EncodeCommands(c.With)
	}
	return p
}

func alterMirrorFromProto(p *PbAlterMirror) (c AlterMirror, err error) {
	c = AlterMirror{Name: p.GetName(), Version: p.GetVersion(), Drop: p.GetDrop(), Delete: p.GetDelete()}
	c.KeepOrigins = p.GetKeepOrigins()
	if len(p.GetWith()) > 0 {
		c.With, err = DecodeCommands(p.GetWith())
	}
	if p.GetPast() != nil {
		history, historyErr := mirrorHistoryFromProto(p.GetPast())
		c.History, err = history, firstError(err, historyErr)
	}
	if p.GetHead() != nil {
		head, headErr := mirrorHeaderFromProto(p.GetHead())
		c.Header, err = &head, firstError(err, headErr)
	}
	for _, pt := range p.GetPut() {
		t, topicErr := mirrorTopicFromProto(pt)
		c.Put, err = append(c.Put, t), firstError(err, topicErr)
	}
	return c, firstError(err, rejectUnknownFields(p))
}

func (m *MirrorHeader) toProto() *PbMirrorHead {
	p := &PbMirrorHead{SourceId: m.SourceID, State: int32(m.State), ConfiguredGroups: m.ConfiguredGroups}
	for _, c := range configsToProto(m.Settings) {
		p.Settings = append(p.Settings, &PbMirrorSetting{Name: c.GetName(), Value: c.GetValue()})
	}
	p.Made, p.Withheld = recordsToProto(m.Managed), recordsToProto(m.Withheld)
	return p
}

func recordsToProto(records []SecurityRecord) (p []*PbSecurityRecord) {
	for _, r := range records {
		p = append(p, r.toProto())
	}
	return p
}

func recordsFromProto(p []*PbSecurityRecord) (records []SecurityRecord, err error) {
	for _, pr := range p {
		r, recordErr := recordFromProto(pr)
		records, err = append(records, r), firstError(err, recordErr)
	}
	return records, err
}

func mirrorHeaderFromProto(p *PbMirrorHead) (MirrorHeader, error) {
	state, err := mirrorStateFromProto(p.GetState())
	m := MirrorHeader{SourceID: p.GetSourceId(), State: state, Settings: map[string]string{}}
	for _, s := range p.GetSettings() {
		m.Settings[s.GetName()], err = s.GetValue(), firstError(err, rejectUnknownFields(s))
	}
	m.ConfiguredGroups = p.GetConfiguredGroups()
	var madeErr, withheldErr error
	m.Managed, madeErr = recordsFromProto(p.GetMade())
	m.Withheld, withheldErr = recordsFromProto(p.GetWithheld())
	return m, firstError(err, madeErr, withheldErr, rejectUnknownFields(p))
}

func mirrorStateFromProto(n int32) (MirrorState, error) {
	if n < 0 || n > int32(MirrorStateRolledBack) {
		return 0, &CorruptError{fmt.Sprintf("unknown mirror state %d, probably written by a broker "+
			"of a newer release", n)}
	}
	return MirrorState(n), nil
}

func (t *MirrorTopic) toProto() *PbMirrorTopic {
	p := &PbMirrorTopic{
		Name: t.Name, Id: t.ID[:], SourceId: t.SourceID[:], State: int32(t.State),
		DeadlineMillis: t.DeadlineMillis, Freeze: t.Freeze, Frozen: t.Frozen, ThawTo: t.UnfreezeTo,
		ApplyDeletions: t.ApplyDeletions, EndedMillis: t.EndedMillis, Ends: t.Ends,
		Pending: pendingToProto(t.Pending), Adopted: t.Adopted.toProto(), Groups: t.Groups, Deletions: int32(t.Deletions),
	}
	for _, x := range t.Partitions {
		p.Partitions = append(p.Partitions, x.toProto())
	}
	for _, m := range t.FailbackMarks {
		p.BackMarks = append(p.BackMarks, &PbBackMark{
			Partition: m.Partition, ProducerId: m.ProducerID, Sequence: m.Sequence,
			Source: m.Source, From: m.From, To: m.To, ProducerEpoch: m.ProducerEpoch,
		})
	}
	return p
}

func pendingToProto(settings []DelayedMirrorSetting) (p []*PbMirrorSetting) {
	for _, s := range settings {
		p = append(p, &PbMirrorSetting{Name: s.Name, Value: s.Value, SeenMillis: s.SeenMillis})
	}
	return p
}

func pendingFromProto(p []*PbMirrorSetting) (settings []DelayedMirrorSetting, err error) {
	for _, s := range p {
		settings = append(settings, DelayedMirrorSetting{s.GetName(), s.GetValue(), s.GetSeenMillis()})
		err = firstError(err, rejectUnknownFields(s))
	}
	return settings, err
}

func mirrorTopicFromProto(p *PbMirrorTopic) (MirrorTopic, error) {
	id, idErr := idFromProto(p.GetId())
	source, sourceErr := idFromProto(p.GetSourceId())
	state, stateErr := mirrorStateFromProto(p.GetState())
	pending, pendingErr := pendingFromProto(p.GetPending())
	adopted, adoptedErr := adoptionFromProto(p.GetAdopted())
	deletions, deletionsErr := cutoverDeletionsFromProto(p.GetDeletions())
	err := firstError(idErr, sourceErr, stateErr, pendingErr, adoptedErr, deletionsErr, rejectUnknownFields(p))
	t := MirrorTopic{
		Name: p.GetName(), ID: id, SourceID: source, State: state,
		DeadlineMillis: p.GetDeadlineMillis(), Freeze: p.GetFreeze(), Frozen: p.GetFrozen(), UnfreezeTo: p.GetThawTo(),
		ApplyDeletions: p.GetApplyDeletions(), EndedMillis: p.GetEndedMillis(), Ends: p.GetEnds(),
		Pending: pending, Adopted: adopted, Groups: p.GetGroups(), Deletions: deletions,
	}
	for _, x := range p.GetPartitions() {
		t.Partitions, err = append(t.Partitions, mirrorPartitionFromProto(x)), firstError(err, rejectUnknownFields(x))
	}
	for _, m := range p.GetBackMarks() {
		t.FailbackMarks = append(t.FailbackMarks, InFlightFailbackBatch{
			m.GetPartition(), m.GetProducerId(), m.GetSequence(), m.GetSource(), m.GetFrom(), m.GetTo(), m.GetProducerEpoch(),
		})
		err = firstError(err, rejectUnknownFields(m))
	}
	return t, err
}

func (x MirrorPartition) toProto() *PbMirrorPartition {
	return &PbMirrorPartition{
		Partition: x.Partition, Cause: int32(x.Cause), At: x.At, Anew: x.FromScratch, Reason: x.Reason,
		PendingStart: x.PendingStart, PendingSinceMillis: x.PendingSinceMillis, Missed: x.Missed,
	}
}

func mirrorPartitionFromProto(p *PbMirrorPartition) MirrorPartition {
	return MirrorPartition{
		Partition: p.GetPartition(), Cause: MirrorFailureCause(p.GetCause()), At: p.GetAt(), FromScratch: p.GetAnew(),
		Reason: p.GetReason(), PendingStart: p.GetPendingStart(), PendingSinceMillis: p.GetPendingSinceMillis(),
		Missed: p.GetMissed(),
	}
}

func (c ReportMirror) toProto() *PbReportMirror {
	p := &PbReportMirror{Name: c.Name}
	for _, r := range c.Reports {
		p.Reports = append(p.Reports, &PbMirrorReport{
			TopicId: r.TopicID[:], LeaderEpoch: int32(r.LeaderEpoch), Record: r.toProto(),
		})
	}
	return p
}

func reportMirrorFromProto(p *PbReportMirror) (Command, error) {
	c, failed := ReportMirror{Name: p.GetName()}, rejectUnknownFields(p)
	for _, r := range p.GetReports() {
		id, err := idFromProto(r.GetTopicId())
		report := MirrorPartitionReport{id, LeaderEpoch(r.GetLeaderEpoch()), mirrorPartitionFromProto(r.GetRecord())}
		c.Reports, failed = append(c.Reports, report), firstError(failed, err, rejectUnknownFields(r, r.GetRecord()))
	}
	return c, failed
}

// writeMirrors writes each mirror as the command that creates it, and then the deleted mirrors.
func (s *snapshotWriter) writeMirrors(ms Mirrors) {
	for m := range ms.All() {
		c := AlterMirror{Name: m.Name, Version: m.Version, Header: &m.MirrorHeader}
		for t := range m.Topics() {
			c.Put = append(c.Put, *t)
		}
		s.writeRecord(&PbSnapshotRecord{Kind: &PbSnapshotRecord_Mirror{c.toProto()}})
	}
	for history := range radix.Values(ms.history) {
		s.writeRecord(&PbSnapshotRecord{Kind: &PbSnapshotRecord_MirrorPast{history.toProto()}})
	}
}

func (s *snapshotReader) readMirror(p *PbAlterMirror) error {
	c, err := alterMirrorFromProto(p)
	if err != nil {
		return err
	}
	if _, twice := s.im.mirrors.Get(c.Name); twice || c.Header == nil {
		return &CorruptError{fmt.Sprintf("mirror %q appears twice or has no settings", c.Name)}
	}
	before := s.im.mirrors.checksum
	s.im.mirrors.alter(Mirror{Name: c.Name}, c, c.Version)
	s.im.checksum ^= before ^ s.im.mirrors.checksum
	return nil
}
