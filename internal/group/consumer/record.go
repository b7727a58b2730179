package consumer

import (
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/internal/util/uuid"
)

// The record types of a consumer group, with the names of Kafka's schemas.
const (
	typeGroup       = 3  // ConsumerGroupMetadata
	typeMember      = 5  // ConsumerGroupMemberMetadata
	typeTargetEpoch = 6  // ConsumerGroupTargetAssignmentMetadata
	typeTarget      = 7  // ConsumerGroupTargetAssignmentMember
	typeCurrent     = 8  // ConsumerGroupCurrentMemberAssignment
	typeRegex       = 16 // ConsumerGroupRegularExpression
)

var (
	memberCodec  = membership.Codec[uuid.UUID, memberDetails]{Type: typeMember, Encode: encodeMember, Decode: decodeMember}
	targetCodec  = membership.Codec[uuid.UUID, memberDetails]{Type: typeTarget, Encode: encodeTarget, Decode: decodeTarget}
	currentCodec = membership.Codec[uuid.UUID, memberDetails]{
		Type: typeCurrent, Encode: encodeCurrentAssignment, Decode: decodeCurrentAssignment,
	}
)

func encodeGroup(epoch int32, hash int64) []byte {
	var tag codec.Writer
	if hash != 0 {
		tag = tag.Int64(hash)
	}
	return codec.NewValueWriter().Int32(epoch).TaggedFields(tag)
}

func decodeGroup(value []byte) (epoch int32, hash int64) {
	r := codec.NewValueReader(value)
	epoch = r.Int32()
	r.TaggedFields(func(tag uint64, data []byte) {
		if tag == 0 {
			hash = codec.NewTaggedFieldReader(data).Int64()
		}
	})
	return epoch, hash
}

func encodeMember(m *member) []byte {
	d := &m.Data
	classic := codec.Writer{0} // null; Kafka would read a missing tag as a classic member without protocols
	if c := d.classic; c != nil {
		classic = codec.Writer{1}.Millis(c.session).ArrayLen(len(c.protocols))
		for _, p := range c.protocols {
			classic = classic.String(p.Name).Bytes(p.Metadata).TaggedFields()
		}
		classic = classic.TaggedFields()
	}
	return codec.NewValueWriter().NullableString(m.InstanceID).NullableString(m.RackID).String(m.ClientID).String(m.ClientHost).
		Strings(d.names).String(d.regex).Millis(m.RebalanceTimeout).NullableString(d.assignor).TaggedFields(classic)
}

func decodeMember(m *member, r *codec.Reader) {
	d := &m.Data
	m.InstanceID, m.RackID, m.ClientID, m.ClientHost = r.String(), r.String(), r.String(), r.String()
	d.names, d.regex, m.RebalanceTimeout, d.assignor = sortedUnique(r.Strings()), r.String(), r.Millis(), r.String()
	r.TaggedFields(func(tag uint64, data []byte) {
		t := codec.NewTaggedFieldReader(data)
		if tag != 0 || t.Int8() <= 0 {
			return
		}
		d.classic = &classicMember{session: t.Millis()}
		for range t.ArrayLen(3) {
			d.classic.protocols = append(d.classic.protocols, group.Protocol{Name: t.String(), Metadata: t.Bytes()})
			t.TaggedFields(nil)
		}
		if t.Err != nil || len(d.classic.protocols) == 0 {
			r.Fail("unreadable protocols of a classic member")
		}
	})
}

func encodeTarget(m *member) []byte {
	return membership.AppendPartitions(codec.NewValueWriter(), m.Target, nil).TaggedFields()
}

func decodeTarget(m *member, r *codec.Reader) { m.Target = membership.ReadPartitions(r, nil) }

func encodeCurrentAssignment(m *member) []byte {
	w := codec.NewValueWriter().Int32(m.Epoch).Int32(m.PreviousEpoch).Int8(int8(m.State))
	w = membership.AppendPartitions(w, m.Assigned, &m.AssignedEpochs)
	return membership.AppendPartitions(w, m.Revoking, &m.AssignedEpochs).TaggedFields()
}

func decodeCurrentAssignment(m *member, r *codec.Reader) {
	m.Epoch, m.PreviousEpoch, m.State = r.Int32(), r.Int32(), membership.MemberState(r.Int8())
	m.Assigned, m.Revoking = membership.ReadPartitions(r, &m.AssignedEpochs), membership.ReadPartitions(r, &m.AssignedEpochs)
}
