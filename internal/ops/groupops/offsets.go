package groupops

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/groupoffsets"
)

// FetchOffsets returns the committed offsets of a group, or the start offsets of a share group.
func FetchOffsets(ctx context.Context, c ops.Client, group string) (fetched kadm.OffsetResponses, err error) {
	err = retryCoordinator(ctx, func() (err error) {
		fetched, err = groupoffsets.Fetch(ctx, c.Admin, group)
		return cmp.Or(err, fetchError(fetched))
	})
	if len(fetched) > 0 || err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return fetched, err
	}
	share, describeErr := isShare(ctx, c, group)
	if share {
		_, fetched, err = shareOffsets(ctx, c, group)
	}
	return fetched, cmp.Or(describeErr, err)
}

// fetchError is the error of a partition whose offset could not be read. A deleted topic has no offsets.
// A failed lookup of a topic is an error of the whole group; see package groupoffsets.
func fetchError(fetched kadm.OffsetResponses) error {
	for _, o := range fetched.Sorted() {
		if o.Err != nil && !errors.Is(o.Err, kerr.UnknownTopicOrPartition) && !errors.Is(o.Err, kerr.UnknownTopicID) {
			return operr.Wrap(ops.TopicPartition{Topic: o.Topic, Partition: o.Partition}.String(), o.Err)
		}
	}
	return nil
}

// CommittedOffsets returns the offsets of a group. A group that does not exist has none.
func CommittedOffsets(ctx context.Context, c ops.Client, group string) (map[ops.TopicPartition]int64, error) {
	out := map[ops.TopicPartition]int64{}
	fetched, err := FetchOffsets(ctx, c, group)
	if errors.Is(err, kerr.GroupIDNotFound) {
		return out, nil
	}
	if err != nil {
		return nil, operr.Wrap("group "+group, err)
	}
	fetched.Each(func(o kadm.OffsetResponse) {
		if o.Err == nil && o.At >= 0 {
			out[ops.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = o.At
		}
	})
	return out, nil
}

// ResumeOffsets returns the offsets at which a client that validates leader epochs resumes
// (KIP-320). Such an offset is below the committed one if the log has lost records that the group
// had read.
func ResumeOffsets(ctx context.Context, c ops.Client, group string,
	topics []string,
) (map[ops.TopicPartition]int64, error) {
	fetched, err := FetchOffsets(ctx, c, group)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return nil, operr.Wrap("group "+group, err)
	}
	out := map[ops.TopicPartition]int64{}
	var epochs kadm.OffsetForLeaderEpochRequest
	fetched.Each(func(o kadm.OffsetResponse) {
		if o.Err == nil && o.At >= 0 && slices.Contains(topics, o.Topic) {
			out[ops.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = o.At
			if o.LeaderEpoch >= 0 {
				epochs.Add(o.Topic, o.Partition, o.LeaderEpoch)
			}
		}
	})
	if len(epochs) == 0 {
		return out, nil
	}
	ends, err := ops.RetryIfBrokerUnreachable(ctx, c, func() (kadm.OffsetsForLeaderEpochs, error) {
		return c.Admin.OffsetForLeaderEpoch(ctx, epochs)
	})
	for tp, at := range out {
		if end, asked := ends[tp.Topic][tp.Partition]; asked && end.Err == nil && end.EndOffset >= 0 {
			out[tp] = min(at, end.EndOffset)
		} else {
			err = cmp.Or(err, end.Err)
		}
	}
	return out, err
}

// retryCoordinator retries while no coordinator is available, for example while the offsets topic is being created.
func retryCoordinator(ctx context.Context, do func() error) error {
	return ops.Retry{Retriable: isCoordinatorUnavailable, Backoff: 50 * time.Millisecond}.Do(ctx, do)
}

func isCoordinatorUnavailable(err error) bool {
	return errors.Is(err, kerr.CoordinatorNotAvailable) || errors.Is(err, kerr.CoordinatorLoadInProgress) ||
		errors.Is(err, kerr.NotCoordinator)
}
