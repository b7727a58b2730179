package delivery

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/protocol"
)

// Request is a ShareFetch or a ShareAcknowledge.
type Request struct {
	Conn          context.Context // ends with the client's connection
	Group, Member string
	Epoch         int32
	Renewing      bool
	Partitions    []PartitionAcks
	Fetch         *FetchParams // nil if the request only acknowledges
	// Authorize returns an error if the client may not read a topic.
	Authorize func(topic string) error
}

// PartitionAcks is a partition of a request, with its acknowledgements. A fetch adds the partition
// to the session.
type PartitionAcks struct {
	share.TopicPartition
	Acks []share.Ack
}

// FetchParams holds the parameters of a ShareFetch.
type FetchParams struct {
	Deadline              time.Time
	MinBytes, MaxBytes    int
	MaxRecords, BatchSize int64
	HardLimit             bool         // MaxRecords is a hard limit (KIP-1206)
	Memory                *memory.Pool // for reading more than one chunk
	Forget                []share.TopicPartition
}

// Response has a result for each partition that is in the request, that has records, or that has an
// error.
type Response struct {
	LockDuration time.Duration
	Results      []*PartitionResult
}

// PartitionResult is the outcome for one partition.
type PartitionResult struct {
	share.TopicPartition
	Err, AckErr error
	Records     []protocol.FileRange // whole record batches; the receiver of the Response must release them
	Bytes       int                  // of Records
	Acquired    []share.StateBatch

	acked *queue     // the queue that took the acknowledgements
	saved *stateSave // the write that stores the acknowledgements
}

// shareCall is one ShareFetch or ShareAcknowledge request in progress.
type shareCall struct {
	Request
	s         *Service
	session   *session
	waiting   context.Context        // ends when the fetch must acquire no more
	fetchable []share.TopicPartition // to fetch from
	added     []share.TopicPartition // new in the session
	results   []*PartitionResult
	index     map[share.TopicPartition]*PartitionResult
}

// Serve advances the session and applies the acknowledgements. Unless it returns an error, it calls reply from another
// goroutine once the acknowledgements and the acquisitions are stored.
func (s *Service) Serve(r Request, reply func(Response)) error {
	x := &shareCall{Request: r, s: s, index: map[share.TopicPartition]*PartitionResult{}}
	if err := s.advanceSession(x); err != nil {
		return err
	}
	for _, p := range r.Partitions {
		if res := x.result(p.TopicPartition); len(p.Acks) > 0 && res.AckErr == nil {
			res.AckErr = x.acknowledge(res, p.Acks)
		}
	}
	x.Partitions = nil // free the memory, since a fetch may wait long
	if !s.tasks.Go(func(ctx context.Context) { reply(x.finish(ctx)) }) {
		return ErrNoSession
	}
	return nil
}

func (x *shareCall) result(tp share.TopicPartition) *PartitionResult {
	if x.index[tp] == nil {
		x.index[tp] = &PartitionResult{TopicPartition: tp}
		x.results = append(x.results, x.index[tp])
	}
	return x.index[tp]
}

func (x *shareCall) queue(tp share.TopicPartition) (*queue, error) {
	t, ok := x.s.o.Set.Image().TopicByID(tp.Topic)
	if !ok {
		return nil, &metadata.UnknownTopicIDError{ID: tp.Topic}
	}
	if err := x.Authorize(t.Name); err != nil {
		return nil, err
	}
	return x.s.queue(share.Key{Group: x.Group, TopicPartition: tp})
}

func (x *shareCall) acknowledge(res *PartitionResult, acks []share.Ack) error {
	q, err := x.queue(res.TopicPartition)
	if err != nil {
		return err
	}
	if err := share.CheckAcks(acks, x.Renewing); err != nil {
		return err
	}
	err = share.ErrNotAcquired // unless the queue is loaded
	if x.Renewing {            // the lock may be from an earlier leader
		x.s.trackPartition(x.session, res.TopicPartition)
		if q.beginLoad() {
			return errClosed
		}
	}
	q.update(func(p *share.Partition) { err = p.Acknowledge(x.s.now(), x.Member, acks) })
	res.acked = q
	return err
}

// flushAcks starts to save the acknowledgements. A fetch acquires first, so that one write covers both.
func (x *shareCall) flushAcks() {
	for _, res := range x.results {
		if res.acked != nil && res.saved == nil {
			res.saved = res.acked.flush()
		}
	}
}

func (x *shareCall) finish(ctx context.Context) Response {
	switch {
	case x.Epoch == CloseSessionEpoch:
		x.s.releaseRecords(x.session)
	case x.Fetch != nil && x.Fetch.MaxRecords > 0:
		x.fetch(ctx)
	}
	x.flushAcks()
	for _, res := range x.results {
		if res.saved != nil && res.AckErr == nil {
			res.AckErr = res.saved.wait(ctx)
		}
	}
	return Response{LockDuration: x.s.o.Settings(x.Group).LockDuration, Results: x.results}
}
