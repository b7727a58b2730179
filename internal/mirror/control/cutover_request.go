package control

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// cutover starts a cutover, or rejects it immediately if waiting could not help. It reads the
// source's topics first, so that the cutover includes topics that were created there a moment ago.
func (s *Service) cutover(ctx context.Context, q kctlmsg.ChangeMirrorRequest, m *metadata.Mirror,
) (kctlmsg.ChangeMirrorResponse, error) {
	if q.TimeoutMs < 0 || q.TimeoutMs > maxCutoverTimeout.Milliseconds() {
		return kctlmsg.ChangeMirrorResponse{}, badRequest("the cutover timeout must be between 0 and 30 days")
	}
	var seen cutoverPrecheck
	var observed mirror.ObservedResources
	var observing sync.WaitGroup
	defer observing.Wait()
	if m.State.IsFetching() {
		observing.Go(func() { observed = s.observeMirror(ctx, m, q.Topics) })
	}
	if m.State != metadata.MirrorStatePaused {
		var err error
		if seen, err = s.prepareCutover(ctx, q, m); err != nil {
			return kctlmsg.ChangeMirrorResponse{}, err
		}
	}
	var progress mirror.ProgressMap
	if seen.starts != nil {
		progress, _ = s.verifiedProgress(ctx, q, seen.starts) // the cutover itself waits for unverified partitions
	} else {
		gathered, _ := s.gatherBrokerReports(ctx, s.o.Quorum.Image(), m, false)
		progress = gathered.Progress
	}
	observing.Wait()
	deadline := time.Now().Add(cmp.Or(time.Duration(q.TimeoutMs)*time.Millisecond, defaultCutoverTimeout))
	var target mirror.TopicSelection
	var deletions []kctlmsg.MirrorDeletion
	resp, err := s.decideAndPropose(ctx, q, func(t mirror.TopicSelection) (mirror.Action, error) {
		target, deletions = t, t.CutoverDeletions(progress, seen.polled)
		stored, unconfirmed := t.CheckDeletions(q.Deletions, deletions)
		stored, redelivers := s.checkRedeliveries(q, observed, stored)
		a, err := t.StartCutover(deadline, q.Freeze, stored)
		if unfrozen := t.CheckFrozen(seen.lifted); q.Freeze && unfrozen != nil {
			if q.DryRun || !slices.ContainsFunc(t.Topics, func(mt *metadata.MirrorTopic) bool { return mt.State.IsFetching() }) {
				err = cmp.Or(err, unfrozen)
			} else { // the other topics are still cut over, and kctl fails afterwards
				a.Response.Notes = append(a.Response.Notes, kctlmsg.MirrorNote{Text: unfrozen.Error()})
			}
		}
		retentionNotes, keepsLess := t.CheckAdoptedRetention(q.Deletions, progress)
		if q.DryRun {
			unconfirmed = cmp.Or(unconfirmed, keepsLess)
		} else {
			err = cmp.Or(err, keepsLess, redelivers) // kctl's prompt about the deletions does not cover them
		}
		a.Response.Notes = slices.Concat(a.Response.Notes, seen.notes, retentionNotes, t.LogStartNotes(progress))
		switch {
		case err != nil:
			deletions = nil
		case unconfirmed != nil && q.DryRun:
			a.Response.Notes = append(a.Response.Notes, kctlmsg.MirrorNote{Text: unconfirmed.Error()})
		default:
			err = unconfirmed
		}
		return a, err
	})
	resp.Deletions, resp.KeepsRecords = deletions, q.Deletions == kctlmsg.PendingDeletionDiscard
	resp.Missing = mirror.FindMissingResources(observed)
	if err == nil && q.DryRun {
		resp.Notes = append(resp.Notes, s.cutoverBlockers(ctx, target)...)
	}
	return resp, err
}

