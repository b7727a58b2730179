package control

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/failpoint"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/protocol/private"
)

// A cut-over goes through these steps in every round, and begins again at the first one that is not
// done. So it does not matter where a controller stopped.
//
//  1. The source's topics and settings have been read since the request. The source stands still,
//     the copy has all of it, and its groups are empty.
//  2. Pending log starts are applied.
//  3. With a freeze: the old limits are recorded, the source is changed, and that has settled.
//  4. Group offsets, ACLs and quotas are copied once more.
//  5. Step 1 still holds, and one command ends the copy of all topics.

const (
	cutoverPause = 100 * time.Millisecond
	// costlyCheckPause spaces the requests that are costly for the source while a cut-over waits.
	costlyCheckPause = time.Second
	// thawTimeout bounds how long a silent source delays the end of a cut-over that gives up.
	thawTimeout = 5 * time.Second
)

// cutovers is what a poller's main goroutine remembers between rounds.
type cutovers struct {
	*poller
	stillness mirror.Stillness
	frozenAt  map[string]time.Time // when the source first showed a topic as frozen
	// polledFor has the deadlines of the cut-overs for which the source has been polled.
	polledFor map[time.Time]bool
	// active are the groups that had members at costlyCheckAt.
	active        []private.MirrorNote
	costlyCheckAt time.Time
}

func deadline(t mirror.Target) time.Time { return time.UnixMilli(t.Topics[0].DeadlineMillis) }

func expired(t mirror.Target) bool { return time.Now().After(deadline(t)) }

// advance takes each cut-over as far as it can go, and reports whether there was one.
func (c *cutovers) advance(ctx context.Context) bool {
	im := c.s.o.Quorum.Image()
	m, exists := metadata.MirrorsOf(im).Get(c.name)
	if !exists {
		return false
	}
	if frozen := mirror.ToThaw(m); len(frozen) > 0 && c.thaw(ctx, m, frozen) {
		c.recordThaw(ctx, frozen)
		return true // the image is out of date
	}
	all := mirror.Cutovers(im, m)
	if len(all) == 0 {
		clear(c.polledFor)
	}
	var waiting []private.MirrorNote
	complete := len(all) > 0
	for _, t := range all {
		if expired(t) {
			frozen := slices.DeleteFunc(slices.Clone(t.Topics), func(mt *metadata.MirrorTopic) bool { return !mt.Frozen })
			c.giveUp(ctx, t, len(frozen) > 0 && c.thaw(ctx, m, frozen))
			complete = false
			continue
		}
		bounded, cancel := context.WithDeadline(ctx, deadline(t))
		notes, err := c.round(bounded, t)
		if err != nil {
			notes = []private.MirrorNote{{Text: err.Error()}}
		}
		waiting, complete = append(waiting, notes...), complete && bounded.Err() == nil
		cancel()
	}
	if complete { // else the last whole round says what was still active
		c.setWaiting(waiting)
	}
	return len(all) > 0
}

func waitFor(text string) []private.MirrorNote { return []private.MirrorNote{{Text: text}} }

// round returns what the cut-over waits for; nothing if it has ended the copy.
func (c *cutovers) round(ctx context.Context, t mirror.Target) ([]private.MirrorNote, error) {
	verdict, source, err := c.check(ctx, t)
	if err != nil || len(verdict.Waiting) > 0 {
		return verdict.Waiting, err
	}
	if verdict.Untrimmed {
		return waitFor("the source's log starts are being applied"), c.applyDeletions(ctx, t)
	}
	if settled, err := c.freeze(ctx, t, source); !settled {
		return waitFor("the source is being frozen"), err
	}
	if failpoint.Here("cutover-offsets", c.name) {
		return waitFor("group offsets are being copied"), nil
	}
	if waiting, err := c.copier.Finish(ctx, c.source.client, mirror.Names(t.Topics)); err != nil || len(waiting) > 0 {
		return waiting, err
	}
	if failpoint.Here("cutover-stop", c.name) {
		return waitFor("the copy is being ended"), nil
	}
	return c.stopCopy(ctx, t)
}

