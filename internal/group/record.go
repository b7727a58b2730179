package group

import (
	"encoding/binary"
	"time"

	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Types of the records in __consumer_offsets, which are the versions of their keys. See recordTypes for the others.
const (
	typeOffsetOld = 0 // of brokers before 0.9; read like typeOffset
	typeOffset    = 1
	typeGroup     = 2
)

// Tagged fields of an offset record. They need version 4 of the value, and Kafka skips all but the
// first. tagUnseenEpoch is an int32: one more than the leader epoch of the record before the
// offset. tagMirrored is empty, and marks an offset that a mirror has written. tagLostRecords is
// two int64: the number of lost records, and a time. tagOrigin is an int8. tagLongLived is empty,
// and tagCommitter is an int32. See also TagActivity and TagPartitionCounts.
const (
	tagTopicID     = 0
	tagUnseenEpoch = 100
	tagMirrored    = 101
	tagLostRecords = 103
	tagOrigin      = 105
	tagLongLived   = 106
	tagCommitter   = 107
)

// Record is a decoded record of __consumer_offsets: an *OffsetRecord, a *MetadataRecord or a
// *MembershipRecord.
type Record interface {
	GroupID() string
	Tombstone() bool // the value is null, which deletes the key
}

// OffsetRecord is the committed offset of one partition (types 0 and 1).
type OffsetRecord struct {
	Group     string
	Topic     string
	Partition int32
	Offset    *Offset          // nil: a tombstone
	Activity  kctlmsg.Activity // the group's activity; stored only with a TopicID
}

// MetadataRecord is the membership of a classic group (type 2).
type MetadataRecord struct {
	Group    string
	Metadata *Metadata // nil: a tombstone
}

// Metadata is a generation of a classic group.
type Metadata struct {
	ProtocolType string
	Generation   int32
	Protocol     string // empty: null
	Leader       string // empty: null
	StateTime    int64  // when the state began, milliseconds since 1970; -1: not known
	Members      []MemberRecord
	Activity     kctlmsg.Activity // stored only without Members
	Counts       PartitionCounts
}

// MemberRecord is a member in Metadata.
type MemberRecord struct {
	ID               string
	InstanceID       string // empty: null
	ClientID         string
	ClientHost       string
	RebalanceTimeout time.Duration // zero: not known (version 0)
	SessionTimeout   time.Duration
	Subscription     []byte
	Assignment       []byte
}

// GroupID is the group that the record is about.
func (r *OffsetRecord) GroupID() string { return r.Group }

// GroupID is the group that the record is about.
func (r *MetadataRecord) GroupID() string { return r.Group }

// Tombstone reports whether the record removes the offset.
func (r *OffsetRecord) Tombstone() bool { return r.Offset == nil }

// Tombstone reports whether the record removes the group.
func (r *MetadataRecord) Tombstone() bool { return r.Metadata == nil }

// maxString is the longest string that a record can hold: lengths are 16 bits.
const maxString = 1<<15 - 1

// AppendKey appends the record's key.
func AppendKey(dst []byte, r Record) []byte {
	switch r := r.(type) {
	case *OffsetRecord:
		dst = appendInt16(dst, typeOffset)
		dst = appendString(dst, r.Group)
		dst = appendString(dst, r.Topic)
		return appendInt32(dst, r.Partition)
	case *MetadataRecord:
		dst = appendInt16(dst, typeGroup)
		return appendString(dst, r.Group)
	case *MembershipRecord:
		return r.appendKey(dst)
	}
	return dst
}

// AppendValue appends the record's value. It appends nothing for a tombstone, whose value must be
// written as null and not as empty.
func AppendValue(dst []byte, r Record) []byte {
	if r.Tombstone() {
		return dst
	}
	switch r := r.(type) {
	case *OffsetRecord:
		return appendOffset(dst, r.Offset, r.Activity)
	case *MetadataRecord:
		return appendMetadata(dst, r.Metadata)
	case *MembershipRecord:
		return append(dst, r.Value...)
	}
	return dst
}

// appendOffset picks the version by content: 1 with an expiry time, 4 with a topic id, otherwise 3. Version 1 has no leader
// epoch, but clients that set an expiry send none.
func appendOffset(dst []byte, o *Offset, a kctlmsg.Activity) []byte {
	if o.ExpireTime >= 0 {
		dst = appendInt16(dst, 1)
		dst = appendInt64(dst, o.Offset)
		dst = appendString(dst, o.Metadata)
		dst = appendInt64(dst, o.CommitTime)
		return appendInt64(dst, o.ExpireTime)
	}
	if o.TopicID == (uuid.UUID{}) {
		dst = appendInt16(dst, 3)
		dst = appendInt64(dst, o.Offset)
		dst = appendInt32(dst, o.LeaderEpoch)
		dst = appendString(dst, o.Metadata)
		return appendInt64(dst, o.CommitTime)
	}
	dst = appendInt16(dst, 4)
	dst = appendInt64(dst, o.Offset)
	dst = appendInt32(dst, o.LeaderEpoch)
	dst = binary.AppendUvarint(dst, uint64(len(o.Metadata))+1)
	dst = append(dst, o.Metadata...)
	dst = appendInt64(dst, o.CommitTime)
	tags := len(dst) // the position of the tag count
	dst = append(append(dst, 1, tagTopicID, uint8(len(o.TopicID))), o.TopicID[:]...)
	if o.UnseenEpoch != 0 {
		dst[tags]++
		dst = appendInt32(append(dst, tagUnseenEpoch, 4), o.UnseenEpoch)
	}
	if o.Mirrored {
		dst[tags]++
		dst = append(dst, tagMirrored, 0)
	}
	if a != (kctlmsg.Activity{}) {
		dst[tags]++
		dst = appendActivity(append(dst, TagActivity, activitySize), a)
	}
	if o.Lost != (kctlmsg.MissedRecords{}) {
		dst[tags]++
		dst = appendInt64(appendInt64(append(dst, tagLostRecords, 16), o.Lost.Records), o.Lost.LastMs)
	}
	if o.Origin != 0 {
		dst[tags]++
		dst = append(dst, tagOrigin, 1, byte(o.Origin))
	}
	if o.LongLived {
		dst[tags]++
		dst = append(dst, tagLongLived, 0)
	}
	if o.Committer != 0 {
		dst[tags]++
		dst = appendInt32(append(dst, tagCommitter, 4), int32(o.Committer))
	}
	return dst
}

// appendTaggedMetadata writes version 4.
func appendTaggedMetadata(dst []byte, m *Metadata) []byte {
	w := codec.Writer(dst).Int16(4).String(m.ProtocolType).Int32(m.Generation)
	w = w.NullableString(m.Protocol).NullableString(m.Leader).Int64(m.StateTime).ArrayLen(len(m.Members))
	for _, r := range m.Members {
		w = w.String(r.ID).NullableString(r.InstanceID).String(r.ClientID).String(r.ClientHost)
		w = w.Millis(r.RebalanceTimeout).Millis(r.SessionTimeout).Bytes(r.Subscription).Bytes(r.Assignment).TaggedFields()
	}
	tags := [...]codec.Writer{TagPartitionCounts: m.Counts.encode()}
	if m.storesActivity() {
		tags[TagActivity] = appendActivity(nil, m.Activity)
	}
	return w.TaggedFields(tags[:]...)
}

func (m *Metadata) storesActivity() bool {
	return len(m.Members) == 0 && m.Activity != (kctlmsg.Activity{})
}

// appendMetadata writes version 3, as Kafka 4.4 does, unless the record needs tagged fields.
func appendMetadata(dst []byte, m *Metadata) []byte {
	if m.storesActivity() || len(m.Counts) > 0 {
		return appendTaggedMetadata(dst, m)
	}
	dst = appendInt16(dst, 3)
	dst = appendString(dst, m.ProtocolType)
	dst = appendInt32(dst, m.Generation)
	dst = appendNullable(dst, m.Protocol)
	dst = appendNullable(dst, m.Leader)
	dst = appendInt64(dst, m.StateTime)
	dst = appendInt32(dst, int32(len(m.Members)))
	for i := range m.Members {
		r := &m.Members[i]
		dst = appendString(dst, r.ID)
		dst = appendNullable(dst, r.InstanceID)
		dst = appendString(dst, r.ClientID)
		dst = appendString(dst, r.ClientHost)
		dst = appendInt32(dst, int32(r.RebalanceTimeout.Milliseconds()))
		dst = appendInt32(dst, int32(r.SessionTimeout.Milliseconds()))
		dst = appendBytes(dst, r.Subscription)
		dst = appendBytes(dst, r.Assignment)
	}
	return dst
}

func appendInt16(dst []byte, v int16) []byte { return binary.BigEndian.AppendUint16(dst, uint16(v)) }

func appendInt32(dst []byte, v int32) []byte { return binary.BigEndian.AppendUint32(dst, uint32(v)) }

func appendInt64(dst []byte, v int64) []byte { return binary.BigEndian.AppendUint64(dst, uint64(v)) }

// appendString appends a string with a 16-bit length. The caller must ensure len(s) <= maxString;
// names are checked when a request is handled.
func appendString(dst []byte, s string) []byte {
	return append(appendInt16(dst, int16(len(s))), s...)
}

// appendNullable writes an empty string as null.
func appendNullable(dst []byte, s string) []byte {
	if s == "" {
		return appendInt16(dst, -1)
	}
	return appendString(dst, s)
}

func appendBytes(dst, b []byte) []byte {
	return append(appendInt32(dst, int32(len(b))), b...)
}
