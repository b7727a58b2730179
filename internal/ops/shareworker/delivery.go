package shareworker

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/timeutil"
)

var (
	errExpired   = errors.New("the record lock has expired")
	errNoRenewal = errors.New("the group or the broker does not support lock renewal; increase " +
		"share.record.lock.duration.ms")
)

// Delivery is one delivery of a record, together with its acquisition lock.
type Delivery struct {
	Topic     string
	Partition int32
	Offset    int64
	Delivery  int // counts from 1
	Value     []byte
	// LockedUntil is a little before the lock expires at the broker.
	LockedUntil time.Time

	topicID      [16]byte
	lockDuration time.Duration
	failure      error // of the last renewal
}

func (j *Delivery) String() string {
	return fmt.Sprintf("%s-%d offset %d, delivery %d", j.Topic, j.Partition, j.Offset, j.Delivery)
}

// setLockDeadline measures the lock from when the request was sent, since the broker's timer cannot
// have started earlier.
func (j *Delivery) setLockDeadline(sent time.Time, millis int32) {
	if millis > 0 {
		j.lockDuration = time.Duration(millis) * time.Millisecond
	}
	j.LockedUntil = sent.Add(j.lockDuration - j.lockDuration/50)
}

// CheckLockExpiry returns an error once LockedUntil has passed.
func (j *Delivery) CheckLockExpiry() error {
	switch {
	case time.Now().Before(j.LockedUntil):
		return nil
	case j.failure != nil:
		return fmt.Errorf("%w: %w", errExpired, j.failure)
	}
	return errExpired
}

// RenewLock makes one attempt to extend the lock. It returns an error only if the lock is lost.
func (m *Member) RenewLock(ctx context.Context, job *Delivery) error {
	if errors.Is(job.failure, errNoRenewal) {
		return job.CheckLockExpiry()
	}
	job.failure = m.send(ctx, job, kgo.AckRenew)
	if errors.Is(job.failure, kerr.InvalidRecordState) {
		return job.failure
	}
	return job.CheckLockExpiry()
}

// Acknowledge returns when the broker has confirmed the acknowledgement, or when the lock is lost.
func (m *Member) Acknowledge(ctx context.Context, job *Delivery, status kgo.AckStatus) error {
	for {
		// After a failure, a renewal finds out whether the lock still holds, also at a new leader.
		err := m.send(ctx, job, status)
		if err == nil || m.RenewLock(ctx, job) != nil || !timeutil.Sleep(ctx.Done(), retryBackoff) {
			return err
		}
	}
}

// send sends one acknowledgement to the partition's leader. If that broker hangs, it returns early
// enough for another attempt before the lock expires.
func (m *Member) send(ctx context.Context, job *Delivery, status kgo.AckStatus) (err error) {
	defer func() { m.stale = m.stale || err != nil }()
	ctx, cancel := context.WithTimeout(ctx, job.lockDuration/2)
	defer cancel()
	m.findLeaders(ctx, job.lockDuration/10)
	leader, ok := m.leaders[partition{job.topicID, job.Partition}]
	if !ok {
		return kerr.LeaderNotAvailable
	}
	s := m.session(leader)
	if s.epoch == openEpoch { // only a fetch opens a session
		if _, err := m.fetch(ctx, s, nil, &kmsg.ShareFetchRequest{}); err != nil {
			return err
		}
	}
	p := kmsg.ShareAcknowledgeRequestTopicPartition{Partition: job.Partition}
	p.AcknowledgementBatches = []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{
		{FirstOffset: job.Offset, LastOffset: job.Offset, AcknowledgeTypes: []int8{int8(status)}},
	}
	req := &kmsg.ShareAcknowledgeRequest{
		GroupID: &m.group, MemberID: &m.id, ShareSessionEpoch: s.epoch, IsRenewAck: status == kgo.AckRenew,
		Topics: []kmsg.ShareAcknowledgeRequestTopic{
			{TopicID: job.topicID, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{p}},
		},
	}
	sent := time.Now()
	resp, err := req.RequestWith(ctx, s.broker)
	if err == nil {
		err = operr.FromCode(resp.ErrorCode, resp.ErrorMessage)
	}
	if s.advance(err) == nil {
		err = outcomeOf(resp)
	}
	if err == nil && req.IsRenewAck {
		job.setLockDeadline(sent, resp.AcquisitionLockTimeoutMillis)
	}
	return err
}

func outcomeOf(resp *kmsg.ShareAcknowledgeResponse) error {
	if len(resp.Topics) == 0 || len(resp.Topics[0].Partitions) == 0 {
		return errors.New("the partition is missing from the broker's response")
	}
	// Only the error message distinguishes a group without lock renewal from a lost lock, in Kafka
	// too.
	p := resp.Topics[0].Partitions[0]
	if p.ErrorCode == kerr.InvalidRecordState.Code && p.ErrorMessage != nil &&
		strings.Contains(strings.ToLower(*p.ErrorMessage), "renew") {
		return errNoRenewal
	}
	return operr.FromCode(p.ErrorCode, p.ErrorMessage)
}
