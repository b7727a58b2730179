package broker

import (
	"slices"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// fetchResponse holds the buffers of a response. It is reused with its fetch.
type fetchResponse struct {
	resp           protocol.FetchResponse
	parts          []protocol.FetchPartitionResult // backing array of the partitions in resp
	idle           []protocol.IdlePartitionResult  // backing array of the idle partitions
	convertedBytes int                             // bytes produced by down-conversion
}

func (a *fetchResponse) reset() {
	clear(a.parts)
	clear(a.resp.Topics)
	a.resp.Topics, a.resp.Endpoints = a.resp.Topics[:0], a.resp.Endpoints[:0]
}

// buildResponse builds the response from the items. In an incremental session it omits unchanged partitions, and moves those that
// returned records to the end of the read order.
func (f *fetch) buildResponse() *protocol.FetchResponse {
	a := &f.out
	a.parts, a.idle = slices.Grow(a.parts[:0], len(f.reads)), slices.Grow(a.idle[:0], len(f.items))
	a.resp = protocol.FetchResponse{Committed: f.committed, Topics: a.resp.Topics[:0], Endpoints: a.resp.Endpoints[:0]}
	a.convertedBytes = 0
	if s := f.session; s != nil {
		a.resp.SessionID = s.id
		s.mu.Lock()
		defer s.mu.Unlock()
	}
	var t *protocol.FetchTopicResult
	topic, firstPart, firstIdle := int32(-1), 0, 0
	for i := range f.items {
		it := &f.items[i]
		if it.member != nil && !it.recordSent(f) {
			continue
		}
		if it.topic != topic && (t == nil || f.topics[it.topic] != f.topics[topic]) {
			topic, firstPart, firstIdle = it.topic, len(a.parts), len(a.idle)
			a.resp.Topics = append(a.resp.Topics, protocol.FetchTopicResult{Name: f.topics[topic].name, ID: f.topics[topic].id})
			t = &a.resp.Topics[len(a.resp.Topics)-1]
		}
		if it.idle() {
			a.idle = a.idle[:len(a.idle)+1]
			out, o := &a.idle[len(a.idle)-1], &it.offsets
			out.Index, out.After = it.partition, int32(len(t.Partitions))
			out.HighWatermark, out.StableOffset, out.LogStart = o.HighWatermark, o.StableOffset, o.LogStart
			t.Idle = a.idle[firstIdle:]
		} else {
			a.parts = append(a.parts, protocol.FetchPartitionResult{Index: it.partition})
			f.fillPartitionResult(it, &a.parts[len(a.parts)-1])
			t.Partitions = a.parts[firstPart:]
		}
	}
	return &a.resp
}

// recordSent records the offsets sent to the session's client, and reports whether the response must include the partition.
func (it *fetchItem) recordSent(f *fetch) bool {
	m := it.member
	m.replica = it.part
	o, news := it.offsets, f.full
	if !it.idle() {
		if it.err != nil {
			m.sentState = nothingSent // so that the next response includes all fields again
			return true
		}
		o = replica.IdlePartitionOffsets{HighWatermark: it.res.HighWatermark, StableOffset: it.res.StableOffset, LogStart: it.res.LogStart}
		records := it.res.Slice.Len() > 0
		if records {
			f.session.moveToEndLocked(m)
		}
		news = news || records || it.res.Diverging != nil || it.res.HasPreferred
	}
	now := sentState{highWatermark: o.HighWatermark, stable: o.StableOffset, logStart: o.LogStart}
	changed := m.sentState != now
	m.sentState = now
	return news || changed
}

// fillPartitionResult writes one partition's part of the response.
func (f *fetch) fillPartitionResult(it *fetchItem, out *protocol.FetchPartitionResult) {
	if it.err == nil && it.res.Slice.Len() > 0 {
		f.fillRecords(it, out)
	}
	if it.err != nil {
		f.fillPartitionError(it, out)
		return
	}
	out.HighWatermark, out.StableOffset, out.LogStart = it.res.HighWatermark, it.res.StableOffset, it.res.LogStart
	if d := it.res.Diverging; d != nil {
		out.Diverging = &protocol.EpochEnd{Epoch: d.Epoch, End: d.End}
	}
	if it.res.HasPreferred {
		out.HasPreferred, out.Preferred = true, int32(it.res.Preferred)
	}
	if f.committed {
		out.Aborted = wireAbortedTxns(it.res.Aborted)
	}
}

func wireAbortedTxns(txns []files.AbortedTxn) []protocol.AbortedTransaction {
	if len(txns) == 0 {
		return []protocol.AbortedTransaction{} // read_committed needs an empty list, not null
	}
	list := make([]protocol.AbortedTransaction, len(txns))
	for i, t := range txns {
		list[i] = protocol.AbortedTransaction{ProducerID: t.ProducerID, First: t.First}
	}
	return list
}

func (f *fetch) fillPartitionError(it *fetchItem, out *protocol.FetchPartitionResult) {
	out.ErrorCode, out.HighWatermark, out.StableOffset, out.LogStart = codeOf(it.err), -1, -1, -1
	countError(f.api.metrics.fetchErrors, it.part, out.ErrorCode)
	if f.version < 6 {
		out.ErrorCode = codeForOldClients(it.err)
	}
	f.call.RecordErrorReason(f.topicName(it), out.ErrorCode, it.err)
	if f.version < 16 {
		return
	}
	if out.Leader = f.api.hint.leader(it.err); out.Leader != nil {
		e := &f.out.resp.Endpoints
		*e = f.api.hint.addEndpoint(*e, out.Leader, f.call.Conn().Listener)
	}
}

// fillRecords moves the item's file range into the response, or down-converts it for an old client.
// The item no longer owns the range.
func (f *fetch) fillRecords(it *fetchItem, out *protocol.FetchPartitionResult) {
	slice := it.res.Slice // escapes to the heap until the response is sent
	it.res.Slice = commitlog.Slice{}
	it.part.CountBytesOut(int64(slice.Len()))
	if f.version > lastDownConvertedVersion {
		out.Records = &slice
		return
	}
	out.Bytes, it.err = f.convert(it, &slice)
}

// openSession selects the partitions to read, from the request or from its session (KIP-227).
func (f *fetch) openSession(r *protocol.FetchRequest) error {
	if f.version < 7 || r.SessionEpoch <= 0 {
		if r.SessionID != 0 {
			if s, ok := f.api.sessions.get(r.SessionID); ok {
				f.api.sessions.remove(s)
			}
		}
		f.takeRequestPartitions(r)
		if f.version >= 7 && r.SessionEpoch == 0 && !f.follower {
			f.createSession()
		}
		return nil
	}
	return f.continueSession(r)
}

// takeRequestPartitions fills f.items with the partitions of the request.
func (f *fetch) takeRequestPartitions(r *protocol.FetchRequest) {
	for i := range r.Topics {
		t := &r.Topics[i]
		if len(t.Partitions) == 0 { // f.topics is bounded by the items
			continue
		}
		topic, first := f.addTopic(fetchTopic{t.Name, t.ID}), len(f.items)
		f.items = append(f.items, make([]fetchItem, len(t.Partitions))...)
		for j := range t.Partitions {
			it := &f.items[first+j]
			it.topic, it.partition = topic, t.Partitions[j].Index
			it.set(&t.Partitions[j])
		}
	}
}

// addTopic returns the index in f.topics for the next item, which is of topic t.
func (f *fetch) addTopic(t fetchTopic) int32 {
	if n := len(f.topics); n == 0 || f.topics[n-1] != t {
		f.topics = append(f.topics, t)
	}
	return int32(len(f.topics) - 1)
}

func (to *fetchPosition) set(p *protocol.FetchPartition) {
	to.from, to.maxBytes, to.currentEpoch, to.fetchedEpoch = p.Offset, p.MaxBytes, p.CurrentEpoch, p.LastFetchedEpoch
}

// createSession stores the fetch's partitions as a new fetch session. If the session cache has no
// room, the client continues with full fetches.
func (f *fetch) createSession() {
	targets := make([]fetchTarget, len(f.items))
	for i := range f.items {
		it := &f.items[i]
		t := f.topics[it.topic]
		targets[i] = fetchTarget{fetchKey{t.name, t.id, it.partition}, it.fetchPosition}
	}
	if slices.ContainsFunc(targets, fetchTarget.topicNameTooLong) {
		return
	}
	s := f.api.sessions.create(targets, f.version >= 13, f.call.ReceivedAt())
	if s == nil {
		return
	}
	f.session = s
	f.takeSessionPartitions()
}

func (f *fetch) continueSession(r *protocol.FetchRequest) error {
	s, ok := f.api.sessions.get(r.SessionID)
	if !ok {
		return errSessionNotFound
	}
	u := sessionUpdate{epoch: r.SessionEpoch, byIDs: f.version >= 13, now: f.call.ReceivedAt()}
	for i := range r.Topics {
		t := &r.Topics[i]
		for j := range t.Partitions {
			u.set = append(u.set, fetchTarget{fetchKey: fetchKey{t.Name, t.ID, t.Partitions[j].Index}})
			u.set[len(u.set)-1].set(&t.Partitions[j])
		}
	}
	for i := range r.Forgotten {
		t := &r.Forgotten[i]
		for _, p := range t.Partitions {
			u.forget = append(u.forget, fetchKey{name: t.Name, id: t.ID, partition: p})
		}
	}
	if slices.ContainsFunc(u.set, fetchTarget.topicNameTooLong) {
		f.api.sessions.remove(s)
		return errSessionNotFound
	}
	over, err := f.api.sessions.update(s, u)
	if err != nil || over {
		return err
	}
	f.session, f.full = s, false
	f.takeSessionPartitions()
	return nil
}

// takeSessionPartitions fills f.items with the partitions of the session, in the session's read
// order.
func (f *fetch) takeSessionPartitions() {
	s := f.session
	s.mu.Lock()
	defer s.mu.Unlock()
	f.topics, f.items = f.topics[:0], f.items[:0]
	s.eachLocked(func(m *sessionPartition) {
		f.items = append(f.items, fetchItem{
			fetchPosition: m.fetchPosition, topic: f.addTopic(fetchTopic{m.name, m.id}), partition: m.partition,
			part: m.replica, member: m,
		})
	})
}

// topicName returns the name of an item's topic, which the request may have identified by id.
func (f *fetch) topicName(it *fetchItem) string {
	if t, ok := f.api.set.Image().TopicByID(f.topics[it.topic].id); ok {
		return t.Name
	}
	return f.topics[it.topic].name
}
