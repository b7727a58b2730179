package protocol

import (
	"encoding/binary"
	"math"
	"slices"
	"sync"
	"time"
)

var fetchRequests = sync.Pool{New: func() any { return new(FetchRequest) }}

// decodeBody reads versions 0 to 18.
// v3 max bytes (KIP-74)
// v4 isolation (KIP-98)
// v5 log start (KIP-107)
// v7 sessions (KIP-227)
// v9 leader epoch (KIP-320)
// v11 rack (KIP-392)
// v12 flexible, last fetched epoch (KIP-595)
// v13 topic ids (KIP-516)
// v15 replica state as a tag (KIP-903)
// v17 directory id (KIP-853)
// v18 high watermark (KIP-1166)
func (r *FetchRequest) decodeBody(version int16, body []byte, names *interner) error {
	return r.decodeUpTo(maxEntries, version, body, names)
}

func (r *FetchRequest) decodeUpTo(entries int, version int16, body []byte, names *interner) error {
	flexible := version >= 12
	d := decoder{b: body, entries: entries}
	r.reset()
	if version <= 14 {
		r.ReplicaID = d.int32()
	}
	r.MaxWait = time.Duration(d.int32()) * time.Millisecond
	r.MinBytes = d.int32()
	if version >= 3 {
		r.MaxBytes = d.int32()
	}
	if version >= 4 {
		r.Isolation = d.int8()
	}
	if version >= 7 {
		r.SessionID, r.SessionEpoch = d.int32(), d.int32()
	}
	r.decodeTopics(&d, version, names)
	if version >= 7 {
		r.decodeForgotten(&d, version, names)
	}
	if version >= 11 {
		r.Rack = d.name(flexible, names)
	}
	if flexible {
		d.tags(func(tag uint32, f decoder) { d.bad = !r.decodeTag(tag, f, version) })
	}
	return d.err()
}

func (r *FetchRequest) decodeTopics(d *decoder, version int16, names *interner) {
	flexible := version >= 12
	for n := d.checkEntryLimit(0, d.arrayLen(flexible, 2)); n > 0 && !d.bad; n-- {
		var t FetchTopic
		if version >= 13 {
			t.ID = d.uuid()
		} else {
			t.Name = d.name(flexible, names)
		}
		first := len(r.partitions)
		m := d.checkEntryLimit(first, d.arrayLen(flexible, 16))
		r.partitions = slices.Grow(r.partitions, m)[:first+m]
		d.fetchPartitions(version, r.partitions[first:])
		t.Partitions = r.partitions[first:len(r.partitions):len(r.partitions)]
		if flexible {
			d.skipTags()
		}
		r.Topics = append(r.Topics, t)
	}
}

// fetchPartitions checks the length of each entry once, because a client without a session names
// all its partitions in every request.
func (d *decoder) fetchPartitions(version int16, into []FetchPartition) {
	size := 4 + 8 + 4
	for _, field := range [...]struct{ since, size int }{{5, 8}, {9, 4}, {12, 4}} {
		if int(version) >= field.since {
			size += field.size
		}
	}
	be := binary.BigEndian
	for i := range into {
		p, b := &into[i], d.take(size)
		if b == nil {
			return
		}
		*p = FetchPartition{} // it is reused, and an absent tag must not keep another partition's value
		p.CurrentEpoch, p.LastFetchedEpoch, p.LogStart, p.HighWatermark, p.SyncedEnd = -1, -1, -1, math.MaxInt64, -1
		p.Index, p.MaxBytes = int32(be.Uint32(b)), int32(be.Uint32(b[size-4:]))
		at := 4
		if version >= 9 {
			p.CurrentEpoch, at = int32(be.Uint32(b[at:])), at+4
		}
		p.Offset = int64(be.Uint64(b[at:]))
		if version >= 5 {
			p.LogStart = int64(be.Uint64(b[size-12:]))
		}
		if version >= 12 {
			p.LastFetchedEpoch = int32(be.Uint32(b[at+8:]))
			d.fetchPartitionTags(version, p)
		}
	}
}

func (d *decoder) fetchPartitionTags(version int16, p *FetchPartition) {
	d.tags(func(tag uint32, f decoder) {
		switch {
		case tag == 0 && version >= 17:
			p.DirectoryID = f.uuid()
		case tag == 1 && version >= 18, tag == highWatermarkTag:
			p.HighWatermark = f.int64()
		case tag == syncedEndTag:
			p.SyncedEnd = f.int64()
		case tag == agreedStartTag:
			p.AgreedStart = AgreedLogStart{f.int64(), true}
		case tag == runTag:
			p.Grant = FetchFlowCredit{f.int64(), f.int64(), f.int32()}
		case tag == 0: // a tag of a later version is ignored, if it is well formed
			f.uuid()
		case tag == 1:
			f.int64()
		}
		d.bad = d.bad || f.bad
	})
}

