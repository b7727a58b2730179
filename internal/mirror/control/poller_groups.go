package control

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// syncGroupsAndAccess copies group offsets twice in each refresh interval, and ACLs and quotas
// once, until ctx ends.
func (p *poller) syncGroupsAndAccess(ctx context.Context) {
	var accessErr error
	var users sync.WaitGroup
	defer users.Wait()
	for round, failures := 0, 0; ctx.Err() == nil; round++ {
		succeeded, _, _ := p.observeDueOffsets(ctx)
		m, exists := p.currentMirror()
		if !exists || !m.State.IsFetching() {
			waitForWakeup(ctx, p.groupsChanged)
			round = -1
			continue
		}
		capped := p.capsOffsets(ctx, m)
		p.offsetsCapped.CompareAndSwap(false, capped)
		bounded, cancel := context.WithTimeout(ctx, pollTimeout)
		err := p.source.checkClusterID(sourcecluster.ClusterID(bounded, p.source.client))
		failures++
		if err == nil {
			if round%2 == 0 {
				accessErr = p.syncer.SyncAccess(bounded, p.source.client)
				users.Go(func() { p.syncer.ListUsers(ctx, p.source.client) })
			}
			if err = p.syncer.SyncGroups(bounded, p.source.client); err == nil && !p.syncer.NeedsRetry() {
				succeeded()
				p.offsetsCapped.Store(capped)
				failures = 0
			}
			err = errors.Join(accessErr, err)
		}
		cancel()
		p.mu.Lock()
		p.mu.groupsAccessError = errorText(err)
		p.mu.Unlock()
		p.reportOutcome("copying group offsets, ACLs and quotas", p.copying, err)
		p.awaitNextRound(ctx, failures)
	}
}

func (p *poller) capsOffsets(ctx context.Context, m *metadata.Mirror) bool {
	im := p.s.o.Quorum.Image()
	gathered, _ := p.s.gatherBrokerReports(ctx, im, m, false)
	return mirror.WouldCapGroupOffsets(im, m, gathered.Progress)
}

// awaitNextRound waits for half of the refresh interval, or until a round would end the wait of all
// partitions whose offsets are due. failures counts the rounds that have failed in a row.
func (p *poller) awaitNextRound(ctx context.Context, failures int) {
	backoff := timeutil.Backoff{First: retryBackoff, Max: p.s.o.Config.Refresh / 2}
	next := time.Now().Add(backoff.Max)
	timeutil.Sleep(ctx.Done(), backoff.Delay(failures))
	for looks := 0; ctx.Err() == nil && time.Now().Before(next); {
		switch _, due, ready := p.observeDueOffsets(ctx); {
		case !due:
			timeutil.SleepOrWake(ctx.Done(), p.groupsChanged, time.Until(next))
		case ready:
			return
		default:
			timeutil.Sleep(ctx.Done(), min(backoff.Delay(looks), time.Until(next)))
			looks++
		}
	}
}

// makeOffsetsDue must be called before mirroring is resumed. The pause may have been too short to
// be observed, and may still have made the coordinators skip the topic in a round, including the
// round in progress.
func (p *poller) makeOffsetsDue() { p.offsetsDue.Store(&mirror.PendingOffsetSyncs{}) }

// observeDueOffsets returns a function that records the success of a round that begins now. due
// indicates that some partition is waiting for its group offsets now, and ready that none will be
// waiting after that round.
func (p *poller) observeDueOffsets(ctx context.Context) (succeeded func(), due, ready bool) {
	im, before := p.s.o.Quorum.Image(), p.offsetsDue.Load()
	m, exists := metadata.MirrorsOf(im).Get(p.name)
	if !exists {
		return func() {}, false, false
	}
	var gathered mirror.BrokerReports
	if due = before.Any(im, m); due {
		gathered, _ = p.s.gatherBrokerReports(ctx, im, m, false)
	}
	now, after := before.Observe(im, m, gathered.Progress)
	succeeded = func() { p.offsetsDue.CompareAndSwap(&now, &after) }
	if !p.offsetsDue.CompareAndSwap(before, &now) { // see makeOffsetsDue
		return succeeded, true, false
	}
	return succeeded, due, !after.Any(im, m)
}
