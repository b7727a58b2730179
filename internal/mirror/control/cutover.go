package control

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/util/failpoint"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// The controller carries out a cutover in rounds. Each round goes through the steps below from the
// first one, and stops at a step that has to wait. The current step is not stored, and every step
// is idempotent, so it does not matter where an earlier controller stopped.
//
//  1. Check that the source's topics and settings have been polled since the request, that the
//     source has stopped growing, that the mirror topics have all its records, and that the groups
//     that consume them have no members at the source.
//  2. Apply the log start offsets that were waiting for the delete delay.
//  3. If a freeze was requested, store each topic's max.message.bytes locally, lower it at the
//     source, and allow time for the change to reach all of the source's brokers. If the source
//     rejects or ignores the change for any topic, abandon the cutover.
//  4. Copy group offsets, ACLs and quotas once more.
//  5. Check the freeze and the end offsets again, and end the mirroring of all topics with one
//     command.

const (
	cutoverInterval = 100 * time.Millisecond
	// costlyCheckInterval is the time between two checks of the source's groups, or two polls of
	// its topics, while a cutover waits. Those requests are expensive for the source.
	costlyCheckInterval = time.Second
	// unfreezeTimeout bounds one attempt to lift a freeze, so that an unresponsive source cannot
	// prevent a cutover from timing out.
	unfreezeTimeout = 5 * time.Second
	// freezeVisibleTimeout is how long the source may take to report a freeze that it has accepted.
	freezeVisibleTimeout = 5 * time.Second
)

// cutovers carries out a mirror's cutovers. It holds the state that the poller's main goroutine
// keeps between two attempts to complete them.
type cutovers struct {
	*poller
	checker    mirror.CutoverChecker
	frozenAt   map[string]time.Time // when the source first showed each topic as frozen
	acceptedAt map[string]time.Time // by topic, when the source accepted a freeze that is not visible yet
	// polledFor has the cutovers for which the source's topics were polled. A cutover is identified
	// by its deadline.
	polledFor map[time.Time]bool
	// active has a note for each consumer group that blocked the cutover at the last check.
	// costlyCheckAt is the time of that check.
	active        []kctlmsg.MirrorNote
	costlyCheckAt time.Time
}

func deadline(t mirror.TopicSelection) time.Time { return time.UnixMilli(t.Topics[0].DeadlineMillis) }

func expired(t mirror.TopicSelection) bool { return time.Now().After(deadline(t)) }

// advance runs one round of each cutover, abandons those that have timed out, and lifts freezes
// that are no longer wanted. It returns true if it should be called again soon.
func (c *cutovers) advance(ctx context.Context) bool {
	im := c.s.o.Quorum.Image()
	m, exists := metadata.MirrorsOf(im).Get(c.name)
	if !exists {
		return false
	}
	if unfrozen := c.unfreeze(ctx, mirror.TopicsToUnfreeze(m)); len(unfrozen) > 0 {
		c.s.recordUnfreeze(ctx, c.name, unfrozen)
		return true // recordUnfreeze has changed the mirror, so m is out of date
	}
	all := mirror.ActiveCutovers(im, m)
	if len(all) == 0 {
		clear(c.polledFor)
	}
	var waiting []kctlmsg.MirrorNote
	complete := len(all) > 0
	for _, t := range all {
		if expired(t) {
			c.abandonCutover(ctx, t, c.unfreeze(ctx, t.Topics))
			complete = false
			continue
		}
		bounded, cancel := context.WithDeadline(ctx, deadline(t))
		notes, err := c.round(bounded, t)
		if err != nil {
			notes = []kctlmsg.MirrorNote{{Text: err.Error()}}
		}
		if errors.As(err, new(freezeRejectedError)) {
			notes[0].Kind = kctlmsg.MirrorNoteFreezeFailed
			c.setWaiting(notes)
			c.abandonCutover(ctx, t, c.unfreeze(ctx, t.Topics))
		}
		waiting, complete = append(waiting, notes...), complete && bounded.Err() == nil
		cancel()
	}
	if complete { // after an interrupted round, the status keeps the reasons of the last complete one
		c.setWaiting(waiting)
	}
	return len(all) > 0
}

func waitingNote(text string) []kctlmsg.MirrorNote { return []kctlmsg.MirrorNote{{Text: text}} }