// check is step 1. It looks at the ends before it polls, so that the poll's time counts as
// stillness.
func (c *cutovers) check(ctx context.Context, t mirror.Target) (v mirror.Verdict, source listing, err error) {
	observed, source, err := c.s.observe(ctx, c.source, t)
	if err != nil {
		return v, source, err
	}
	v = c.stillness.Judge(t, observed)
	costlyCheckDue := time.Since(c.costlyCheckAt) > costlyCheckPause
	if !c.polledFor[deadline(t)] || costlyCheckDue && sourceHasMore(t, source) {
		if err := c.poll(ctx, t.Mirror); err != nil {
			return v, source, err
		}
		c.polledFor[deadline(t)] = true
	}
	if costlyCheckDue || len(v.Waiting) == 0 && len(c.active) > 0 { // step 4 asks in any case
		c.active, err = c.copier.Active(ctx, c.source.client, mirror.Names(t.Topics))
		c.costlyCheckAt = time.Now()
	}
	if v.Waiting = slices.Concat(c.active, v.Waiting, c.refusedOf(t)); len(v.Waiting) == 0 && sourceHasMore(t, source) {
		v.Waiting = waitFor(newAtSource)
	}
	return v, source, err
}

const newAtSource = "the source has new topics or partitions"

func (s *Service) observe(ctx context.Context, source *source, t mirror.Target,
) (observed mirror.Look, l listing, err error) {
	if l, err = source.list(ctx, t.Mirror, false); err != nil {
		return observed, l, err
	}
	observed.Asked = time.Now()
	observed.Ends = source.ends(ctx, l.sourcesOf(t.Topics))
	observed.Answered = time.Now()
	observed.Gathered, _ = s.gather(ctx, t.Image, t.Mirror, false)
	return observed, l, nil
}

// sourceHasMore reports whether the source has topics or partitions that belong to a cut-over and are not
// here.
func sourceHasMore(t mirror.Target, source listing) bool {
	return slices.ContainsFunc(source.topics, func(s mirror.SourceTopic) bool {
		mt, known := t.Mirror.Topic(s.Name)
		if !known || mt.State != metadata.MirrorStopping {
			return !known && t.Whole
		}
		local, exists := t.Image.TopicByID(mt.ID)
		return !exists || len(local.Partitions) < len(s.Epochs)
	})
}

// refusedOf returns the topics of a cut-over that the last poll could not copy.
func (c *cutovers) refusedOf(t mirror.Target) []private.MirrorNote {
	c.mu.Lock()
	defer c.mu.Unlock()
	names := mirror.Names(t.Topics)
	return slices.DeleteFunc(slices.Clone(c.mu.refused), func(n private.MirrorNote) bool {
		return !t.Whole && !slices.Contains(names, n.Topic)
	})
}

// changeCutover decides about a cut-over on the current image, unless it has been replaced or
// cancelled.
func (p *poller) changeCutover(ctx context.Context, t mirror.Target, decide func(mirror.Target) metadata.AlterMirror,
) error {
	return p.s.change(ctx, p.name, nil, func(v controller.View, whole mirror.Target) (metadata.AlterMirror, error) {
		for _, now := range mirror.Cutovers(v.Image, whole.Mirror) {
			if deadline(now).Equal(deadline(t)) {
				return decide(now), nil
			}
		}
		return metadata.AlterMirror{}, nil
	})
}

func (c *cutovers) applyDeletions(ctx context.Context, t mirror.Target) error {
	return c.changeCutover(ctx, t, func(t mirror.Target) metadata.AlterMirror {
		topics := slices.DeleteFunc(t.Topics, func(mt *metadata.MirrorTopic) bool { return mt.ApplyDeletions })
		return mirror.Edit(t.Image, t.Mirror, topics, func(mt *metadata.MirrorTopic) { mt.ApplyDeletions = true })
	})
}

