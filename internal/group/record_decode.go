package group

import (
	"encoding/binary"

	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// DecodeRecord reads a record of __consumer_offsets; value nil is a tombstone. It copies what it keeps. Errors:
// *UnknownTypeError for a record that the loader must skip, *CorruptError for a malformed one.
func DecodeRecord(key, value []byte) (Record, error) {
	k := codec.Reader{Rest: key}
	switch t := k.Int16(); {
	case k.Err != nil:
		return nil, &CorruptError{"key", k.Err.Error()}
	case t == typeOffsetOld, t == typeOffset:
		r := &OffsetRecord{Group: k.String(), Topic: k.String(), Partition: k.Int32()}
		if k.Err != nil {
			return nil, &CorruptError{"key", k.Err.Error()}
		}
		if value == nil {
			return r, nil
		}
		var err error
		r.Offset, err = decodeOffset(t, value, &r.Activity)
		return orNil(r, err)
	case t == typeGroup:
		r := &MetadataRecord{Group: k.String()}
		if k.Err != nil {
			return nil, &CorruptError{"key", k.Err.Error()}
		}
		if value == nil {
			return r, nil
		}
		var err error
		r.Metadata, err = decodeMetadata(value)
		return orNil(r, err)
	default:
		return decodeMembershipRecord(t, &k, value)
	}
}

func orNil(r Record, err error) (Record, error) {
	if err != nil {
		return nil, err
	}
	return r, nil
}

// decodeOffset reads versions 0 to 4 of an offset.
func decodeOffset(typ int16, value []byte, activity *kctlmsg.Activity) (*Offset, error) {
	v := codec.Reader{Rest: value}
	version := v.Int16()
	if v.Err == nil && (version < 0 || version > 4) {
		return nil, &UnknownTypeError{Type: typ, Version: version}
	}
	v.Flexible = version >= 4
	o := &Offset{Offset: v.Int64(), LeaderEpoch: -1, ExpireTime: -1}
	if version >= 3 {
		o.LeaderEpoch = v.Int32()
	}
	o.Metadata = v.String()
	o.CommitTime = v.Int64()
	if version == 1 {
		o.ExpireTime = v.Int64()
	}
	v.TaggedFields(func(tag uint64, data []byte) {
		switch {
		case tag == tagTopicID && len(data) != len(o.TopicID):
			v.Fail("topic id is not 16 bytes long")
		case tag == tagTopicID:
			o.TopicID = uuid.UUID(data)
		case tag == tagUnseenEpoch && len(data) == 4 && !o.TopicID.IsZero():
			o.UnseenEpoch = int32(binary.BigEndian.Uint32(data))
		case tag == tagMirrored && !o.TopicID.IsZero():
			o.Mirrored = true
		case tag == TagActivity && !o.TopicID.IsZero():
			*activity = decodeActivity(data)
		case tag == tagOrigin && len(data) == 1 && !o.TopicID.IsZero():
			o.Origin = OffsetOrigin(data[0])
		case tag == tagLongLived && !o.TopicID.IsZero():
			o.LongLived = true
		case tag == tagCommitter && len(data) == 4 && !o.TopicID.IsZero():
			o.Committer = binary.BigEndian.Uint32(data)
		case tag == tagLostRecords && !o.TopicID.IsZero():
			fields := codec.NewTaggedFieldReader(data)
			o.Lost = kctlmsg.MissedRecords{Records: fields.Int64(), LastMs: fields.Int64()}
		}
	})
	if v.Err != nil {
		return nil, &CorruptError{"value", v.Err.Error()}
	}
	return o, nil
}

// decodeMetadata reads versions 0 to 4 of a group.
func decodeMetadata(value []byte) (*Metadata, error) {
	v := codec.Reader{Rest: value}
	version := v.Int16()
	if v.Err == nil && (version < 0 || version > 4) {
		return nil, &UnknownTypeError{Type: typeGroup, Version: version}
	}
	v.Flexible = version >= 4
	m := &Metadata{ProtocolType: v.String(), Generation: v.Int32(), Protocol: v.String(), Leader: v.String(), StateTime: -1}
	if version >= 2 {
		m.StateTime = v.Int64()
	}
	const smallest = 14 // the minimum encoded size of a member
	n := v.ArrayLen(smallest)
	for range n {
		r := MemberRecord{ID: v.String()}
		if version >= 3 {
			r.InstanceID = v.String()
		}
		r.ClientID, r.ClientHost = v.String(), v.String()
		if version >= 1 {
			r.RebalanceTimeout = v.Millis()
		}
		r.SessionTimeout = v.Millis()
		r.Subscription, r.Assignment = v.Bytes(), v.Bytes()
		v.TaggedFields(nil)
		if v.Err != nil {
			break
		}
		m.Members = append(m.Members, r)
	}
	v.TaggedFields(func(tag uint64, data []byte) {
		if tag == TagActivity && n == 0 {
			m.Activity = decodeActivity(data)
		} else if tag == TagPartitionCounts {
			m.Counts = decodeCounts(data)
		}
	})
	if v.Err != nil {
		return nil, &CorruptError{"value", v.Err.Error()}
	}
	return m, nil
}