// round goes through the steps of one cutover. It returns what the cutover has to wait for, or
// nothing if mirroring has ended.
func (c *cutovers) round(ctx context.Context, t mirror.TopicSelection) ([]kctlmsg.MirrorNote, error) {
	readiness, source, err := c.checkReadiness(ctx, t)
	if err != nil || len(readiness.Waiting) > 0 {
		return readiness.Waiting, err
	}
	if readiness.TrimPending {
		return waitingNote("the source's record deletions are being applied to the mirror topics"),
			c.applyDeletions(ctx, t)
	}
	if settled, err := c.freeze(ctx, t, source); !settled {
		return waitingNote("the source is being frozen"), err
	}
	if failpoint.Paused("cutover-offsets", c.name) {
		return waitingNote("group offsets are being copied"), nil
	}
	if waiting, err := c.syncer.FinalSync(ctx, c.source.client, mirror.TopicNames(t.Topics)); err != nil || len(waiting) > 0 {
		return waiting, err
	}
	if failpoint.Paused("cutover-stop", c.name) {
		return waitingNote("mirroring is being stopped"), nil
	}
	if settled, err := c.freeze(ctx, t, source); !settled { // somebody may have lifted it during step 4
		return waitingNote("the source is being frozen"), err
	}
	return c.endMirroring(ctx, t)
}

// checkReadiness is step 1 of a cutover. It reads the source's end offsets before it polls the
// topics, so that the duration of the poll counts towards mirror.CutoverQuietPeriod.
func (c *cutovers) checkReadiness(ctx context.Context, t mirror.TopicSelection,
) (v mirror.CutoverReadiness, source sourceListing, err error) {
	observed, source, err := c.s.observeBothClusters(ctx, c.source, t)
	if err != nil {
		return v, source, err
	}
	v = c.checker.Check(t, observed)
	costlyCheckDue := time.Since(c.costlyCheckAt) > costlyCheckInterval
	if !c.polledFor[deadline(t)] || costlyCheckDue && sourceHasMore(t, source) {
		if err := c.poll(ctx, t.Mirror); err != nil {
			return v, source, err
		}
		c.polledFor[deadline(t)] = true
	}
	if costlyCheckDue || len(v.Waiting) == 0 && len(c.active) > 0 { // step 4 checks the groups again
		c.active, err = c.syncer.CutoverBlockers(ctx, c.source.client, mirror.TopicNames(t.Topics))
		c.costlyCheckAt = time.Now()
	}
	if v.Waiting = slices.Concat(c.active, v.Waiting, c.rejectedTopics(t)); len(v.Waiting) == 0 &&
		sourceHasMore(t, source) {
		v.Waiting = waitingNote(newAtSource)
	}
	return v, source, err
}

const newAtSource = "the source has new topics or partitions that are not mirrored yet"

// observeBothClusters reads the source's topics and end offsets, and then the progress of the local
// leaders.
func (s *Service) observeBothClusters(ctx context.Context, source *source, t mirror.TopicSelection,
) (observed mirror.CutoverInput, l sourceListing, err error) {
	if l, err = source.listTopics(ctx, t.Mirror, false); err != nil {
		return observed, l, err
	}
	observed.Source, observed.RequestedAt = l.topics, time.Now()
	observed.Ends = source.endOffsets(ctx, l.sourcesOf(slices.Concat(t.Topics, t.StoppedTopics())))
	observed.RespondedAt = time.Now()
	observed.BrokerReports, _ = s.gatherBrokerReports(ctx, t.Image, t.Mirror, false)
	return observed, l, nil
}

// sourceHasMore reports whether the source has topics or partitions that belong to the cutover and
// do not exist locally yet.
func sourceHasMore(t mirror.TopicSelection, source sourceListing) bool {
	return slices.ContainsFunc(source.topics, func(s mirror.SourceTopic) bool {
		mt, known := t.Mirror.Topic(s.Name)
		if !known || mt.State != metadata.MirrorStateStopping {
			return !known && t.WholeMirror
		}
		local, exists := t.Image.TopicByID(mt.ID)
		return !exists || len(local.Partitions) < len(s.Epochs)
	})
}

// rejectedTopics returns the topics of a cutover that the last poll could not mirror.
func (c *cutovers) rejectedTopics(t mirror.TopicSelection) []kctlmsg.MirrorNote {
	c.mu.Lock()
	defer c.mu.Unlock()
	names := mirror.TopicNames(t.Topics)
	return slices.DeleteFunc(slices.Clone(c.mu.rejected), func(n kctlmsg.MirrorNote) bool {
		return !t.WholeMirror && !slices.Contains(names, n.Topic)
	})
}

