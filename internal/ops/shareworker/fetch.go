package shareworker

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// idleWait is how long a fetch waits once all brokers have been found empty.
	idleWait = 100 * time.Millisecond
	// maxTurn is how long the member keeps fetching from one broker that has records.
	maxTurn = 100 * time.Millisecond
	// recordLimit is the acquire mode in which MaxRecords is a hard limit (KIP-1206).
	recordLimit = 1
	// renewVersion is the first version of ShareFetch whose locks can be renewed (KIP-1222).
	renewVersion = 2
	// ackGap acknowledges an offset that holds no record.
	ackGap kgo.AckStatus = 0
)

// session is the member's share session with one broker. Opening it again keeps the locks, but a
// cancelled request closes the connection, which releases them.
type session struct {
	broker     *kgo.Broker
	epoch      int32
	partitions []partition
	failure    error     // of the last fetch
	retryAt    time.Time // the earliest time for a fetch after a failure
}

func (m *Member) session(broker int32) *session {
	if m.sessions[broker] == nil {
		m.sessions[broker] = &session{broker: m.cl.Broker(int(broker))}
	}
	return m.sessions[broker]
}

// advance sets the session epoch for the next request, given the outcome of the last one, and
// returns that outcome.
func (s *session) advance(err error) error {
	s.epoch = s.epoch%math.MaxInt32 + 1
	if err != nil {
		s.epoch = openEpoch
	}
	return err
}

// AcquireNext acquires a record. It returns nil if none has arrived within about maxWait. It
// fetches from one broker at a time, and no fetch is in flight when it has returned.
func (m *Member) AcquireNext(ctx context.Context, maxWait time.Duration) (*Delivery, error) {
	for began := time.Now(); ctx.Err() == nil; {
		if job := m.takeAcquired(ctx); job != nil {
			return job, nil
		}
		if err := m.groupError(); isPermanent(err) {
			return nil, err
		}
		if time.Since(began) >= maxWait {
			break
		}
		if err := m.fetchFromNextBroker(ctx); isPermanent(err) {
			return nil, err
		}
	}
	return nil, ctx.Err()
}

// takeAcquired returns the next acquired record, and skips those whose lock has been lost since the
// fetch.
func (m *Member) takeAcquired(ctx context.Context) *Delivery {
	for len(m.acquired) > 0 {
		job := m.acquired[0]
		m.acquired = m.acquired[1:]
		if time.Until(job.LockedUntil) > job.lockDuration/2 || m.RenewLock(ctx, job) == nil {
			return job
		}
	}
	return nil
}

func (m *Member) fetchFromNextBroker(ctx context.Context) error {
	m.findLeaders(ctx, requestTimeout)
	byLeader, began := m.partitionsByLeader(), time.Now()
	maps.DeleteFunc(byLeader, func(broker int32, _ []partition) bool { return began.Before(m.session(broker).retryAt) })
	if len(byLeader) == 0 {
		timeutil.Sleep(ctx.Done(), idleWait/5)
		return nil
	}
	brokers := slices.Sorted(maps.Keys(byLeader))
	if m.empty > 0 || byLeader[m.last] == nil || began.After(m.turnEnds) {
		next, _ := slices.BinarySearch(brokers, m.last+1)
		m.last, m.turnEnds = brokers[next%len(brokers)], began.Add(maxTurn)
	}
	req := &kmsg.ShareFetchRequest{MaxRecords: 1, BatchSize: 1, ShareAcquireMode: recordLimit}
	req.MinBytes, _ = m.cl.OptValue(kgo.FetchMinBytes).(int32)
	req.MaxBytes, _ = m.cl.OptValue(kgo.FetchMaxBytes).(int32)
	if m.empty++; m.empty > len(brokers) {
		req.MaxWaitMillis = int32(idleWait.Milliseconds())
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	s := m.session(m.last)
	resp, err := m.fetch(ctx, s, byLeader[m.last], req)
	if err == nil {
		err = m.collect(ctx, resp, began)
	}
	s.failure, m.stale = err, m.stale || err != nil
	if err != nil && len(m.acquired) == 0 { // a broker that hangs must not take most of the time
		s.epoch, s.retryAt = openEpoch, time.Now().Add(max(retryBackoff, 2*time.Since(began)))
	}
	return err
}

// fetch sends a request in a session, which it opens anew if the partitions have changed.
func (m *Member) fetch(ctx context.Context, s *session, partitions []partition, req *kmsg.ShareFetchRequest,
) (*kmsg.ShareFetchResponse, error) {
	if s.epoch == openEpoch || !slices.Equal(s.partitions, partitions) {
		s.epoch, s.partitions = openEpoch, partitions
		for i, p := range partitions {
			if i == 0 || p.topic != partitions[i-1].topic {
				req.Topics = append(req.Topics, kmsg.ShareFetchRequestTopic{TopicID: p.topic})
			}
			t := &req.Topics[len(req.Topics)-1]
			t.Partitions = append(t.Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: p.index})
		}
	}
	req.GroupID, req.MemberID, req.ShareSessionEpoch = &m.group, &m.id, s.epoch
	resp, err := req.RequestWith(ctx, s.broker)
	if err == nil {
		err = operr.FromCode(resp.ErrorCode, resp.ErrorMessage)
	}
	return resp, s.advance(err)
}

// collect creates jobs for the records that a fetch has acquired, and returns the first error in
// the response.
func (m *Member) collect(ctx context.Context, resp *kmsg.ShareFetchResponse, sent time.Time) (first error) {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			job := Delivery{Topic: m.names[t.TopicID], Partition: p.Partition, topicID: t.TopicID}
			job.setLockDeadline(sent, resp.AcquisitionLockTimeoutMillis)
			if resp.Version < renewVersion {
				job.failure = errNoRenewal
			}
			err := operr.FromCode(p.ErrorCode, p.ErrorMessage)
			if err == nil && len(p.AcquiredRecords) > 0 {
				m.empty = 0
				err = m.collectPartition(ctx, job, &p)
			}
			first = cmp.Or(first, operr.Wrap(fmt.Sprintf("%s-%d", job.Topic, job.Partition), err))
		}
	}
	return first
}

// collectPartition makes a copy of job for each acquired record. The batches have other records too.
func (m *Member) collectPartition(ctx context.Context, job Delivery, p *kmsg.ShareFetchResponseTopicPartition) error {
	decoded, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{},
		&kmsg.FetchResponseTopicPartition{RecordBatches: p.Records}, m.decompressor, nil)
	if decoded.Err != nil || len(p.Records) == 0 {
		unreadable := operr.WithMessage(kerr.InvalidRecord,
			fmt.Sprintf("offset %d cannot be read", p.AcquiredRecords[0].FirstOffset))
		return &operr.Error{
			Err:    fmt.Errorf("%w: %w", unreadable, cmp.Or(decoded.Err, io.ErrUnexpectedEOF)),
			Advice: "the record batch may be corrupt; run `kctl doctor`, and check the log of the partition's leader",
		}
	}
	for _, a := range p.AcquiredRecords {
		for job.Offset = a.FirstOffset; job.Offset <= a.LastOffset; job.Offset++ {
			i, found := slices.BinarySearchFunc(decoded.Records, job.Offset, func(r *kgo.Record, offset int64) int {
				return cmp.Compare(r.Offset, offset)
			})
			if found {
				job.Value, job.Delivery = decoded.Records[i].Value, int(a.DeliveryCount)
				m.acquired = append(m.acquired, new(job))
			} else if m.send(ctx, &job, ackGap) != nil {
				return nil // the remaining records will be redelivered
			}
		}
	}
	return nil
}
