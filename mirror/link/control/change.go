package control

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/dial"
)

const (
	defaultCutoverTimeout = 5 * time.Minute
	maxCutoverTimeout     = 30 * 24 * time.Hour
)

// decision works out how a request changes the topics that it names.
type decision func(mirror.Target) (mirror.Action, error)

// Change serves a request that changes a mirror.
func (s *Service) Change(ctx context.Context, q private.ChangeMirrorRequest) (private.MirrorChanged, error) {
	var whole mirror.Target
	if err := s.proposeChange(ctx, q.Name, nil, func(_ controller.View, t mirror.Target) (metadata.AlterMirror, error) {
		whole = t
		return metadata.AlterMirror{}, nil
	}); err != nil {
		return private.MirrorChanged{}, err
	}
	switch q.Action {
	case private.MirrorAlter:
		return s.alter(ctx, q, whole.Mirror)
	case private.MirrorPause:
		return s.decideAndPropose(ctx, q, mirror.Target.Pause)
	case private.MirrorResume:
		return s.resume(ctx, q)
	case private.MirrorCutover:
		return s.cutover(ctx, q, whole.Mirror)
	case private.MirrorCancel:
		return s.decideAndPropose(ctx, q, func(t mirror.Target) (mirror.Action, error) { return t.Cancel(), nil })
	case private.MirrorFailover:
		return s.failover(ctx, q, whole)
	case private.MirrorRecover:
		return s.recoverFailed(ctx, q, whole)
	case private.MirrorDelete:
		return s.decideAndPropose(ctx, q, mirror.Target.Delete)
	}
	return private.MirrorChanged{}, badRequest("a mirror has no action %q", q.Action)
}

// decideAndPropose calls the function decide with the request's topics, and proposes the resulting
// change unless the request is a dry run.
func (s *Service) decideAndPropose(ctx context.Context, q private.ChangeMirrorRequest, decide decision,
) (private.MirrorChanged, error) {
	var a mirror.Action
	err := s.proposeChange(ctx, q.Name, q.Topics, func(_ controller.View, t mirror.Target,
	) (_ metadata.AlterMirror, err error) {
		if a, err = decide(t); err != nil || q.DryRun {
			return metadata.AlterMirror{}, err
		}
		return a.Change, nil
	})
	if err != nil {
		return private.MirrorChanged{}, err
	}
	if !q.DryRun && !a.Change.IsEmpty() {
		s.o.Logger.Info("a mirror was changed", "mirror", q.Name, "action", q.Action, "topics", len(a.Answer.Topics))
	}
	return a.Answer, nil
}

// alter changes a mirror's settings. It refuses new connection settings with which the source
// cannot be reached, or that lead to another cluster. Filters can be changed without the source.
func (s *Service) alter(ctx context.Context, q private.ChangeMirrorRequest, m *metadata.Mirror,
) (private.MirrorChanged, error) {
	settings, err := s.mergeAndEncryptSettings(m.Settings, q.Settings)
	if err != nil {
		return private.MirrorChanged{}, err
	}
	next := *m
	next.Settings, q.Topics = settings, nil
	source, found, err := s.describeSource(ctx, &next, false)
	if err == nil {
		source.client.Close()
	} else if slices.ContainsFunc(slices.Collect(maps.Keys(q.Settings)), dial.IsSetting) {
		return private.MirrorChanged{}, err
	}
	answer, err := s.decideAndPropose(ctx, q, func(t mirror.Target) (mirror.Action, error) {
		if !maps.Equal(t.Mirror.Settings, m.Settings) && !maps.Equal(t.Mirror.Settings, settings) {
			return mirror.Action{}, refused("another request has changed the settings; try again")
		}
		return t.Alter(settings)
	})
	if err != nil || q.DryRun {
		return answer, err
	}
	return s.addTopics(ctx, q.Name, found, answer)
}

// addTopics creates or adopts the source's topics that the mirror now selects, so that they exist
// when the user's request returns.
func (s *Service) addTopics(ctx context.Context, name string, found sourceListing, answer private.MirrorChanged,
) (private.MirrorChanged, error) {
	d, err := s.syncTopics(ctx, name, found.topics, true)
	for _, t := range d.Change.Put {
		answer.Topics = append(answer.Topics, t.Name)
	}
	for _, name := range d.Adopted {
		text := "topic " + name + " exists here with the same id, and is now a read-only copy"
		answer.Notes = append(answer.Notes, private.MirrorNote{Topic: name, Text: text})
	}
	slices.Sort(answer.Topics)
	answer.Topics, answer.Notes = slices.Compact(answer.Topics), append(answer.Notes, refusalNotes(d.Refused)...)
	return answer, err
}

// resume resumes a mirror or some of its topics. It succeeds even if the source is unreachable; the
// poller then adds the missing topics once the source answers.
func (s *Service) resume(ctx context.Context, q private.ChangeMirrorRequest) (private.MirrorChanged, error) {
	answer, err := s.decideAndPropose(ctx, q, mirror.Target.Resume)
	m, exists := metadata.MirrorsOf(s.o.Quorum.Image()).Get(q.Name)
	if err != nil || q.DryRun || !exists || len(q.Topics) > 0 {
		return answer, err
	}
	source, found, err := s.describeSource(ctx, m, false)
	if err != nil {
		answer.Notes = append(answer.Notes, private.MirrorNote{Text: err.Error()})
		return answer, nil
	}
	source.client.Close()
	return s.addTopics(ctx, q.Name, found, answer)
}