// changeCutover calls decide with the current state of the cutover t in the metadata, and proposes
// the result. It does nothing if t has been cancelled or replaced by another cutover.
func (p *poller) changeCutover(ctx context.Context, t mirror.TopicSelection, decide func(mirror.TopicSelection) metadata.AlterMirror,
) error {
	return p.s.proposeChange(ctx, p.name, nil, func(v controller.View, whole mirror.TopicSelection) (metadata.AlterMirror, error) {
		for _, now := range mirror.ActiveCutovers(v.Image, whole.Mirror) {
			if deadline(now).Equal(deadline(t)) {
				now.Defaults = whole.Defaults
				return decide(now), nil
			}
		}
		return metadata.AlterMirror{}, nil
	})
}

// applyDeletions is step 2 of a cutover: it instructs the leaders to apply the source's log start
// offsets now.
func (c *cutovers) applyDeletions(ctx context.Context, t mirror.TopicSelection) error {
	return c.changeCutover(ctx, t, func(t mirror.TopicSelection) metadata.AlterMirror {
		topics := slices.DeleteFunc(t.Topics, func(mt *metadata.MirrorTopic) bool { return mt.ApplyDeletions })
		return mirror.EditTopics(t.Image, t.Mirror, topics, func(mt *metadata.MirrorTopic) { mt.ApplyDeletions = true })
	})
}

// freeze is step 3 of a cutover. It reports whether the source has reported all topics as frozen
// for at least mirror.FreezePropagationDelay. A topic's max.message.bytes is changed at the source
// only after the old value is stored in the metadata, so that any later controller can restore it.
func (c *cutovers) freeze(ctx context.Context, t mirror.TopicSelection, source sourceListing) (settled bool, err error) {
	topics := slices.DeleteFunc(slices.Clone(t.Topics), func(mt *metadata.MirrorTopic) bool { return !mt.Freeze })
	atSource, askedAt := source.sourcesOf(topics), time.Now()
	if err := c.source.loadTopicSettings(ctx, atSource, mirror.MaxMessageBytes); err != nil {
		return false, err
	}
	if i := slices.IndexFunc(atSource, func(s mirror.SourceTopic) bool { return s.Problem != "" }); i >= 0 {
		return false, fmt.Errorf("topic %s cannot be frozen: %s", atSource[i].Name, atSource[i].Problem)
	}
	if slices.ContainsFunc(atSource, func(s mirror.SourceTopic) bool {
		mt, _ := t.Mirror.Topic(s.Name)
		return !mt.Frozen
	}) {
		return false, c.changeCutover(ctx, t, func(t mirror.TopicSelection) metadata.AlterMirror {
			return t.MarkFrozen(atSource)
		})
	}
	for _, s := range atSource {
		if s.Settings[mirror.MaxMessageBytes].Value == mirror.FrozenMaxMessageBytes {
			delete(c.acceptedAt, s.Name)
		} else {
			delete(c.frozenAt, s.Name)
		}
	}
	if limits := freezeLimits(atSource); len(limits) > 0 {
		if failpoint.Paused("cutover-freeze", c.name) {
			return false, nil
		}
		rejections, err := c.requestFreeze(ctx, limits, askedAt)
		if len(rejections) > 0 {
			err = freezeRejectedError(rejections.Explain(t.Mirror, topicNames(atSource)))
		}
		return false, err
	}
	settled = true
	for _, mt := range topics {
		if _, seen := c.frozenAt[mt.Name]; !seen {
			c.frozenAt[mt.Name] = time.Now()
		}
		settled = settled && time.Since(c.frozenAt[mt.Name]) >= mirror.FreezePropagationDelay
	}
	return settled && !failpoint.Paused("cutover-check", c.name), nil
}

// freezeRejectedError ends a cutover before its deadline, because the clients are stopped, and
// waiting would not help.
type freezeRejectedError string

func (e freezeRejectedError) Error() string { return string(e) }

// requestFreeze sets the limits that the source did not report when its settings were read at
// askedAt. It returns the topics for which the source rejects or ignores the limit.
func (c *cutovers) requestFreeze(ctx context.Context, limits []sizeLimit, askedAt time.Time,
) (mirror.FreezeRejections, error) {
	rejections, err := c.source.setMaxMessageBytes(ctx, limits, false)
	if err != nil || len(rejections) > 0 {
		return rejections, err
	}
	for _, l := range limits {
		if at, accepted := c.acceptedAt[l.topic.Name]; !accepted {
			c.acceptedAt[l.topic.Name] = time.Now()
		} else if askedAt.Sub(at) > freezeVisibleTimeout {
			rejections[l.topic.Name] = "the source accepts a new " + mirror.MaxMessageBytes + " value, but does not apply it"
		}
	}
	return rejections, nil
}