// freeze is step 3. A topic is changed at the source only when the image has its old limit.
func (c *cutovers) freeze(ctx context.Context, t mirror.Target, source listing) (settled bool, err error) {
	topics := slices.DeleteFunc(slices.Clone(t.Topics), func(mt *metadata.MirrorTopic) bool { return !mt.Freeze })
	atSource := source.sourcesOf(topics)
	if err := c.source.describe(ctx, atSource, mirror.MaxMessageBytes); err != nil {
		return false, err
	}
	if i := slices.IndexFunc(atSource, func(s mirror.SourceTopic) bool { return s.Problem != "" }); i >= 0 {
		return false, fmt.Errorf("topic %s cannot be frozen: %s", atSource[i].Name, atSource[i].Problem)
	}
	if slices.ContainsFunc(atSource, func(s mirror.SourceTopic) bool {
		mt, _ := t.Mirror.Topic(s.Name)
		return !mt.Frozen
	}) {
		return false, c.changeCutover(ctx, t, func(t mirror.Target) metadata.AlterMirror {
			return t.RecordFreeze(atSource)
		})
	}
	if limits := toFreeze(atSource); len(limits) > 0 {
		if failpoint.Here("cutover-freeze", c.name) {
			return false, nil
		}
		for _, l := range limits {
			delete(c.frozenAt, l.topic.Name)
		}
		return false, c.source.setLimits(ctx, limits, false)
	}
	settled = true
	for _, mt := range topics {
		if _, seen := c.frozenAt[mt.Name]; !seen {
			c.frozenAt[mt.Name] = time.Now()
		}
		settled = settled && time.Since(c.frozenAt[mt.Name]) >= mirror.FreezeSettles
	}
	return settled && !failpoint.Here("cutover-check", c.name), nil
}

// stopCopy is step 5. It judges on the very image that the command is conditional on.
func (c *cutovers) stopCopy(ctx context.Context, t mirror.Target) (waiting []private.MirrorNote, err error) {
	observed, source, err := c.s.observe(ctx, c.source, t)
	if err != nil {
		return nil, err
	}
	if failpoint.Here("cutover-finish", c.name) {
		return waitFor("the copy is being ended"), nil
	}
	stopped := false
	err = c.changeCutover(ctx, t, func(now mirror.Target) metadata.AlterMirror {
		waiting = c.stillness.Judge(now, observed).Waiting
		if sourceHasMore(now, source) || !slices.Equal(mirror.Names(now.Topics), mirror.Names(t.Topics)) {
			waiting = waitFor(newAtSource)
		}
		if stopped = len(waiting) == 0; !stopped {
			return metadata.AlterMirror{}
		}
		return now.Stop(c.s.o.Wall(), observed.Ends)
	})
	if err == nil && stopped {
		c.log.Info("the cut-over has ended the copy", "topics", len(t.Topics))
	}
	return waiting, err
}

// giveUp ends a cut-over at its deadline. thawed says that its freeze has been lifted.
func (p *poller) giveUp(ctx context.Context, t mirror.Target, thawed bool) {
	p.mu.Lock()
	if len(p.mu.waiting) == 0 {
		p.mu.waiting = waitFor("the source or a leader here did not answer in time")
	}
	first := p.mu.waiting[0].Text
	p.mu.Unlock()
	err := p.changeCutover(ctx, t, func(t mirror.Target) metadata.AlterMirror {
		c := t.Cancel().Change
		for i := range c.Put {
			if thawed {
				c.Put[i].Frozen, c.Put[i].ThawTo = false, ""
			}
		}
		return c
	})
	if err == nil {
		p.log.Warn("the cut-over has timed out, and the mirror goes on", "waiting", first)
	}
}

// thaw lifts the freeze of a cut-over that has been given up. After an error it is tried again at
// the next refresh.
func (c *cutovers) thaw(ctx context.Context, m *metadata.Mirror, topics []*metadata.MirrorTopic) bool {
	bounded, cancel := context.WithTimeout(ctx, thawTimeout)
	defer cancel()
	for _, t := range topics {
		delete(c.frozenAt, t.Name)
	}
	err := c.source.thaw(bounded, m, topics)
	c.report("the freeze at the source", c.thawing, err)
	if err != nil && ctx.Err() == nil {
		c.log.Warn("cannot lift the freeze at the source yet", "err", err)
	}
	return err == nil
}

func (c *cutovers) recordThaw(ctx context.Context, thawed []*metadata.MirrorTopic) {
	names := mirror.Names(thawed)
	err := c.s.change(ctx, c.name, nil, func(v controller.View, t mirror.Target) (metadata.AlterMirror, error) {
		topics := slices.DeleteFunc(mirror.ToThaw(t.Mirror), func(mt *metadata.MirrorTopic) bool {
			return !slices.Contains(names, mt.Name)
		})
		return mirror.Edit(v.Image, t.Mirror, topics, func(mt *metadata.MirrorTopic) {
			mt.Frozen, mt.ThawTo = false, ""
		}), nil
	})
	if err == nil {
		c.log.Info("the freeze at the source has been lifted", "topics", len(names))
	}
}
