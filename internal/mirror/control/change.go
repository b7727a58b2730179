package control

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	defaultCutoverTimeout = 5 * time.Minute
	maxCutoverTimeout     = 30 * 24 * time.Hour
)

// decision determines how a request changes the topics that it specifies.
type decision func(mirror.TopicSelection) (mirror.Action, error)

// ChangeMirror serves a request that changes a mirror.
func (s *Service) ChangeMirror(ctx context.Context, q kctlmsg.ChangeMirrorRequest) (kctlmsg.ChangeMirrorResponse, error) {
	if q.Topics != nil && len(q.Topics) == 0 {
		return kctlmsg.ChangeMirrorResponse{}, badRequest("the list of topics is empty; omit it to select all topics")
	}
	var whole mirror.TopicSelection
	if err := s.proposeChange(ctx, q.Name, nil, func(_ controller.View, t mirror.TopicSelection) (metadata.AlterMirror, error) {
		whole = t
		return metadata.AlterMirror{}, nil
	}); err != nil {
		return kctlmsg.ChangeMirrorResponse{}, err
	}
	switch q.Action {
	case kctlmsg.MirrorActionAlter:
		return s.alter(ctx, q, whole.Mirror)
	case kctlmsg.MirrorActionPause:
		return s.decideAndPropose(ctx, q, mirror.TopicSelection.Pause)
	case kctlmsg.MirrorActionResume:
		return s.resume(ctx, q)
	case kctlmsg.MirrorActionCutover:
		return s.cutover(ctx, q, whole.Mirror)
	case kctlmsg.MirrorActionCancel:
		return s.decideAndPropose(ctx, q, func(t mirror.TopicSelection) (mirror.Action, error) { return t.CancelCutover(), nil })
	case kctlmsg.MirrorActionFailover:
		return s.failover(ctx, q, whole)
	case kctlmsg.MirrorActionRecover:
		return s.recoverFailed(ctx, q, whole)
	case kctlmsg.MirrorActionDelete:
		return s.delete(ctx, q, whole.Mirror)
	}
	return kctlmsg.ChangeMirrorResponse{}, badRequest("unknown mirror action %q", q.Action)
}

// decideAndPropose calls the function decide with the request's topics, and proposes the resulting
// change unless the request is a dry run.
func (s *Service) decideAndPropose(ctx context.Context, q kctlmsg.ChangeMirrorRequest, decide decision,
) (kctlmsg.ChangeMirrorResponse, error) {
	var a mirror.Action
	err := s.proposeChange(ctx, q.Name, q.Topics, func(_ controller.View, t mirror.TopicSelection,
	) (_ metadata.AlterMirror, err error) {
		if a, err = decide(t); err != nil || q.DryRun {
			return metadata.AlterMirror{}, err
		}
		return a.Change, nil
	})
	if err != nil {
		return kctlmsg.ChangeMirrorResponse{}, err
	}
	if !q.DryRun && !a.Change.IsEmpty() {
		s.o.Logger.Info("a mirror was changed", "mirror", q.Name, "action", q.Action, "topics", len(a.Response.Topics))
	}
	return a.Response, nil
}

// delete deletes a mirror. It queries the source only to avoid warning of a freeze that has already
// been lifted.
func (s *Service) delete(ctx context.Context, q kctlmsg.ChangeMirrorRequest, m *metadata.Mirror,
) (kctlmsg.ChangeMirrorResponse, error) {
	var lifted []string
	if source, err := s.connect(m.MirrorHeader); err == nil {
		lifted = mirror.TopicNames(source.unfrozenTopics(ctx, m))
		source.client.Close()
	}
	return s.decideAndPropose(ctx, q, func(t mirror.TopicSelection) (mirror.Action, error) { return t.Delete(lifted...) })
}