// endMirroring is step 5 of a cutover. It checks the conditions once more on the same metadata
// image that the command is built from, so the command fails if the mirror changes in between.
func (c *cutovers) endMirroring(ctx context.Context, t mirror.TopicSelection) (waiting []kctlmsg.MirrorNote, err error) {
	observed, source, err := c.s.observeBothClusters(ctx, c.source, t)
	if err != nil {
		return nil, err
	}
	if failpoint.Paused("cutover-finish", c.name) {
		return waitingNote("mirroring is being stopped"), nil
	}
	stopped := false
	err = c.changeCutover(ctx, t, func(now mirror.TopicSelection) metadata.AlterMirror {
		waiting = c.checker.Check(now, observed).Waiting
		if sourceHasMore(now, source) || !slices.Equal(mirror.TopicNames(now.Topics), mirror.TopicNames(t.Topics)) {
			waiting = waitingNote(newAtSource)
		}
		if stopped = len(waiting) == 0; !stopped {
			return metadata.AlterMirror{}
		}
		return now.CompleteCutover(c.s.o.Wall(), observed.Ends)
	})
	if err == nil && stopped {
		c.log.Info("cutover completed; mirroring has ended", "topics", len(t.Topics))
	}
	return waiting, err
}

// abandonCutover cancels a cutover that has reached its deadline or cannot freeze the source.
// unfrozen lists the topics whose freeze the caller has already lifted.
func (p *poller) abandonCutover(ctx context.Context, t mirror.TopicSelection, unfrozen []*metadata.MirrorTopic) {
	p.mu.Lock()
	if len(p.mu.waiting) == 0 {
		p.mu.waiting = waitingNote("the source or a partition leader in this cluster did not respond in time")
	}
	first := p.mu.waiting[0].Text
	p.mu.Unlock()
	err := p.changeCutover(ctx, t, func(t mirror.TopicSelection) metadata.AlterMirror {
		c, names := t.CancelCutover().Change, mirror.TopicNames(unfrozen)
		for i := range c.Put {
			if slices.Contains(names, c.Put[i].Name) {
				c.Put[i].Frozen, c.Put[i].UnfreezeTo = false, ""
			}
		}
		return c
	})
	if err == nil {
		p.log.Warn("cutover was abandoned; mirroring continues", "waiting", first)
	}
}

// unfreeze lifts the freeze at the source after a cutover was cancelled or abandoned, and returns
// the topics for which that succeeded. The poller retries the others in its next round.
func (c *cutovers) unfreeze(ctx context.Context, topics []*metadata.MirrorTopic) []*metadata.MirrorTopic {
	topics = slices.DeleteFunc(slices.Clone(topics), func(mt *metadata.MirrorTopic) bool { return !mt.Frozen })
	if len(topics) == 0 {
		return nil
	}
	bounded, cancel := context.WithTimeout(ctx, unfreezeTimeout)
	defer cancel()
	for _, t := range topics {
		delete(c.frozenAt, t.Name)
		delete(c.acceptedAt, t.Name)
	}
	unfrozen, err := c.source.unfreeze(bounded, topics)
	c.reportOutcome("unfreezing the source topics", c.unfreezing, err)
	if err != nil && ctx.Err() == nil {
		c.log.Warn("failed to unfreeze the source topics; will retry", "err", err)
	}
	return unfrozen
}

// recordUnfreeze stores in the metadata that the topics are no longer frozen.
func (s *Service) recordUnfreeze(ctx context.Context, name string, unfrozen []*metadata.MirrorTopic) {
	if len(unfrozen) == 0 {
		return
	}
	err := s.proposeChange(ctx, name, nil, func(v controller.View, t mirror.TopicSelection) (metadata.AlterMirror, error) {
		topics := slices.DeleteFunc(slices.Collect(t.Mirror.Topics()), func(mt *metadata.MirrorTopic) bool {
			return !slices.Contains(unfrozen, mt) // an entry that has changed since may be frozen again
		})
		return mirror.EditTopics(v.Image, t.Mirror, topics, func(mt *metadata.MirrorTopic) {
			mt.Frozen, mt.UnfreezeTo = false, ""
		}), nil
	})
	if err == nil {
		s.o.Logger.Info("unfroze the source topics", "mirror", name, "topics", len(unfrozen))
	}
}
