package fetcher

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Fetch responses count against the broker's memory budget. A fetch that waits at the source must
// not hold memory that others need meanwhile, but the size of a response is known only when it has
// arrived. There are therefore two kinds of fetch. A session that is caught up requests
// smallFetchBytes, may wait at the source, and is charged for the response when it arrives. A
// session that is behind first reserves up to largeFetchBytes, and asks the source to respond
// without waiting, so that it holds the reservation only briefly.
const (
	smallFetchBytes = 256 << 10
	largeFetchBytes = 4 << 20

	// probeAfter is how long a compacted partition may receive no records, although it lags behind
	// the source, before it is fetched in a request of its own.
	probeAfter = time.Second
	maxProbes  = 16 // the most probes in one round of a session
	// emptyConfirmPeriod is how long a single-partition fetch is repeated before its empty response
	// is trusted.
	emptyConfirmPeriod = time.Second
	// cleanupTTL is how long one reading of a topic's cleanup settings is used to evaluate its
	// gaps.
	cleanupTTL = time.Second

	readCommitted = 1 // the isolation level
)

// remoteSession tracks the state that the source keeps for a fetch session (KIP-227).
type remoteSession struct {
	// A fetch with epoch 0 names every partition and opens a new session. It also closes the session
	// id, unless id is 0.
	id, epoch int32
	// forget has the partitions that the next fetch removes from the session, with their topic ids.
	forget map[key]uuid.UUID
	behind bool // the last response was large, so the source probably has more
	// throttled indicates that the last response had a throttle time, which delays the next fetch.
	throttled bool
}

func (r *remoteSession) restart() {
	r.epoch = 0
	clear(r.forget)
}

// advance moves to the next epoch after a response with the given session id. The id is 0 if the
// source has no room for a session, and then the next fetch names every partition again.
func (r *remoteSession) advance(id int32) {
	clear(r.forget)
	r.id, r.epoch = id, r.epoch%math.MaxInt32+1
	if id == 0 {
		r.epoch = 0
	}
}

// fetch sends the next request of the session, and handles its response.
func (s *session) fetch(ctx context.Context, changed []*entry, wait time.Duration) error {
	set := s.source.set
	req := fetchRequest(s.partitionsToRequest(changed), set.fetchBytes(s.remote.behind))
	req.SessionID, req.SessionEpoch = s.remote.id, s.remote.epoch
	req.ForgottenTopics = s.forgottenTopics()
	var reserved memory.Reservation
	defer reserved.Release()
	if req.MaxBytes > smallFetchBytes {
		var err error
		if reserved, err = set.o.Memory.Reserve(ctx, int(req.MaxBytes)); err != nil {
			return err
		}
	} else if req.SessionEpoch > 0 || req.SessionID == 0 && len(changed) == 0 {
		req.MaxWaitMillis = int32(wait.Milliseconds())
	}
	sentAt := time.Now()
	s.fetchInFlight.Store(!s.remote.throttled)
	resp, size, err := s.send(ctx, req)
	s.fetchInFlight.Store(false)
	if err != nil {
		return err
	}
	if req.MaxBytes <= smallFetchBytes || size > int(req.MaxBytes) {
		reserved.Release()
		reserved = set.o.Memory.ForceReserve(size)
	}
	s.remote.advance(resp.SessionID)
	s.remote.behind, s.remote.throttled = size >= smallFetchBytes/2, resp.ThrottleMillis > 0
	if err := s.handleFetchResponse(ctx, resp, false); err != nil {
		return err
	}
	if !s.remote.throttled { // a throttled response is empty even if partitions have changed
		s.respondedAt.Store(&sentAt)
	}
	return nil
}

// fetchBytes returns the size limit for the next fetch response. Under a rate limit, that is at
// most the bytes that are allowed in a quarter of a second.
func (s *Set) fetchBytes(behind bool) int32 {
	size := int64(smallFetchBytes)
	if behind {
		size = min(largeFetchBytes, s.o.Memory.Size()/4) // so that one slow source cannot hold all the memory
	}
	return int32(max(1, min(size, s.rate.Load()/4)))
}

// partitionsToRequest returns the partitions that the next request must name.
func (s *session) partitionsToRequest(changed []*entry) []*entry {
	if s.remote.epoch > 0 {
		return changed
	}
	all := make([]*entry, 0, len(s.entries))
	for _, e := range s.entries {
		if e.listed {
			all = append(all, e)
		}
	}
	return all
}

func (s *session) forgottenTopics() (topics []kmsg.FetchRequestForgottenTopic) {
	if s.remote.epoch == 0 {
		return nil
	}
	at := map[string]int{}
	for k, id := range s.remote.forget {
		i, ok := at[k.topic]
		if !ok {
			i, at[k.topic] = len(topics), len(topics)
			topics = append(topics, kmsg.FetchRequestForgottenTopic{Topic: k.topic, TopicID: id})
		}
		topics[i].Partitions = append(topics[i].Partitions, k.index)
	}
	return topics
}

