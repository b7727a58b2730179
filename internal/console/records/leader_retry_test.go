package records

import (
	"errors"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestRequestsFollowALeaderChange(t *testing.T) {
	ledBy := func(id metadata.BrokerID) *metadata.Topic {
		return &metadata.Topic{Partitions: []metadata.Partition{{Leader: id}}}
	}
	for failure, want := range map[error][]metadata.BrokerID{
		kerr.NotLeaderForPartition: {1, 2}, errors.New("connection reset"): {1, 2},
		kerr.LeaderNotAvailable: {1}, kerr.OffsetOutOfRange: {1}, errLoading: {1},
	} {
		now := ledBy(1)
		topic := Reader{Topic: now, Failover: &LeaderChangeRetrier{Lookup: func() (*metadata.Topic, bool) { return now, true }}}
		var asked []metadata.BrokerID
		err := topic.withLeaders(t.Context(), func(at Reader) error {
			asked, now = append(asked, at.Partitions[0].Leader), ledBy(2)
			if len(asked) == 1 {
				return failure
			}
			return nil
		})
		if !slices.Equal(asked, want) || (err == nil) != (len(want) == 2) {
			t.Errorf("after %v: asked %v, want %v; error %v", failure, asked, want, err)
		}
	}
}