// alter changes a mirror's settings. It rejects new connection settings with which the source
// cannot be reached, or that lead to another cluster. Filters can be changed while the source is
// unreachable.
func (s *Service) alter(ctx context.Context, q kctlmsg.ChangeMirrorRequest, m *metadata.Mirror,
) (kctlmsg.ChangeMirrorResponse, error) {
	settings, err := s.mergeAndEncryptSettings(m.Settings, q.Settings)
	if err != nil {
		return kctlmsg.ChangeMirrorResponse{}, err
	}
	next := *m
	next.Settings, q.Topics = settings, nil
	var warnings []kctlmsg.MirrorNote
	source, found, err := s.describeSource(ctx, &next, false)
	if err == nil {
		warnings = append(warnings, s.filterWarnings(ctx, source, &next, found, q.Settings)...)
		source.client.Close()
	} else if slices.ContainsFunc(slices.Collect(maps.Keys(q.Settings)), clientauth.IsConnectionSetting) {
		return kctlmsg.ChangeMirrorResponse{}, err
	}
	resp, err := s.decideAndPropose(ctx, q, func(t mirror.TopicSelection) (mirror.Action, error) {
		if !maps.Equal(t.Mirror.Settings, m.Settings) && !maps.Equal(t.Mirror.Settings, settings) {
			return mirror.Action{}, rejected("the settings were changed by a concurrent request; try again")
		}
		return t.Alter(settings)
	})
	resp.Notes = append(resp.Notes, warnings...)
	if err != nil || q.DryRun {
		return resp, err
	}
	return s.addTopics(ctx, q.Name, found, resp)
}

// addTopics creates or adopts the source's topics that the mirror now selects, so that they exist
// when the user's request returns.
func (s *Service) addTopics(ctx context.Context, name string, found sourceListing, resp kctlmsg.ChangeMirrorResponse,
) (kctlmsg.ChangeMirrorResponse, error) {
	d, err := s.syncTopics(ctx, name, found, true)
	resp.Notes = append(resp.Notes, originsNotes(found)...)
	for _, t := range d.Change.Put {
		resp.Topics = append(resp.Topics, t.Name)
	}
	for _, name := range d.Adopted {
		text := "topic " + name + " already existed in this cluster, and is now a read-only mirror topic"
		resp.Notes = append(resp.Notes, kctlmsg.MirrorNote{Topic: name, Text: text})
	}
	resp.Notes = append(resp.Notes, kctlmsg.MirrorMetadata{Skipped: d.Skipped}.SkippedNotesOfKind(kctlmsg.MirrorNoteWarning)...)
	slices.Sort(resp.Topics)
	resp.Topics, resp.Notes = slices.Compact(resp.Topics), append(resp.Notes, rejectionNotes(d.Rejected)...)
	return resp, err
}

// resume resumes a mirror or some of its topics. It succeeds even if the source is unreachable; the
// poller then adds the missing topics once the source responds.
func (s *Service) resume(ctx context.Context, q kctlmsg.ChangeMirrorRequest) (kctlmsg.ChangeMirrorResponse, error) {
	resp, err := s.decideAndPropose(ctx, q, func(t mirror.TopicSelection) (mirror.Action, error) {
		a, err := t.Resume()
		if p, polls := s.pollerOf(q.Name); polls && !q.DryRun && !a.Change.IsEmpty() {
			p.makeOffsetsDue()
		}
		return a, err
	})
	m, exists := metadata.MirrorsOf(s.o.Quorum.Image()).Get(q.Name)
	if err != nil || q.DryRun || !exists || len(q.Topics) > 0 {
		return resp, err
	}
	source, found, err := s.describeSource(ctx, m, false)
	if err != nil {
		resp.Notes = append(resp.Notes, kctlmsg.MirrorNote{Text: err.Error()})
		return resp, nil
	}
	source.client.Close()
	return s.addTopics(ctx, q.Name, found, resp)
}

// failover ends mirroring immediately. It first asks the local leaders for the lag and the open
// transactions, because they discard what they know about the source when mirroring ends.
func (s *Service) failover(ctx context.Context, q kctlmsg.ChangeMirrorRequest, whole mirror.TopicSelection,
) (kctlmsg.ChangeMirrorResponse, error) {
	gathered, _ := s.gatherBrokerReports(ctx, whole.Image, whole.Mirror, true)
	return s.decideAndPropose(ctx, q, func(t mirror.TopicSelection) (mirror.Action, error) {
		a := t.Failover(s.o.Wall(), gathered.Progress)
		a.Response.Losses = t.FailoverLosses(gathered)
		if t.WholeMirror && gathered.PollerReport != nil {
			a.Response.Notes = append(a.Response.Notes, gathered.PollerReport.Extras.SkippedNotesOfKind(kctlmsg.MirrorNoteTopicNotMirrored)...)
		}
		if q.DryRun && gathered.PollerReport != nil { // afterwards the status has them
			extras := gathered.PollerReport.Extras
			for _, n := range append(extras.SkippedNotesOfKind(kctlmsg.MirrorNoteShareRedelivery), extras.MissingPermissions...) {
				if n.Topic == "" || slices.Contains(a.Response.Topics, n.Topic) {
					a.Response.Notes = append(a.Response.Notes, n)
				}
			}
		}
		return a, nil
	})
}