// fetchRequest returns a fetch for entries that uses no fetch session and does not wait for
// records.
func fetchRequest(entries []*entry, maxBytes int32) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.ReplicaID, req.SessionEpoch, req.MinBytes, req.MaxBytes = -1, -1, 1, maxBytes
	for same := range byTopic(entries) {
		t := kmsg.FetchRequestTopic{Topic: same[0].key.topic, TopicID: same[0].id}
		for _, e := range same {
			p := kmsg.NewFetchRequestTopicPartition()
			p.Partition, p.FetchOffset, p.CurrentLeaderEpoch = e.key.index, e.request.From, e.request.SourceEpoch
			p.PartitionMaxBytes = largeFetchBytes
			t.Partitions = append(t.Partitions, p)
		}
		req.Topics = append(req.Topics, t)
	}
	return req
}

// send sends a fetch, and returns the response and the size of its records in bytes. It charges
// those bytes to the rate limit.
func (s *session) send(ctx context.Context, req *kmsg.FetchRequest) (*kmsg.FetchResponse, int, error) {
	var sent kmsg.Request = req
	if s.sessionKey.byName {
		sent = sourcecluster.FetchWithTopicNames{FetchRequest: req}
	}
	raw, err := s.broker().Request(ctx, sent)
	resp, _ := raw.(*kmsg.FetchResponse)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("failed to fetch from source broker %d: %w", s.sessionKey.broker, err)
	}
	size := 0
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			size += len(t.Partitions[i].RecordBatches)
		}
	}
	s.source.set.throttle.Take(int64(size), time.Now())
	return resp, size, nil
}

// handleFetchResponse passes each partition of a response to handleFetchedPartition. For the
// argument conclusive, see mirror.FetchResponse.Conclusive.
func (s *session) handleFetchResponse(ctx context.Context, resp *kmsg.FetchResponse, conclusive bool) error {
	var skipping []*entry
	s.eachFetched(resp, func(e *entry, p *kmsg.FetchResponseTopicPartition) {
		if time.Since(e.cleanupAt) >= cleanupTTL && mirror.SkipsOffsets(p.RecordBatches, e.request.From) {
			skipping = append(skipping, e)
		}
	})
	if len(skipping) > 0 {
		if err := s.refreshCleanup(ctx, skipping); err != nil {
			return err
		}
	}
	s.eachFetched(resp, func(e *entry, p *kmsg.FetchResponseTopicPartition) {
		s.handleFetchedPartition(ctx, e, p, conclusive)
	})
	return nil
}

// eachFetched calls do for the partitions of a response that the session still has.
func (s *session) eachFetched(resp *kmsg.FetchResponse, do func(*entry, *kmsg.FetchResponseTopicPartition)) {
	for _, t := range resp.Topics {
		if resp.Version > sourcecluster.MaxFetchVersionWithTopicNames {
			t.Topic = s.names[t.TopicID]
		}
		for i := range t.Partitions {
			p := &t.Partitions[i]
			e := s.entries[key{t.Topic, p.Partition}]
			if e != nil && e.listed && (resp.Version <= sourcecluster.MaxFetchVersionWithTopicNames || e.id == t.TopicID) {
				do(e, p)
			}
		}
	}
}

func (s *session) handleFetchedPartition(ctx context.Context, e *entry, p *kmsg.FetchResponseTopicPartition,
	conclusive bool,
) {
	if e.ended.Load() { // the partition may have been paused while the fetch waited
		s.remove(e)
		return
	}
	err := kerr.ErrorForCode(p.ErrorCode)
	r := mirror.FetchResponse{
		Request: e.request, OutOfRange: errors.Is(err, kerr.OffsetOutOfRange), Start: p.LogStartOffset, End: p.HighWatermark,
		Records: p.RecordBatches, Conclusive: conclusive,
	}
	if err != nil && !r.OutOfRange {
		s.returnToRouter(e, fmt.Errorf("failed to fetch from source broker %d: %w", s.sessionKey.broker, err))
		return
	}
	log, ok := s.logOf(e)
	if !ok {
		return
	}
	now := time.Now()
	var step mirror.FollowerStep
	var behind bool
	e.withFollower(func(f *mirror.Follower) { step, behind = f.HandleFetch(now, r, log), f.Behind(log.state) })
	if r.OutOfRange { // back off, in case the source keeps rejecting the offset
		step.Wait = fmt.Errorf("failed to fetch offset %d from the source: %w", r.Request.From, err)
	}
	if !s.applyStep(ctx, e, step, log) {
		return
	}
	// After an error, the last copied batch is fetched again for comparison. Receiving only that batch
	// does not end the backoff, because the next batch may be the one that fails.
	if onlyOld := len(r.Records) > 0 && len(step.Batches) == 0; !onlyOld || !behind {
		e.resetBackoff()
	}
	_, was := s.starved[e]
	// No cleaner removes the first batch of an open transaction, but the source may hide it.
	beginsTxn := p.LastStableOffset == r.Request.From
	if len(r.Records) > 0 || !behind || !log.state.Compacted || beginsTxn {
		delete(s.starved, e)
		e.onlyEmptyFetches.Store(false)
	} else if !was {
		s.starved[e] = now
	}
	if r.Start > log.state.Start && r.Start != e.seenStart {
		e.seenStart = r.Start
		s.source.recorder.notify(e.partition)
	}
}

