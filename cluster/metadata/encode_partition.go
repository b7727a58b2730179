package metadata

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/karstlog/karst/internal/util/uuid"
)

func registrationToProto(c *RegisterBroker) *PbBroker {
	p := brokerToProto(&c.Broker)
	for i := range c.KnownIncarnations {
		p.Starts = append(p.Starts, c.KnownIncarnations[i][:])
	}
	p.Proof, p.Fsync = int32(c.Completeness), c.Fsync
	return p
}

func registrationFromProto(p *PbBroker) (Command, error) {
	b, err := brokerFromProto(p)
	c := RegisterBroker{Broker: b, Completeness: LogCompleteness(p.GetProof()), Fsync: p.GetFsync()}
	if p.GetProof() < int32(LogCompletenessUnknown) || p.GetProof() > int32(LogCompletenessFull) {
		err = firstError(err, &CorruptError{fmt.Sprintf("invalid value %d for the log completeness field of a broker "+
			"registration record", p.GetProof())})
	}
	for _, s := range p.GetStarts() {
		id, ierr := idFromProto(s)
		err = firstError(err, ierr)
		c.KnownIncarnations = append(c.KnownIncarnations, id)
	}
	return c, err
}

// A failover changes every partition of a broker in one command, and those changes mostly differ
// only in their first four fields. This file encodes these four by hand. The generated code encodes
// the remaining fields, called the state, once for each distinct value. The resulting bytes are
// those of a PbPartitionChange.
const (
	fieldTopicID protowire.Number = iota + 1
	fieldPartition
	fieldLeaderEpoch
	fieldPartitionEpoch
)

func changesToProto(changes []PartitionChange) [][]byte {
	const usualSize, remembered = 48, 16
	type encoded struct {
		of    *PartitionChange
		state []byte
	}
	var known []encoded
	out, b := make([][]byte, len(changes)), make([]byte, 0, usualSize*len(changes))
	for i := range changes {
		c, begin := &changes[i], len(b)
		b = protowire.AppendBytes(protowire.AppendTag(b, fieldTopicID, protowire.BytesType), c.TopicID[:])
		for n, v := range [...]int32{c.Partition, int32(c.LeaderEpoch), int32(c.PartitionEpoch)} {
			if v != 0 {
				b = protowire.AppendTag(b, fieldPartition+protowire.Number(n), protowire.VarintType)
				b = protowire.AppendVarint(b, uint64(v))
			}
		}
		at := slices.IndexFunc(known, func(e encoded) bool { return sameState(e.of, c) })
		if at < 0 {
			at = len(known) % remembered
			known = append(known[:at], encoded{c, encodeState(c)})
		}
		b = append(b, known[at].state...)
		out[i] = b[begin:]
	}
	return out
}

func sameState(a, b *PartitionChange) bool {
	return a.Leader == b.Leader && a.Kind == b.Kind && a.NewEpoch == b.NewEpoch && a.MinInsync == b.MinInsync &&
		slices.Equal(a.Replicas, b.Replicas) && slices.Equal(a.ISR, b.ISR) && slices.Equal(a.ELR, b.ELR) &&
		slices.Equal(a.Adding, b.Adding) && slices.Equal(a.Removing, b.Removing)
}

func encodeState(c *PartitionChange) []byte {
	p := &PbPartitionChange{
		Kind: int32(c.Kind), Leader: int32(c.Leader), NewEpoch: c.NewEpoch, Elr: brokerIDs[int32](c.ELR),
		Replicas: brokerIDs[int32](c.Replicas), Adding: brokerIDs[int32](c.Adding),
		Removing: brokerIDs[int32](c.Removing), MinInsync: c.MinInsync,
	}
	for j := range c.ISR {
		m := &PbMember{Broker: int32(c.ISR[j].Broker)}
		if !c.ISR[j].Incarnation.IsZero() {
			m.Incarnation = c.ISR[j].Incarnation[:]
		}
		p.Isr = append(p.Isr, m)
	}
	return marshal(p)
}

// changesFromProto decodes partition changes. Changes with the same state share their lists of
// brokers.
func changesFromProto(list [][]byte) ([]PartitionChange, error) {
	if len(list) == 0 {
		return nil, nil
	}
	out, known := make([]PartitionChange, len(list)), map[string]*PartitionChange{}
	for i, b := range list {
		topicID, numbers, state := splitChange(b)
		c := &out[i]
		var err error
		if like, ok := known[string(state)]; ok {
			*c = *like
		} else {
			*c, err = decodeState(state)
			known[string(state)] = c
		}
		id, ierr := idFromProto(topicID)
		if err = firstError(err, ierr); err != nil {
			return nil, err
		}
		c.TopicID, c.Partition = id, numbers[0]
		c.LeaderEpoch, c.PartitionEpoch = LeaderEpoch(numbers[1]), PartitionEpoch(numbers[2])
	}
	return out, nil
}

// splitChange decodes the first four fields of a change, in any order, and returns the bytes from
// the first other field on as state. For corrupt input it returns no topic id.
func splitChange(b []byte) (topicID []byte, numbers [3]int32, state []byte) {
	for len(b) > 0 {
		field, kind, tag := protowire.ConsumeTag(b)
		size := -1
		switch {
		case tag < 0:
		case field == fieldTopicID && kind == protowire.BytesType:
			topicID, size = protowire.ConsumeBytes(b[tag:])
		case field >= fieldPartition && field <= fieldPartitionEpoch && kind == protowire.VarintType:
			var v uint64
			v, size = protowire.ConsumeVarint(b[tag:])
			numbers[field-fieldPartition] = int32(v)
		default:
			size = protowire.ConsumeFieldValue(field, kind, b[tag:])
			if state == nil {
				state = b
			}
		}
		if size < 0 {
			return nil, numbers, b
		}
		b = b[tag+size:]
	}
	return topicID, numbers, state
}

func decodeState(b []byte) (PartitionChange, error) {
	var p PbPartitionChange
	if err := proto.Unmarshal(b, &p); err != nil {
		return PartitionChange{}, &CorruptError{"cannot decode a partition change: " + err.Error()}
	}
	if p.GetKind() < int32(ElectionClean) || p.GetKind() > int32(ElectionUnclean) {
		return PartitionChange{}, &CorruptError{fmt.Sprintf("unknown type %d in a partition change record",
			p.GetKind())}
	}
	c := PartitionChange{
		Kind: ElectionKind(p.GetKind()), Leader: BrokerID(p.GetLeader()), NewEpoch: p.GetNewEpoch(),
		ELR: brokerIDs[BrokerID](p.GetElr()), Replicas: brokerIDs[BrokerID](p.GetReplicas()),
		Adding: brokerIDs[BrokerID](p.GetAdding()), Removing: brokerIDs[BrokerID](p.GetRemoving()),
		MinInsync: p.GetMinInsync(),
	}
	err := rejectUnknownFields(&p)
	for _, m := range p.GetIsr() {
		member, merr := memberFromProto(m)
		c.ISR, err = append(c.ISR, member), firstError(err, merr)
	}
	c.ISR = slices.Clip(c.ISR)
	return c, err
}

func memberFromProto(m *PbMember) (Member, error) {
	if len(m.GetIncarnation()) == 0 {
		return Member{Broker: BrokerID(m.GetBroker())}, rejectUnknownFields(m)
	}
	id, err := idFromProto(m.GetIncarnation())
	return Member{Broker: BrokerID(m.GetBroker()), Incarnation: uuid.UUID(id)}, firstError(rejectUnknownFields(m), err)
}
