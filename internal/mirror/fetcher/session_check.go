package fetcher

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/mirror"
)

// The timestamps with which ListOffsets asks for the log start and the high watermark.
const earliest, latest = -2, -1

// checkResult collects the responses to one partition's check: the end of its leader epoch, the log
// start and the high watermark.
type checkResult struct {
	mirror.DivergenceCheckResponse
	missing int // how many responses have not arrived
	err     error
}

type checkResults map[key]*checkResult

// noteResponse counts one response for a partition, keeps its error code, and returns the
// partition's result. It returns nil for a partition that was not requested.
func (as checkResults) noteResponse(k key, code int16) *checkResult {
	a := as[k]
	if a != nil {
		a.missing, a.err = a.missing-1, cmp.Or(a.err, kerr.ErrorForCode(code))
	}
	return a
}

// checkDivergence verifies the local logs of all partitions that need it against the source. One
// OffsetForLeaderEpoch, one DescribeConfigs and up to three ListOffsets requests serve all of them.
func (s *session) checkDivergence(ctx context.Context) error {
	var due []*entry
	for e := range s.todo {
		if log, ok := s.logOf(e); ok && e.nextRequest(log).Check {
			s.dropFromFetchSession(e)
			e.request, due = e.nextRequest(log), append(due, e)
		}
	}
	if len(due) == 0 {
		return nil
	}
	as := make(checkResults, len(due))
	for _, e := range due {
		as[e.key] = &checkResult{Request: e.request, Epoch: -1, EpochEnd: -1}
	}
	if err := s.requestEpochEnds(ctx, due, as); err != nil {
		return fmt.Errorf("failed to fetch leader epochs from source broker %d: %w", s.sessionKey.broker, err)
	}
	if err := s.requestOffsets(ctx, due, as); err != nil {
		return fmt.Errorf("failed to list offsets on source broker %d: %w", s.sessionKey.broker, err)
	}
	if err := s.refreshCleanup(ctx, due); err != nil {
		return err
	}
	for _, e := range due {
		s.applyCheckResult(ctx, e, as[e.key])
	}
	return nil
}

// applyCheckResult passes the complete result of a check to the partition's follower, and applies
// the follower's decision.
func (s *session) applyCheckResult(ctx context.Context, e *entry, a *checkResult) {
	if a.err == nil && (a.missing != 0 || a.Start < 0 || a.End < 0) {
		a.err = errors.New("the broker's response is missing the partition's offsets or leader epoch")
	}
	if a.err != nil {
		s.returnToRouter(e, fmt.Errorf("failed to verify the log against source broker %d: %w", s.sessionKey.broker, a.err))
		return
	}
	log, ok := s.logOf(e)
	if !ok {
		return
	}
	var step mirror.FollowerStep
	e.withFollower(func(f *mirror.Follower) { step = f.HandleDivergenceCheck(time.Now(), a.DivergenceCheckResponse, log) })
	if s.applyStep(ctx, e, step, log) {
		s.source.recorder.notify(e.partition)
	}
}

func (s *session) requestEpochEnds(ctx context.Context, due []*entry, as checkResults) error {
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID = -1
	due = slices.DeleteFunc(slices.Clone(due), func(e *entry) bool { return e.request.Epoch < 0 })
	if len(due) == 0 {
		return nil
	}
	for same := range byTopic(due) {
		t := kmsg.OffsetForLeaderEpochRequestTopic{Topic: same[0].key.topic}
		for _, e := range same {
			as[e.key].missing++
			t.Partitions = append(t.Partitions, kmsg.OffsetForLeaderEpochRequestTopicPartition{
				Partition: e.key.index, CurrentLeaderEpoch: e.request.SourceEpoch, LeaderEpoch: e.request.Epoch,
			})
		}
		req.Topics = append(req.Topics, t)
	}
	resp, err := req.RequestWith(ctx, s.broker())
	if err != nil {
		return err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if a := as.noteResponse(key{t.Topic, p.Partition}, p.ErrorCode); a != nil && p.EndOffset >= 0 {
				a.Epoch, a.EpochEnd = p.LeaderEpoch, p.EndOffset
			}
		}
	}
	return nil
}

// requestOffsets asks for the log starts and the high watermarks. For the logs that start above the
// source's, it then asks for the first offset that the local retention would keep.
func (s *session) requestOffsets(ctx context.Context, due []*entry, as checkResults) error {
	b := s.broker()
	err := listOffsets(ctx, b, due, as, func(key) int64 { return earliest },
		func(a *checkResult, n int64) { a.Start = n })
	if err == nil {
		err = listOffsets(ctx, b, due, as, func(key) int64 { return latest },
			func(a *checkResult, n int64) { a.End = n })
	}
	since, now := map[key]int64{}, time.Now()
	short := slices.DeleteFunc(slices.Clone(due), func(e *entry) bool {
		log, err := e.log() // applyCheckResult handles an error
		ask := err == nil && as[e.key].err == nil
		if ask {
			as[e.key].LogAtRequest = new(log.state)
			since[e.key], ask = mirror.RetentionCutoff(now, as[e.key].Start, log.state)
		}
		return !ask
	})
	if err != nil || len(short) == 0 {
		return err
	}
	return listOffsets(ctx, b, short, as, func(k key) int64 { return since[k] }, func(a *checkResult, n int64) {
		if n >= 0 {
			a.FirstRetained = &n
		}
	})
}

// listOffsets sends one ListOffsets request, and passes each partition's offset to note.
func listOffsets(ctx context.Context, broker kmsg.Requestor, due []*entry, as checkResults, timestamp func(key) int64,
	note func(*checkResult, int64),
) error {
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID = -1
	for same := range byTopic(due) {
		t := kmsg.ListOffsetsRequestTopic{Topic: same[0].key.topic}
		for _, e := range same {
			as[e.key].missing++
			t.Partitions = append(t.Partitions, kmsg.ListOffsetsRequestTopicPartition{
				Partition: e.key.index, CurrentLeaderEpoch: e.request.SourceEpoch, Timestamp: timestamp(e.key),
			})
		}
		req.Topics = append(req.Topics, t)
	}
	resp, err := req.RequestWith(ctx, broker)
	if err != nil {
		return err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if a := as.noteResponse(key{t.Topic, p.Partition}, p.ErrorCode); a != nil {
				note(a, p.Offset)
			}
		}
	}
	return nil
}

func (s *session) broker() kmsg.Requestor { return s.client.Broker(int(s.sessionKey.broker)) }

// byTopic groups entries by their topic, and otherwise keeps their order. That order is random, so
// a source without fetch sessions does not serve the same partitions first each time.
func byTopic(entries []*entry) iter.Seq[[]*entry] {
	return func(yield func([]*entry) bool) {
		topics := map[string][]*entry{}
		for _, e := range entries {
			topics[e.key.topic] = append(topics[e.key.topic], e)
		}
		for _, same := range topics {
			if !yield(same) {
				return
			}
		}
	}
}