func (s *Service) recoverFailed(ctx context.Context, q kctlmsg.ChangeMirrorRequest, whole mirror.TopicSelection,
) (kctlmsg.ChangeMirrorResponse, error) {
	source, found, err := s.describeSource(ctx, whole.Mirror, false)
	if err != nil { // recovery deletes records, which is pointless if nothing can be copied
		return kctlmsg.ChangeMirrorResponse{}, err
	}
	defer source.client.Close()
	progress, unverified := s.verifiedProgress(ctx, q, nil)
	source.loadStarts(ctx, whole.Image, found.topics)
	r := mirror.RecoveryInput{
		Source: found.topics, Progress: progress, DiscardOlder: q.Deletions == kctlmsg.PendingDeletionApply,
		Truncated: map[mirror.ArchiveTruncation]mirror.ArchiveTruncationResult{},
	}
	var target mirror.TopicSelection
	var action mirror.Action
	decide := func(t mirror.TopicSelection) (_ mirror.Action, err error) {
		target = t
		action, err = t.Recover(r)
		return action, err
	}
	resp, err := s.decideAndPropose(ctx, q, decide)
	for err == nil && !q.DryRun && len(action.Truncations) > 0 { // an upload can make another round necessary
		if err := s.truncations.await(ctx, target.Image, action.Truncations, r.Truncated); err != nil {
			return kctlmsg.ChangeMirrorResponse{}, err
		}
		resp, err = s.decideAndPropose(ctx, q, decide)
	}
	resp.Notes = append(resp.Notes, unverified...)
	if err != nil || q.DryRun || len(resp.Losses) == 0 {
		return resp, err
	}
	if len(action.ToReplace) > 0 {
		if err := s.replaceTopics(ctx, target, action.ToReplace); err != nil {
			return resp, err
		}
	}
	isPaused := func(l kctlmsg.MirrorLoss) bool {
		mt, ok := target.Mirror.Topic(l.Topic)
		return ok && !mt.State.IsFetching()
	}
	if !s.syncOffsetsNow(ctx, q.Name, source) || slices.ContainsFunc(resp.Losses, isPaused) {
		resp.Notes = append(resp.Notes, kctlmsg.MirrorNote{Text: "group offsets may still point past the removed " +
			"records; wait until the mirror has caught up before you fail over"})
	}
	return resp, nil
}

// offsetSyncTimeout bounds how long a recovery waits for the group offsets to be copied.
const offsetSyncTimeout = 5 * time.Second

// syncOffsetsNow copies the group offsets immediately, and reports whether that has succeeded.
// After a recovery they may point past the end of the log, and a failover before the poller's next
// round would make those groups skip records.
func (s *Service) syncOffsetsNow(ctx context.Context, name string, source *source) bool {
	ctx, cancel := context.WithTimeout(ctx, offsetSyncTimeout)
	defer cancel()
	p, polls := s.pollerOf(name)
	return polls && p.syncer.SyncGroups(ctx, source.client) == nil && !p.syncer.NeedsRetry()
}

// verifyTimeout bounds the wait of a request for leaders that are still checking their partitions.
const verifyTimeout = 3 * time.Second

// verifiedProgress returns the leaders' progress once they have compared the request's partitions
// with the source, and have seen the given log start offsets of the source. Without this wait, a
// command that immediately follows `kctl mirror create` or a trim would have no information to
// decide on. If the wait times out, a note identifies a partition that is still unverified.
func (s *Service) verifiedProgress(ctx context.Context, q kctlmsg.ChangeMirrorRequest,
	starts map[mirror.TopicPartition]int64,
) (mirror.ProgressMap, []kctlmsg.MirrorNote) {
	for waitUntil := time.Now().Add(verifyTimeout); ; {
		t, err := mirror.SelectTopics(s.o.Quorum.Image(), q.Name, q.Topics)
		if err != nil {
			return nil, nil // deciding the request reports this error
		}
		gathered, _ := s.gatherBrokerReports(ctx, t.Image, t.Mirror, false)
		unverified := t.UnverifiedPartitionNotes(gathered.Progress, starts)
		if unverified == nil || time.Now().After(waitUntil) || !timeutil.Sleep(ctx.Done(), cutoverInterval) {
			return gathered.Progress, unverified
		}
	}
}