// cutoverBlockers returns what a cutover would have to wait for now, for a dry run. It observes the
// source twice, a little more than mirror.CutoverQuietPeriod apart, to see whether the source is
// still growing.
func (s *Service) cutoverBlockers(ctx context.Context, t mirror.TopicSelection) []kctlmsg.MirrorNote {
	t.Topics = slices.DeleteFunc(t.Topics, func(mt *metadata.MirrorTopic) bool { return !mt.State.IsFetching() })
	source, err := s.connect(t.Mirror.MirrorHeader)
	if err != nil {
		return waitingNote(err.Error())
	}
	defer source.client.Close()
	var checker mirror.CutoverChecker
	var readiness mirror.CutoverReadiness
	for _, delay := range []time.Duration{0, mirror.CutoverQuietPeriod + cutoverInterval} {
		timeutil.Sleep(ctx.Done(), delay)
		observed, _, err := s.observeBothClusters(ctx, source, t)
		if err != nil {
			return waitingNote(err.Error())
		}
		readiness = checker.Check(t, observed)
	}
	active, err := s.o.MetaSync.NewSyncer(t.Mirror.Name).CutoverBlockers(ctx, source.client, mirror.TopicNames(t.Topics))
	if err != nil {
		active = waitingNote(err.Error())
	}
	if err := sourcecluster.WithStableCoordinators(ctx, source.client, func() error { return nil }); err != nil {
		active = append(active, waitingNote(err.Error())...)
	}
	return append(active, readiness.Waiting...)
}

// cutoverPrecheck is what a cutover request has read from the source. It is empty if the source did
// not respond.
type cutoverPrecheck struct {
	starts map[mirror.TopicPartition]int64
	polled []metadata.MirrorTopic // the mirror's entries that the source's settings change
	notes  []kctlmsg.MirrorNote   // about the validation of the freeze
	lifted []string               // the stopped topics that are no longer frozen
}

// prepareCutover adds the source's newest topics to the mirror. It returns an error if a topic in a
// cutover of the whole mirror cannot be copied, if a topic whose mirroring has ended has late
// writes at the source, or if the source would reject the requested freeze.
func (s *Service) prepareCutover(ctx context.Context, q kctlmsg.ChangeMirrorRequest, m *metadata.Mirror,
) (seen cutoverPrecheck, err error) {
	source, found, err := s.describeSource(ctx, m, false)
	if err != nil && q.DryRun && q.Freeze && !m.State.MirroringEnded() {
		return seen, rejected("cannot test whether the source can be frozen: %v", err)
	} else if err != nil {
		return seen, nil // the cutover itself waits for the source, and reports that it is unreachable
	}
	defer source.client.Close()
	lifted := source.unfrozenTopics(ctx, m)
	seen.lifted = mirror.TopicNames(lifted)
	if !q.DryRun {
		s.recordUnfreeze(ctx, m.Name, lifted)
	}
	reading, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	seen.starts = source.offsets(reading, found.topics, earliest, readUncommitted)
	_ = source.loadTopicSettings(reading, found.topics) // unread topics use the last poll's settings
	v := s.o.Cluster.ControllerView()
	now, err := mirror.SelectTopics(v.Image, q.Name, nil) // a poll may have added a topic since m was read
	if err != nil {
		return seen, err
	}
	d := s.diffTopics(v, now.Mirror, found, false)
	seen.polled = d.Change.Put
	if !q.DryRun && !d.Change.IsEmpty() {
		if d, err = s.syncTopics(ctx, q.Name, found, false); err != nil {
			return seen, err
		}
	}
	if err := errorFromNotes(rejectionNotes(d.Rejected)); err != nil && len(q.Topics) == 0 {
		return seen, err
	}
	t, err := mirror.SelectTopics(s.o.Quorum.Image(), q.Name, q.Topics)
	if err != nil {
		return seen, err
	}
	reading, cancel = context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	outdated := t.OutdatedTopicNotes(found.topics, source.endOffsets(reading, found.sourcesOf(t.StoppedTopics())))
	if err := errorFromNotes(outdated); err != nil || !q.Freeze {
		return seen, err
	}
	seen.notes, err = source.checkFreeze(ctx, t.Mirror, q.Topics, found)
	return seen, err
}