// cutover starts a cut-over, or refuses it at once if waiting could not help. It reads the source's
// topics first, so that the cut-over includes topics that were created there a moment ago.
func (s *Service) cutover(ctx context.Context, q private.ChangeMirrorRequest, m *metadata.Mirror,
) (private.MirrorChanged, error) {
	if q.TimeoutMs < 0 || q.TimeoutMs > maxCutoverTimeout.Milliseconds() {
		return private.MirrorChanged{}, badRequest("the timeout of a cut-over must be between 0 and 30 days")
	}
	if m.State == metadata.MirrorMirroring {
		if err := s.prepareCutover(ctx, q, m); err != nil {
			return private.MirrorChanged{}, err
		}
	}
	deadline := time.Now().Add(cmp.Or(time.Duration(q.TimeoutMs)*time.Millisecond, defaultCutoverTimeout))
	var target mirror.Target
	answer, err := s.decideAndPropose(ctx, q, func(t mirror.Target) (mirror.Action, error) {
		target = t
		return t.Cutover(deadline, q.Freeze)
	})
	if err == nil && q.DryRun {
		answer.Notes = s.cutoverBlockers(ctx, target)
	}
	return answer, err
}

// cutoverBlockers returns what a cut-over would have to wait for now, for a dry run. It observes
// the source twice, a little more than mirror.StillFor apart, to see whether the source still
// grows.
func (s *Service) cutoverBlockers(ctx context.Context, t mirror.Target) []private.MirrorNote {
	t.Topics = slices.DeleteFunc(t.Topics, func(mt *metadata.MirrorTopic) bool { return !mt.State.Fetches() })
	source, err := connect(s.o.Config.Key, t.Mirror.MirrorHead)
	if err != nil {
		return waitingNote(err.Error())
	}
	defer source.client.Close()
	var stillness mirror.Stillness
	var verdict mirror.Verdict
	for _, pause := range []time.Duration{0, mirror.StillFor + cutoverPause} {
		tick.Sleep(ctx.Done(), pause)
		observed, _, err := s.observeBothClusters(ctx, source, t)
		if err != nil {
			return waitingNote(err.Error())
		}
		verdict = stillness.Judge(t, observed)
	}
	active, err := s.o.Extras.Copier(t.Mirror.Name).Active(ctx, source.client, mirror.Names(t.Topics))
	if err != nil {
		active = waitingNote(err.Error())
	}
	return append(active, verdict.Waiting...)
}

// prepareCutover adds the source's newest topics to the mirror. It returns an error if a topic of a
// whole-mirror cut-over cannot be copied, or if the source would refuse the requested freeze.
func (s *Service) prepareCutover(ctx context.Context, q private.ChangeMirrorRequest, m *metadata.Mirror) error {
	source, found, err := s.describeSource(ctx, m, false)
	if err != nil {
		return nil // the cut-over itself waits for the source, and reports that it is unreachable
	}
	defer source.client.Close()
	d := s.differences(s.o.Cluster.View(), m, found.topics, false)
	if !q.DryRun && !d.Change.IsEmpty() {
		if d, err = s.syncTopics(ctx, q.Name, found.topics, false); err != nil {
			return err
		}
	}
	if err := errorFromNotes(refusalNotes(d.Refused)); err != nil && len(q.Topics) == 0 {
		return err
	}
	t, err := mirror.TargetOf(s.o.Quorum.Image(), q.Name, q.Topics)
	if err != nil || !q.Freeze {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	copying := slices.DeleteFunc(t.Topics, func(mt *metadata.MirrorTopic) bool { return mt.State.Ended() })
	err = source.setMaxMessageBytes(ctx, freezeLimits(found.sourcesOf(copying)), true)
	if errors.As(err, new(*alterDeniedError)) {
		return refused("%v; grant it, or cut over without a freeze", err)
	}
	return nil
}

// failover ends the copy at once. It first asks the local leaders for the lag and the open
// transactions, because they forget what they know of the source when the copy ends.
func (s *Service) failover(ctx context.Context, q private.ChangeMirrorRequest, whole mirror.Target,
) (private.MirrorChanged, error) {
	gathered, _ := s.gatherBrokerReports(ctx, whole.Image, whole.Mirror, true)
	return s.decideAndPropose(ctx, q, func(t mirror.Target) (mirror.Action, error) {
		a := t.Failover(s.o.Wall())
		a.Answer.Losses = t.FailoverLosses(gathered)
		return a, nil
	})
}

func (s *Service) recoverFailed(ctx context.Context, q private.ChangeMirrorRequest, whole mirror.Target,
) (private.MirrorChanged, error) {
	source, found, err := s.describeSource(ctx, whole.Mirror, false)
	if err != nil { // recovery deletes records, which is pointless if nothing can be copied
		return private.MirrorChanged{}, err
	}
	source.client.Close()
	gathered, _ := s.gatherBrokerReports(ctx, whole.Image, whole.Mirror, false)
	return s.decideAndPropose(ctx, q, func(t mirror.Target) (mirror.Action, error) {
		return t.Recover(found.topics, gathered.Progress)
	})
}
