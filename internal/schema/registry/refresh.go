package registry

import (
	"context"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/schema/registry/state"
)

const (
	// refreshInterval is how long validation may continue to accept a schema that was deleted.
	refreshInterval = 5 * time.Second
	// refreshTimeout is how long a produced batch waits for a periodic refresh.
	refreshTimeout = 100 * time.Millisecond
)

// refreshLimiter limits how often validation catches up with the leader, so that Produce requests
// do not ask the leader each time.
type refreshLimiter struct {
	sync.Mutex
	due     time.Time
	failure error // error of the last catch-up that an unknown schema caused
	failed  time.Time
}

// CachedState implements validation.Registry.
func (s *Service) CachedState() (_ *state.State, due bool) {
	now := s.copy.published.Load()
	if now == nil {
		return nil, false
	}
	r, t := &s.refresh, time.Now()
	r.Lock()
	defer r.Unlock()
	if due = t.After(r.due); due {
		r.due = t.Add(refreshInterval)
	}
	return now.state, due
}

// CatchUp implements validation.Registry. For a short time after a failure it fails immediately, so
// that a Produce request with many partitions does not wait once for each partition.
func (s *Service) CatchUp(ctx context.Context, miss bool) (err error) {
	if !miss {
		ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
		defer cancel()
		_, err = s.copy.catchUpWithLeader(ctx, false)
		return err
	}
	r := &s.refresh
	r.Lock()
	if time.Since(r.failed) < shortLeaderTimeout {
		err = r.failure
	}
	r.Unlock()
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, shortLeaderTimeout)
	defer cancel()
	if _, err = s.catchUpWithLeader(limited, true); err != nil && ctx.Err() == nil {
		r.Lock()
		defer r.Unlock()
		r.failure, r.failed = err, time.Now()
	}
	return err
}

// LatestState returns the registry with every write that was acknowledged before the call.
func (s *Service) LatestState(ctx context.Context) (*state.State, error) {
	now, err := s.catchUpWithLeader(ctx, true)
	if err != nil {
		return nil, err
	}
	return now.state, nil
}
