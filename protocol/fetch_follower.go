package protocol

import (
	"encoding/binary"

	"github.com/karstlog/karst/internal/util/uuid"
)

// FollowerFetchVersion is the Fetch version that followers use on the cluster port. It has topic
// ids, replica state and diverging epochs.
const FollowerFetchVersion = 17

// syncedEndTag is the tagged field of a fetched partition in which a follower reports the offset up
// to which it has synced its log. It is Karst's own, because Kafka's brokers acknowledge records
// without syncing them.
const syncedEndTag = 10000

// highWatermarkTag is the tagged field in which a follower reports its own high watermark. A leader whose log ends below it
// has lost committed records.
const highWatermarkTag = 10001

// The tagged fields of pipelined replication, in which a leader sends more records before the
// follower has acknowledged the earlier ones.
const (
	pipeliningTag = 10005 // RequestPipelining in a request, ResponsePipelining in its response
	runTag        = 10006 // FetchFlowCredit for a fetched partition, FetchStreamPosition in its result
)

// agreedStartTag holds an AgreedLogStart. In a response it is followed by a flag that asks the
// follower to rebuild its log.
const agreedStartTag = 10007

// AgreedLogStart is a log's agreed start offset; see package replication. It is sent only if
// Reported.
type AgreedLogStart struct {
	Offset   int64
	Reported bool
}

// MaxPipelinedFetches is how many fetch requests of one connection can wait at a leader.
const MaxPipelinedFetches = 32

// RequestPipelining is the pipelining state that a follower sends with every fetch.
type RequestPipelining struct {
	Set     bool
	Bulk    bool  // this is the session's second connection
	Handled int64 // responses on this connection that the follower handled before this request
}

// ResponsePipelining orders the responses on the two connections of a follower's session. It is
// part of every response to a follower.
type ResponsePipelining struct {
	Set   bool
	After int64 // responses on the session's first connection that must be handled before this one
}

// FetchFlowCredit is the wire form of a replication.SendAheadWindow: the flow-control credit with
// which a follower lets its leader send records ahead of their acknowledgement.
type FetchFlowCredit struct {
	Run, Received int64
	Ahead         int32
}

// FetchStreamPosition is the wire form of a replication.SendAheadPosition: the place of a response
// in the stream of records that a FetchFlowCredit allows.
type FetchStreamPosition struct{ Run, From int64 }

// AppendFollowerFetch appends the whole frame of a follower's fetch, with its size in front. Topics may be named more
// than once.
func AppendFollowerFetch(dst []byte, correlation int32, r *FetchRequest) []byte {
	start := len(dst)
	dst = appendInt32(dst, 0)
	dst = appendInt16(dst, keyFetch)
	dst = appendInt16(dst, FollowerFetchVersion)
	dst = appendInt32(dst, correlation)
	dst = append(appendInt16(dst, -1), 0) // no client id, no tags
	dst = appendInt32(dst, millis(r.MaxWait))
	dst = appendInt32(dst, r.MinBytes)
	dst = appendInt32(dst, r.MaxBytes)
	dst = append(dst, byte(r.Isolation))
	dst = appendInt32(dst, r.SessionID)
	dst = appendInt32(dst, r.SessionEpoch)
	dst = appendArrayLen(dst, len(r.Topics), true)
	for i := range r.Topics {
		t := &r.Topics[i]
		dst = append(dst, t.ID[:]...)
		dst = appendArrayLen(dst, len(t.Partitions), true)
		for j := range t.Partitions {
			dst = appendFollowerPartition(dst, &t.Partitions[j])
		}
		dst = append(dst, 0)
	}
	dst = appendArrayLen(dst, len(r.Forgotten), true)
	for i := range r.Forgotten {
		t := &r.Forgotten[i]
		dst = append(dst, t.ID[:]...)
		dst = appendArrayLen(dst, len(t.Partitions), true)
		for _, p := range t.Partitions {
			dst = appendInt32(dst, p)
		}
		dst = append(dst, 0)
	}
	dst = appendString(dst, r.Rack, true)
	dst = append(dst, 1+oneIf(r.Pipelining.Set), 1, 4+8+1) // the number of tagged fields; replica state
	dst = appendInt32(dst, r.ReplicaID)
	dst = append(appendInt64(dst, r.ReplicaEpoch), 0)
	if r.Pipelining.Set {
		dst = appendInt64(append(appendUvarint(dst, pipeliningTag), 1+8, oneIf(r.Pipelining.Bulk)), r.Pipelining.Handled)
	}
	binary.BigEndian.PutUint32(dst[start:], uint32(len(dst)-start-4))
	return dst
}