func (r *FetchRequest) decodeForgotten(d *decoder, version int16, names *interner) {
	flexible := version >= 12
	for n := d.checkEntryLimit(0, d.arrayLen(flexible, 2)); n > 0 && !d.bad; n-- {
		var t ForgottenTopic
		if version >= 13 {
			t.ID = d.uuid()
		} else {
			t.Name = d.name(flexible, names)
		}
		first := len(r.indexes)
		for m := d.checkEntryLimit(first, d.arrayLen(flexible, 4)); m > 0 && !d.bad; m-- {
			r.indexes = append(r.indexes, d.int32())
		}
		t.Partitions = r.indexes[first:len(r.indexes):len(r.indexes)]
		if flexible {
			d.skipTags()
		}
		r.Forgotten = append(r.Forgotten, t)
	}
}

func (r *FetchRequest) decodeTag(tag uint32, f decoder, version int16) bool {
	switch {
	case tag == 0:
		id := f.string(true)
		r.ClusterID, r.HasClusterID = string(id), id != nil
	case tag == 1:
		id, epoch := f.int32(), f.int64()
		if version >= 15 {
			r.ReplicaID, r.ReplicaEpoch = id, epoch
		}
		f.skipTags()
	case tag == pipeliningTag:
		r.Pipelining = RequestPipelining{true, f.int8() != 0, f.int64()}
	}
	return !f.bad
}

func (r *FetchRequest) reset() {
	clear(r.Topics)
	clear(r.Forgotten)
	*r = FetchRequest{
		ReplicaID: -1, ReplicaEpoch: -1, MaxBytes: math.MaxInt32, SessionEpoch: -1,
		Topics: r.Topics[:0], Forgotten: r.Forgotten[:0], partitions: r.partitions[:0], indexes: r.indexes[:0],
	}
}

func (r *FetchRequest) recycle() {
	if max(cap(r.Topics), cap(r.partitions), cap(r.Forgotten), cap(r.indexes)) <= maxPooledEntries {
		r.reset()
		fetchRequests.Put(r)
	}
}

// EncodeFetchResponse writes the body in versions 0 to 18. The response's file ranges belong to p
// from here on. v1 throttle time
// v4 stable offset, aborted transactions
// v5 log start
// v7 error and session
// v11 preferred replica
// v12 flexible, diverging epoch, leader hint
// v13 topic ids
// v16 endpoints (KIP-951)
func EncodeFetchResponse(version int16, r *FetchResponse, p *ResponseBody) {
	flexible := version >= 12
	if version >= 1 {
		p.buf = appendInt32(p.buf, millis(r.ThrottleTime))
	}
	if version >= 7 {
		p.buf = appendInt16(p.buf, r.ErrorCode)
		p.buf = appendInt32(p.buf, r.SessionID)
	}
	p.buf = appendArrayLen(p.buf, len(r.Topics), flexible)
	for i := range r.Topics {
		t := &r.Topics[i]
		p.buf = appendName(p.buf, t.Name, t.ID, version >= 13, flexible)
		p.buf = appendArrayLen(p.buf, len(t.Partitions)+len(t.Idle), flexible)
		idle := t.Idle
		for j := range t.Partitions {
			idle = encodeIdle(version, r.Committed, idle, j, p)
			encodeFetchResult(version, &t.Partitions[j], p)
		}
		encodeIdle(version, r.Committed, idle, len(t.Partitions), p)
		p.buf = appendNoTags(p.buf, flexible)
	}
	switch {
	case r.Pipelining.Set:
		p.buf = appendOffsetTag(append(p.buf, 1), pipeliningTag, r.Pipelining.After)
	case version >= 16:
		p.buf = appendEndpointsTag(p.buf, r.Endpoints)
	case flexible:
		p.buf = append(p.buf, 0)
	}
}

// encodeIdle writes the idle partitions whose After equals after, and returns the rest. They differ
// only in their leading numbers, so it encodes one result and fills in copies of it.
func encodeIdle(version int16, committed bool, idle []IdlePartitionResult, after int, p *ResponseBody) []IdlePartitionResult {
	n := 0
	for n < len(idle) && int(idle[n].After) == after {
		n++
	}
	if n == 0 {
		return idle
	}
	var blank FetchPartitionResult
	if committed {
		blank.Aborted = []AbortedTransaction{}
	}
	start := len(p.buf)
	encodeFetchResult(version, &blank, p)
	size := len(p.buf) - start
	p.buf = slices.Grow(p.buf, (n-1)*size)[:start+n*size]
	all, be := p.buf[start:], binary.BigEndian
	for done := size; done < len(all); {
		done += copy(all[done:], all[:done])
	}
	for i := range idle[:n] {
		r, b := &idle[i], all[i*size:]
		be.PutUint32(b, uint32(r.Index))
		be.PutUint64(b[6:], uint64(r.HighWatermark))
		if version >= 4 {
			be.PutUint64(b[14:], uint64(r.StableOffset))
		}
		if version >= 5 {
			be.PutUint64(b[22:], uint64(r.LogStart))
		}
	}
	return idle[n:]
}