// fetchStarvedPartitions fetches each starved partition in a separate request.
//
// A compacted partition can receive no records although the source's end offset is ahead, for two
// reasons. Other partitions may have filled the responses, in which case the records are still to
// come. Or compaction has removed every batch up to the source's end, in which case the mirror must
// fill the gap or it never catches up. A broker always returns a batch, if it has one, to a fetch
// of a single partition, so only such a fetch distinguishes the two cases.
func (s *session) fetchStarvedPartitions(ctx context.Context) error {
	now, probes := time.Now(), 0
	for e, since := range s.starved {
		if !e.listed || now.Sub(since) < probeAfter || s.source.set.throttle.Take(0, now) > 0 {
			continue
		}
		if probes++; probes > maxProbes {
			break
		}
		s.starved[e] = now
		resp, size, conclusive, err := s.fetchSingle(ctx, e, fetchRequest([]*entry{e}, s.source.set.fetchBytes(false)))
		if err != nil {
			return err
		}
		reserved := s.source.set.o.Memory.ForceReserve(size)
		err = s.handleFetchResponse(ctx, resp, conclusive)
		reserved.Release()
		if err != nil {
			return err
		}
	}
	return nil
}

// fetchSingle sends a fetch for one partition, and returns the response and the size of its
// records. For the result conclusive, see mirror.FetchResponse.Conclusive.
//
// A Karst source that throttles reads from its disks also responds without records. It reports that
// as a throttle time only if the fetch may wait, and if the connection has read nothing else for a
// second. A fetch whose response is missing expected records is therefore repeated for longer than
// that.
//
// Other sources, such as an overloaded Event Hubs, respond without records for any length of time,
// and give no indication of it. An empty response therefore counts only while the source does
// return earlier records.
func (s *session) fetchSingle(ctx context.Context, e *entry, req *kmsg.FetchRequest,
) (resp *kmsg.FetchResponse, size int, conclusive bool, err error) {
	if !e.onlyEmptyFetches.Load() { // otherwise waiting would keep delaying the session's other partitions
		req.MaxWaitMillis = int32(fetchWait.Milliseconds())
	}
	for began, first := time.Now(), true; ; first = false {
		last := !first && time.Since(began) > emptyConfirmPeriod
		if resp, size, err = s.send(ctx, req); err != nil || resp.ThrottleMillis > 0 {
			return resp, size, false, err
		}
		if size > 0 || !expectsRecords(req, resp) || !s.onSourceDisk(ctx, e) {
			e.onlyEmptyFetches.Store(false)
			return resp, size, size > 0, nil
		}
		if first || last {
			hasRecords := s.returnsRecords(ctx, *e, max(0, resp.Topics[0].Partitions[0].LogStartOffset))
			e.onlyEmptyFetches.Store(!hasRecords)
			if !hasRecords {
				return resp, size, false, nil
			}
			began, req.MaxWaitMillis = time.Now(), int32(fetchWait.Milliseconds())
		}
		if last {
			return resp, size, true, nil
		}
	}
}

// returnsRecords reports whether the source has offsets before e's fetch offset, and returns
// records for a fetch at its log start offset.
func (s *session) returnsRecords(ctx context.Context, e entry, start int64) bool {
	if start >= e.request.From {
		return false
	}
	e.request.From = start
	_, size, err := s.send(ctx, fetchRequest([]*entry{&e}, 1))
	return err == nil && size > 0
}

// expectsRecords reports whether a response for one partition indicates that its log extends beyond
// the fetch offset.
func expectsRecords(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) bool {
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return false
	}
	p := &resp.Topics[0].Partitions[0]
	return p.ErrorCode == 0 && req.Topics[0].Partitions[0].FetchOffset < readableEnd(req, p)
}

// readableEnd returns the offset below which a fetch can get records at its isolation level.
func readableEnd(req *kmsg.FetchRequest, p *kmsg.FetchResponseTopicPartition) int64 {
	if req.IsolationLevel == readCommitted {
		return p.LastStableOffset
	}
	return p.HighWatermark
}

// onSourceDisk reports whether the offset that was just fetched is known to be on the source's
// disks, and not only in its tiered storage. A slow read from tiered storage also yields an empty
// response. This matters for a compacted mirror topic in two cases: Confluent's servers tier
// compacted topics, and after any source has changed a topic from compaction to tiering, the mirror
// topic remains compacted for a while.
func (s *session) onSourceDisk(ctx context.Context, e *entry) bool {
	const earliestLocal, firstVersionWithLocal = -4, 8
	req := kmsg.NewPtrListOffsetsRequest()
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: e.key.topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{
		{Partition: e.key.index, CurrentLeaderEpoch: e.request.SourceEpoch, Timestamp: earliestLocal},
	}}}
	resp, err := req.RequestWith(ctx, s.broker())
	if err != nil || len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return false
	}
	p := resp.Topics[0].Partitions[0]
	return resp.Version < firstVersionWithLocal || p.ErrorCode == 0 && p.Offset <= e.request.From
}
