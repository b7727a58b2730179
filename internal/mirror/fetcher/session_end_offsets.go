package fetcher

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/mirror"
)

// A fetch that waits at the source brings news of its records at once. But a session can go without
// such a fetch for long: it may wait for the rate limit, for memory, for its local logs or for the
// source's quota. The lag must stay true meanwhile, so a second goroutine of the session then asks
// for the source's end offsets: before each report on the progress, and at intervals, because a
// failover needs the lag when the source is gone.
const (
	endsInterval = time.Second
	// endsWait is how long a report on the progress waits for the source's end offsets.
	endsWait = time.Second
)

// watchEndOffsets asks for the source's end offsets while the session has no fetch there, until ctx ends.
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

// listEndOffsets tells the followers of the session's partitions where the source's logs end. A follower
// that gets no answer goes on counting the time for which the source has been silent.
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
			e.withFollower(func(f *mirror.Follower) { f.NoteEndOffset(sentAt, a.End, log.state) })
		}
	}
}

// RefreshEndOffsets asks a mirror's source for the end offsets that it has not reported since a time, as a
// fetch may be waiting at a broker that hangs. It reports whether all are that new afterwards.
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

// refreshEnds makes the partitions' sessions ask for the source's end offsets: all, or only those
// that have no fetch there. It waits at most endsWait for the answers.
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