func appendFollowerPartition(dst []byte, p *FetchPartition) []byte {
	dst = appendInt32(dst, p.Index)
	dst = appendInt32(dst, p.CurrentEpoch)
	dst = appendInt64(dst, p.Offset)
	dst = appendInt32(dst, p.LastFetchedEpoch)
	dst = appendInt64(dst, p.LogStart)
	dst = appendInt32(dst, p.MaxBytes)
	dst = append(dst, 1+oneIf(p.SyncedEnd >= 0)+oneIf(p.Grant.Run != 0)+oneIf(p.AgreedStart.Reported))
	if p.SyncedEnd >= 0 {
		dst = appendOffsetTag(dst, syncedEndTag, p.SyncedEnd)
	}
	dst = appendOffsetTag(dst, highWatermarkTag, p.HighWatermark)
	if g := p.Grant; g.Run != 0 {
		dst = append(appendUvarint(dst, runTag), 8+8+4)
		dst = appendInt32(appendInt64(appendInt64(dst, g.Run), g.Received), g.Ahead)
	}
	if p.AgreedStart.Reported {
		dst = appendOffsetTag(dst, agreedStartTag, p.AgreedStart.Offset)
	}
	return dst
}

func oneIf(b bool) byte {
	if b {
		return 1
	}
	return 0
}

func appendOffsetTag(dst []byte, tag int, offset int64) []byte {
	return appendInt64(append(appendUvarint(dst, tag), 8), offset)
}

// FollowerFetchResponse is a Fetch response as a follower decodes it. Decode reuses its memory.
type FollowerFetchResponse struct {
	ErrorCode  int16
	SessionID  int32
	Pipelining ResponsePipelining
	Partitions []FollowerFetchResult
}

// FollowerFetchResult is the leader's result for one partition.
type FollowerFetchResult struct {
	TopicID       uuid.UUID
	Index         int32
	ErrorCode     int16
	HighWatermark int64
	// StableOffset is, with OFFSET_OUT_OF_RANGE, the leader's log end.
	StableOffset int64
	LogStart     int64
	HasDiverging bool
	Diverging    EpochEnd
	Records      []byte // points into the decoded frame

	RemovedBelow, RemovalVersion        int64
	ProducersDroppedBelow               int64
	SyncNow, MustRebuild, LeaderHasTail bool
	AgreedStart                         AgreedLogStart
	LossPoint                           LeaderLossPoint
	Position                            FetchStreamPosition
}

// Decode reads a frame without its size: correlation id, tags and body in FollowerFetchVersion.
func (a *FollowerFetchResponse) Decode(frame []byte) (correlation int32, err error) {
	clear(a.Partitions)
	*a = FollowerFetchResponse{Partitions: a.Partitions[:0]}
	d := decoder{b: frame}
	correlation = d.int32()
	d.skipTags()
	d.int32() // throttle time
	a.ErrorCode, a.SessionID = d.int16(), d.int32()
	for n := d.arrayLen(true, 16+2); n > 0 && !d.bad; n-- {
		id := d.uuid()
		for m := d.arrayLen(true, 37); m > 0 && !d.bad; m-- {
			p := d.followerFetchResult()
			p.TopicID = id
			a.Partitions = append(a.Partitions, p)
		}
		d.skipTags()
	}
	d.tags(func(tag uint32, f decoder) {
		if tag == pipeliningTag {
			a.Pipelining = ResponsePipelining{true, f.int64()}
		}
		d.bad = d.bad || f.bad
	})
	return correlation, d.err()
}

func (d *decoder) followerFetchResult() FollowerFetchResult {
	p := FollowerFetchResult{Index: d.int32(), ErrorCode: d.int16()}
	p.HighWatermark, p.StableOffset, p.LogStart = d.int64(), d.int64(), d.int64()
	if n := d.uvarint(); n > 0 { // aborted transactions, null to a follower
		d.fail()
	}
	d.int32() // preferred replica
	p.Records = d.bytes(true)
	d.tags(func(tag uint32, f decoder) {
		switch tag {
		case 0:
			p.HasDiverging, p.Diverging = true, EpochEnd{Epoch: f.int32(), End: f.int64()}
		case removalsTag:
			p.RemovedBelow, p.RemovalVersion = f.int64(), f.int64()
		case syncNowTag:
			p.SyncNow = true
		case leaderHasTailTag:
			p.LeaderHasTail = true
		case producersDroppedTag:
			p.ProducersDroppedBelow = f.int64()
		case lossPointTag:
			p.LossPoint = LeaderLossPoint{f.int32(), f.int64(), f.int64(), f.int64(), f.int8() != 0}
		case agreedStartTag:
			p.AgreedStart, p.MustRebuild = AgreedLogStart{f.int64(), true}, f.int8() != 0
		case runTag:
			p.Position = FetchStreamPosition{f.int64(), f.int64()}
		}
		d.bad = d.bad || f.bad
	})
	return p
}
