package fetcher

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// compareInterval is how often the comparer tries the partitions that had to wait.
	compareInterval = 200 * time.Millisecond
	// maxComparisons limits the number of comparisons in progress, because each one holds memory.
	maxComparisons = 4
)

// comparer compares the keys of one mirror's partitions with the source's, if they have a
// mirror.StaleKeyRisk; see mirror.KeyComparison. Before that, it runs the mirror.HoleCheck of a
// repaired partition.
//
// A comparison reads a whole partition, so it has its own goroutine and connection, and mirroring
// continues in the meantime. The comparer runs one comparison until that is done or has to wait.
// The state of a comparison is not stored, so a new leader restarts it.
type comparer struct {
	source   *source
	client   *kgo.Client
	inbox    *inbox
	suspects map[*partition]struct{}
	begun    map[*partition]struct{} // the suspects whose comparison is waiting
}

func newComparer(s *source) *comparer {
	return &comparer{source: s, inbox: newInbox(), suspects: map[*partition]struct{}{}, begun: map[*partition]struct{}{}}
}

func (c *comparer) run(ctx context.Context) {
	for ctx.Err() == nil {
		for p := range c.inbox.take() {
			c.suspects[p] = struct{}{}
		}
		for p := range c.suspects {
			if _, begun := c.begun[p]; begun || len(c.begun) < maxComparisons {
				c.advance(ctx, p)
			}
		}
		if len(c.suspects) > 0 {
			timeutil.Sleep(ctx.Done(), compareInterval)
			continue
		}
		select {
		case <-ctx.Done():
		case <-c.inbox.wake:
		}
	}
}

// advance runs a partition's comparison, if one is due, until it is done or has to wait.
func (c *comparer) advance(ctx context.Context, p *partition) {
	delete(c.begun, p)
	for ctx.Err() == nil {
		log, err := p.log()
		if p.ended.Load() || err == nil && !p.awaitsComparison(log.state) {
			delete(c.suspects, p)
			return
		}
		if err != nil {
			return
		}
		comparison, source := c.due(ctx, p, log)
		if comparison == nil {
			return
		}
		done, err := c.step(ctx, comparison, log, source)
		p.noteComparisonError(err)
		if err != nil {
			if !errors.Is(err, mirror.ErrNotReadableYet) {
				c.client.ForceMetadataRefresh() // the broker may have another address now
			}
			c.begun[p] = struct{}{}
			return
		}
		if done {
			c.finish(ctx, p, comparison, log, source)
		}
	}
}

// check is a *mirror.KeyComparison or a *mirror.HoleCheck.
type check interface {
	Step(mirror.LocalLog, mirror.SourceLog) (done bool, err error)
}

// due returns the partition's comparison, and its log at the leader against which the local log was
// checked. It returns nil if the comparison cannot run now.
func (c *comparer) due(ctx context.Context, p *partition, log *localLog) (check, *sourceLog) {
	p.mu.Lock()
	defer p.mu.Unlock()
	copying := p.session.Load()
	if copying == nil {
		return nil, nil
	}
	var next check
	cutover := p.topic.view.Load().mirrored.State == metadata.MirrorStateStopping
	if holes := p.mu.follower.HoleCheck(log.state); holes != nil {
		next = holes
	} else if p.mu.follower.InComparisonBackoff(time.Now(), cutover) {
		return nil, nil
	} else if keys := p.mu.follower.KeyComparison(log.state); keys != nil {
		next = keys
	}
	return next, &sourceLog{
		ctx: ctx, session: &session{source: c.source, sessionKey: copying.sessionKey, client: c.client},
		entry:    entry{partition: p, id: p.mu.sourceID, request: p.mu.follower.NextRequest(log.state)},
		maxBytes: min(pageBytes, c.source.set.fetchBytes(true)),
	}
}

func (c *comparer) step(ctx context.Context, comparison check, log *localLog, source *sourceLog,
) (done bool, err error) {
	reserved, err := c.source.set.o.Memory.Reserve(ctx, int(source.maxBytes))
	if err != nil {
		return false, err
	}
	defer reserved.Release()
	return comparison.Step(log, source)
}

func (c *comparer) finish(ctx context.Context, p *partition, done check, log *localLog, source *sourceLog) {
	var failure *mirror.Failure
	switch done := done.(type) {
	case *mirror.KeyComparison:
		p.assessDeletion(ctx, time.Now(), log.state)
		p.withFollower(func(f *mirror.Follower) { failure = f.FinishKeyComparison(done, p.assessedPolicyLocked(), log.state) })
	case *mirror.HoleCheck:
		if done.NoHoles {
			_ = log.ingester.MarkRepaired() // without the mark, the next leader only searches again
		}
		p.withFollower((*mirror.Follower).FinishHoleCheck)
		failure = done.Failure
	}
	if failure != nil {
		failure.AddSourceHoleWarning(log, source)
		p.fail(failure)
	}
	c.source.recorder.notify(p)
}

// awaitsComparison reports whether the partition's keys or holes are unchecked, and it has not
// failed.
func (p *partition) awaitsComparison(log mirror.LogState) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.failure == nil && (p.mu.follower.NeedsKeyComparison() || p.mu.follower.NeedsHoleCheck(log))
}

// noteComparisonError counts the consecutive failed steps, so that the status shows a persistent
// error.
func (p *partition) noteComparisonError(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil || errors.Is(err, mirror.ErrNotReadableYet) {
		p.mu.failedSteps = 0
		return
	}
	p.mu.failedSteps++
	p.mu.stepProblem = fmt.Errorf("failed to compare keys and offsets with the source: %w", err)
}
