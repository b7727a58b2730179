package fetcher

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/mirror"
)

// A fetch that is waiting at the source reports new records immediately. But a session can have no
// such fetch for a long time: it may be waiting for the rate limit, for memory, for its local logs
// or for the source's quota. The lag must remain accurate in the meantime, so a second goroutine of
// the session then requests the source's end offsets. It does so before each progress report, and
// also periodically, because a failover needs the lag after the source has become unavailable.
const (
	endsInterval = time.Second
	// endsWait is how long a report on the progress waits for the source's end offsets.
	endsWait = time.Second
)

// watchEndOffsets requests the source's end offsets while the session has no fetch in flight, until
// ctx ends.
func (s *session) watchEndOffsets(ctx context.Context) {
	ticker := time.NewTicker(endsInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			if !s.fetchInFlight.Load() {
				s.listEndOffsets(ctx)
			}
		case done := <-s.endsWanted:
			s.listEndOffsets(ctx)
			close(done)
		}
	}
}

// listEndOffsets requests the source's end offsets, and passes them to the followers of the
// session's partitions. A follower that gets no response keeps counting the time for which the
// source has been unresponsive.
func (s *session) listEndOffsets(ctx context.Context) {
	var due []*entry
	as := checkResults{}
	for _, p := range s.source.partitions() {
		if p.session.Load() != s {
			continue
		}
		if log, err := p.log(); err == nil {
			due, as[p.key] = append(due, &entry{partition: p, request: p.nextRequest(log)}), &checkResult{}
		}
	}
	if len(due) == 0 {
		return
	}
	b, sentAt := s.source.endsClient.Broker(int(s.sessionKey.broker)), time.Now()
	err := listOffsets(ctx, b, due, as, func(key) int64 { return latest }, func(a *checkResult, n int64) { a.End = n })
	if err != nil {
		s.source.endsClient.ForceMetadataRefresh() // the broker may have another address now
		return
	}
	for _, e := range due {
		a := as[e.key]
		if log, err := e.log(); err == nil && a.err == nil && a.missing == 0 {
			e.withFollower(func(f *mirror.Follower) { f.RecordSourceEndOffset(sentAt, a.End, log.state) })
		}
	}
}

// RefreshEndOffsets requests the end offsets that a mirror's source has not reported since the
// given time, because a fetch may be waiting at a hung broker. It reports whether all end offsets
// are at least that recent afterwards.
func (s *Set) RefreshEndOffsets(name string, since time.Time) bool {
	s.mu.Lock()
	src := s.mu.sources[name]
	s.mu.Unlock()
	if src == nil {
		return true
	}
	isNew := func(p *partition) bool {
		log, err := p.log()
		return !p.fetches || err == nil && !p.progress(time.Now(), log.state).RespondedAt.Before(since)
	}
	old := slices.DeleteFunc(src.partitions(), isNew)
	refreshEnds(old, true)
	return len(slices.DeleteFunc(old, isNew)) == 0
}

// refreshEnds makes the partitions' sessions request the source's end offsets: either all sessions,
// or only those without a fetch in flight. It waits at most endsWait for the responses.
func refreshEnds(parts []*partition, all bool) {
	ctx, cancel := context.WithTimeout(context.Background(), endsWait)
	defer cancel()
	var asks sync.WaitGroup
	defer asks.Wait()
	asked := map[*session]bool{}
	for _, p := range parts {
		if s := p.session.Load(); s != nil && !asked[s] && (all || !s.fetchInFlight.Load()) {
			asked[s] = true
			asks.Go(func() { s.awaitEnds(ctx) })
		}
	}
}

func (s *session) awaitEnds(ctx context.Context) {
	done := make(chan struct{})
	select {
	case s.endsWanted <- done:
	case <-ctx.Done():
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}
