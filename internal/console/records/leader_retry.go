package records

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	failoverTimeout = 5 * time.Second
	failoverBackoff = 100 * time.Millisecond
)

// LeaderChangeRetrier retries the requests of one page during leader changes. The requests share
// one time limit, so many unavailable partitions delay the page no longer than one does. It is not
// safe for concurrent use.
type LeaderChangeRetrier struct {
	Lookup func() (*metadata.Topic, bool) // returns the topic's current metadata

	deadline time.Time
}

// withLeaders calls request with the current leaders, and again while it fails because of a leader
// change.
func (t Reader) withLeaders(ctx context.Context, request func(Reader) error) error {
	f := t.Failover
	if f == nil {
		return request(t)
	}
	for {
		began := time.Now()
		t.Topic = f.current(t.Topic)
		err := request(t)
		if !mayBeLeaderChange(err) {
			return err
		}
		if f.deadline.IsZero() {
			f.deadline = began.Add(failoverTimeout)
		}
		unchanged := slices.EqualFunc(t.Partitions, f.current(t.Topic).Partitions,
			func(a, b metadata.Partition) bool { return a.Leader == b.Leader })
		if unchanged && time.Now().After(f.deadline) || !timeutil.Sleep(ctx.Done(), failoverBackoff) {
			return err
		}
	}
}

func (f *LeaderChangeRetrier) current(t *metadata.Topic) *metadata.Topic {
	if now, ok := f.Lookup(); ok {
		return now
	}
	return t
}

// mayBeLeaderChange reports whether an error may be caused by a leader change, so that a retry can
// succeed. It is false for a partition without a leader, which has no replica to elect.
func mayBeLeaderChange(err error) bool {
	if code, ok := errors.AsType[*kerr.Error](err); ok {
		return code == kerr.NotLeaderForPartition || code == kerr.OffsetNotAvailable
	}
	return err != nil && !errors.Is(err, errLoading)
}
