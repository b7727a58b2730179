package rawlog

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/ops"
)

// WithAllCoordinators runs list, and returns a retriable error unless every group coordinator was
// in place meanwhile. A list lacks the groups of a partition without a leader, and does not say so.
func WithAllCoordinators(ctx context.Context, c ops.Client, list func() error) error {
	before, err := coordinatorEpochs(ctx, c)
	if err != nil {
		return err
	}
	err = list()
	after, afterErr := coordinatorEpochs(ctx, c)
	if err = cmp.Or(err, afterErr); err == nil && !slices.Equal(before, after) {
		err = kerr.NotCoordinator
	}
	return err
}

// coordinatorEpochs returns the leader epochs of __consumer_offsets by partition, or none if the
// login may not describe that topic.
func coordinatorEpochs(ctx context.Context, c ops.Client) (epochs []int32, err error) {
	m, err := c.Metadata(ctx, []string{metadata.OffsetsTopic})
	if err != nil {
		return nil, err
	}
	for _, t := range m.Topics {
		epochs = make([]int32, len(t.Partitions))
		for _, p := range t.Partitions {
			if p.Leader < 0 || p.Partition < 0 || int(p.Partition) >= len(epochs) {
				return nil, kerr.CoordinatorNotAvailable
			}
			epochs[p.Partition] = p.LeaderEpoch
		}
	}
	return epochs, nil
}