func encodeFetchResult(version int16, r *FetchPartitionResult, p *ResponseBody) {
	flexible := version >= 12
	b := appendInt32(p.buf, r.Index)
	b = appendInt16(b, r.ErrorCode)
	b = appendInt64(b, r.HighWatermark)
	if version >= 4 {
		b = appendInt64(b, r.StableOffset)
	}
	if version >= 5 {
		b = appendInt64(b, r.LogStart)
	}
	if version >= 4 {
		b = appendAborted(b, r.Aborted, flexible)
	}
	if version >= 11 {
		preferred := int32(-1)
		if r.HasPreferred {
			preferred = r.Preferred
		}
		b = appendInt32(b, preferred)
	}
	p.buf = b
	encodeRecords(r, p, flexible)
	if flexible {
		p.buf = appendFetchTags(p.buf, r)
	}
}

func appendAborted(dst []byte, aborted []AbortedTransaction, flexible bool) []byte {
	switch {
	case aborted != nil:
		dst = appendArrayLen(dst, len(aborted), flexible)
	case flexible:
		dst = append(dst, 0)
	default:
		dst = appendInt32(dst, -1)
	}
	for _, a := range aborted {
		dst = appendInt64(dst, a.ProducerID)
		dst = appendInt64(dst, a.First)
		dst = appendNoTags(dst, flexible)
	}
	return dst
}

func encodeRecords(r *FetchPartitionResult, p *ResponseBody, flexible bool) {
	n := len(r.Bytes)
	if r.Records != nil {
		n = r.Records.Len()
	}
	if flexible {
		p.buf = appendUvarint(p.buf, n+1)
	} else {
		p.buf = appendInt32(p.buf, int32(n))
	}
	if r.Records != nil {
		p.AppendFileRange(r.Records)
		r.Records = nil
		return
	}
	p.AppendBytes(r.Bytes)
}

// Karst's own tagged fields in the response to a follower.
const (
	removalsTag  = 10002 // RemovedBelow and RemovalVersion
	syncNowTag   = 10003 // has no content
	lossPointTag = 10004 // LeaderLossPoint

	producersDroppedTag = 10008
	leaderHasTailTag    = 10009 // has no content
)

func appendFetchTags(dst []byte, r *FetchPartitionResult) []byte {
	dst = append(dst, oneIf(r.Diverging != nil)+oneIf(r.Leader != nil)+oneIf(r.RemovalVersion != 0)+oneIf(r.SyncNow)+
		oneIf(r.LossPoint != nil)+oneIf(r.Position.Run != 0)+oneIf(r.AgreedStart.Reported)+oneIf(r.ProducersDroppedBelow != 0)+
		oneIf(r.LeaderHasTail))
	if d := r.Diverging; d != nil {
		dst = append(dst, 0, 4+8+1)
		dst = appendInt32(dst, d.Epoch)
		dst = appendInt64(dst, d.End)
		dst = append(dst, 0)
	}
	if r.Leader != nil {
		dst = appendLeaderTag(dst, 1, r.Leader)
	}
	if r.RemovalVersion != 0 {
		dst = append(appendUvarint(dst, removalsTag), 8+8)
		dst = appendInt64(appendInt64(dst, r.RemovedBelow), r.RemovalVersion)
	}
	if r.SyncNow {
		dst = append(appendUvarint(dst, syncNowTag), 0)
	}
	if l := r.LossPoint; l != nil {
		dst = appendInt32(append(appendUvarint(dst, lossPointTag), 4+3*8+1), l.Epoch)
		dst = append(appendInt64(appendInt64(appendInt64(dst, l.Offset), l.HolesFrom), l.HolesTo), 0)
		if l.Unverified {
			dst[len(dst)-1] = 1
		}
	}
	if at := r.Position; at.Run != 0 {
		dst = appendInt64(appendInt64(append(appendUvarint(dst, runTag), 8+8), at.Run), at.From)
	}
	if s := r.AgreedStart; s.Reported {
		dst = append(appendInt64(append(appendUvarint(dst, agreedStartTag), 8+1), s.Offset), oneIf(r.MustRebuild))
	}
	if r.ProducersDroppedBelow != 0 {
		dst = appendOffsetTag(dst, producersDroppedTag, r.ProducersDroppedBelow)
	}
	if r.LeaderHasTail {
		dst = append(appendUvarint(dst, leaderHasTailTag), 0)
	}
	return dst
}
