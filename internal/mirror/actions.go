package mirror

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// This file decides the requests that change a mirror: pause, resume, alter, cutover, cancel,
// failover, recover and delete. Each request is decided against one metadata image and yields one
// command, which changes the mirror and its partitions atomically. The command applies only if the
// mirror has not changed since that image, so any broker can serve a request. A dry run makes the
// same decision without proposing the command. Requests are idempotent, so a client can retry after
// a lost response: a topic that is already in the requested state is not changed.

// TopicSelection is the subject of a request: a mirror, and those of its topics to which the
// request applies.
type TopicSelection struct {
	Image       *metadata.Image
	Mirror      *metadata.Mirror
	Topics      []*metadata.MirrorTopic
	WholeMirror bool // the request specified no topics
	// Defaults are the settings of this cluster's brokers. If Defaults is nil, a topic keeps all
	// inherited values when its mirroring ends.
	Defaults *config.Layers

	settings Settings // the mirror's filters; only SelectTopics sets them
}

// Action is the result of deciding a request: the change to propose, and the response for the user.
type Action struct {
	Change   metadata.AlterMirror
	Response kctlmsg.ChangeMirrorResponse
	// ToReplace lists the local topics that a recovery must delete, because the source now has a
	// different topic with the same name. Deleting a topic cannot be part of Change.
	ToReplace []*metadata.Topic
	// Truncations are the archive truncations that must complete before a recovery can make its
	// change.
	Truncations []ArchiveTruncation
}

// SelectTopics finds a mirror and those of its topics that the patterns match. A pattern that
// matches nothing is an error, because a topic with a misspelt name would otherwise be left out
// unnoticed.
func SelectTopics(im *metadata.Image, name string, patterns []string) (TopicSelection, error) {
	m, ok := metadata.MirrorsOf(im).Get(name)
	if !ok {
		return TopicSelection{}, &NotFoundError{Name: name}
	}
	all := slices.Collect(m.Topics())
	t := TopicSelection{Image: im, Mirror: m, Topics: all, WholeMirror: len(patterns) == 0}
	t.settings, _ = ParseSettings(m.Settings) // the settings were validated before they were stored
	for _, list := range patterns {
		if len(SplitPatterns(list)) == 0 {
			return TopicSelection{}, badRequest("the list of topics is empty")
		}
		for _, p := range SplitPatterns(list) {
			one, err := NewFilter(p)
			if err != nil {
				return TopicSelection{}, badRequest("%v", err)
			}
			if !slices.ContainsFunc(all, func(mt *metadata.MirrorTopic) bool { return one.Match(mt.Name) }) {
				return TopicSelection{}, badRequest("mirror %s has no topic that matches %q", name, p)
			}
		}
	}
	named, err := NewFilter(patterns...)
	if err != nil {
		return TopicSelection{}, badRequest("%v", err)
	}
	t.Topics = t.topicsWhere(func(mt *metadata.MirrorTopic) bool { return named.Match(mt.Name) })
	return t, nil
}

func (t TopicSelection) topicsWhere(keep func(*metadata.MirrorTopic) bool) []*metadata.MirrorTopic {
	return slices.DeleteFunc(slices.Clone(t.Topics), func(mt *metadata.MirrorTopic) bool { return !keep(mt) })
}

func (t TopicSelection) topicsInState(states ...metadata.MirrorState) []*metadata.MirrorTopic {
	return t.topicsWhere(func(mt *metadata.MirrorTopic) bool { return slices.Contains(states, mt.State) })
}

func (t TopicSelection) topicsNotEnded() []*metadata.MirrorTopic {
	return t.topicsWhere(func(mt *metadata.MirrorTopic) bool { return !mt.State.MirroringEnded() })
}

func (t TopicSelection) isDeletedLocally(mt *metadata.MirrorTopic) bool {
	_, exists := t.Image.TopicByID(mt.ID)
	return !exists
}

// TopicNames lists the names of topics.
func TopicNames(topics []*metadata.MirrorTopic) []string {
	names := make([]string, len(topics))
	for i, t := range topics {
		names[i] = t.Name
	}
	return names
}

// setState puts topics into a state, and clears what an earlier cutover or failover has stored
// about them. Only the Frozen flag remains, until the controller has unfrozen the topic.
func (t TopicSelection) setState(topics []*metadata.MirrorTopic, state metadata.MirrorState) Action {
	c := EditTopics(t.Image, t.Mirror, topics, func(mt *metadata.MirrorTopic) { resetTopicState(mt, state) })
	return Action{Change: c, Response: kctlmsg.ChangeMirrorResponse{Topics: TopicNames(topics)}}
}

func resetTopicState(mt *metadata.MirrorTopic, state metadata.MirrorState) {
	mt.State, mt.DeadlineMillis, mt.Freeze, mt.ApplyDeletions = state, 0, false, false
	mt.EndedMillis, mt.Ends, mt.FailbackMarks, mt.Deletions = 0, nil, nil, metadata.CutoverDeleteAll
}

func (a *Action) note(topic, format string, args ...any) {
	a.Response.Notes = append(a.Response.Notes, kctlmsg.MirrorNote{Topic: topic, Text: fmt.Sprintf(format, args...)})
}

func (t TopicSelection) rejectDuringCutover() error {
	if stopping := t.topicsInState(metadata.MirrorStateStopping); len(stopping) > 0 {
		return rejected("a cutover of topic %s is in progress; wait for it to finish, or cancel it", stopping[0].Name)
	}
	return nil
}

// Pause suspends mirroring. The topics remain read-only.
func (t TopicSelection) Pause() (Action, error) {
	if err := t.rejectDuringCutover(); err != nil {
		return Action{}, err
	}
	if len(t.topicsNotEnded()) == 0 && (!t.WholeMirror || t.Mirror.State.MirroringEnded()) {
		return Action{}, rejected("mirroring has ended, so there is nothing to pause")
	}
	a := t.setState(t.topicsInState(metadata.MirrorStateMirroring), metadata.MirrorStatePaused)
	if t.WholeMirror {
		a.Change = withState(a.Change, t.Mirror, metadata.MirrorStatePaused)
	}
	return a, nil
}

// Resume continues mirroring after Pause. If a topic's mirroring has ended and the topic was then
// deleted locally, as after a failover drill, Resume mirrors it again. A topic whose mirroring has
// ended and that still exists is not changed, because clients may be using it.
func (t TopicSelection) Resume() (Action, error) {
	a := t.setState(t.topicsWhere(func(mt *metadata.MirrorTopic) bool {
		return (mt.State == metadata.MirrorStatePaused || mt.State.MirroringEnded() && t.isDeletedLocally(mt)) &&
			t.settings.SelectsTopic(mt.Name)
	}), metadata.MirrorStateMirroring)
	open := t.topicsWhere(func(mt *metadata.MirrorTopic) bool { return mt.State.MirroringEnded() && !t.isDeletedLocally(mt) })
	if len(open) == len(t.Topics) && (!t.WholeMirror || t.Mirror.State.MirroringEnded()) {
		return Action{}, rejected("mirroring has ended; to mirror a topic again, delete it from this cluster and " +
			"resume the mirror")
	}
	for _, mt := range open {
		a.note(mt.Name, "topic %s remains stopped; to mirror it again, first delete it from this cluster", mt.Name)
	}
	if t.Mirror.State != metadata.MirrorStateStopping {
		a.Change = withState(a.Change, t.Mirror, metadata.MirrorStateMirroring)
	}
	return a, nil
}

// Alter stores the mirror's new settings, in which the caller has already encrypted the secrets. A
// topic that the new filters no longer select is paused, and one that they select again is resumed.
func (t TopicSelection) Alter(values map[string]string) (Action, error) {
	after, err := ParseSettings(values)
	if err != nil {
		return Action{}, badRequest("%v", err)
	}
	if err := t.rejectDuringCutover(); err != nil {
		return Action{}, err
	}
	changed := t.topicsWhere(func(mt *metadata.MirrorTopic) bool {
		return !mt.State.MirroringEnded() && t.settings.SelectsTopic(mt.Name) != after.SelectsTopic(mt.Name)
	})
	a := Action{Response: kctlmsg.ChangeMirrorResponse{Topics: TopicNames(changed)}}
	a.Change = EditTopics(t.Image, t.Mirror, changed, func(mt *metadata.MirrorTopic) {
		mt.State = t.Mirror.State
		if !after.SelectsTopic(mt.Name) {
			mt.State = metadata.MirrorStatePaused
			a.note(mt.Name, "topic %s no longer matches the mirror's filters, so it is paused; delete it or fail it over",
				mt.Name)
		}
	})
	t.noteIneffectiveFilters(&a, values)
	head := t.Mirror.MirrorHeader
	head.Settings, a.Change.Header = values, &head
	return a, nil
}

// noteIneffectiveFilters adds a note if new filters have no effect because mirroring has ended.
func (t TopicSelection) noteIneffectiveFilters(a *Action, values map[string]string) {
	changes := func(name string) bool { return values[name] != t.Mirror.Settings[name] }
	switch ended := len(t.Topics) - len(t.topicsNotEnded()); {
	case t.Mirror.State.MirroringEnded() && slices.ContainsFunc(slices.Collect(maps.Keys(filterDefaults)), changes):
		a.note("", "mirroring has ended, so the new filters have no effect")
	case ended > 0 && (changes(GroupsInclude) || changes(GroupsExclude)):
		a.note("", "the new group filters have no effect on %s whose mirroring has ended",
			humanize.Count(ended, "topic"))
	}
}

// StartCutover stores the deadline of a cutover, whether to freeze the source, and which deletions
// to apply. The controller then waits for the source to stop growing, and ends mirroring.
func (t TopicSelection) StartCutover(deadline time.Time, freeze bool, deletions metadata.CutoverDeletions) (Action, error) {
	topics := t.topicsWhere(func(mt *metadata.MirrorTopic) bool {
		return mt.State.IsFetching() || mt.State == metadata.MirrorStatePaused && !t.isDeletedLocally(mt)
	})
	for _, mt := range topics {
		if mt.State == metadata.MirrorStatePaused && !t.settings.SelectsTopic(mt.Name) {
			return Action{}, rejected("topic %s no longer matches the mirror's filters; delete it from this cluster, "+
				"or fail it over", mt.Name)
		} else if mt.State == metadata.MirrorStatePaused {
			return Action{}, rejected("topic %s is paused; run `kctl mirror resume %s` first",
				mt.Name, humanize.ShellQuote(t.Mirror.Name))
		}
		for _, p := range mt.Partitions {
			if p.Cause != 0 && !t.isDeletedLocally(mt) {
				return Action{}, rejected("partition %s-%d has failed: %s; see `kctl mirror recover %s`",
					mt.Name, p.Partition, p.Reason, humanize.ShellQuote(t.Mirror.Name))
			}
		}
	}
	if len(t.Topics) == 0 {
		return Action{}, rejected("mirror %s has no topics", t.Mirror.Name)
	}
	a := Action{Response: kctlmsg.ChangeMirrorResponse{
		Topics: TopicNames(slices.Concat(topics, t.topicsInState(metadata.MirrorStateStopped))),
	}}
	slices.Sort(a.Response.Topics)
	for _, mt := range t.topicsInState(metadata.MirrorStateStopped) {
		if mt.Ends == nil && !t.isDeletedLocally(mt) {
			a.note(mt.Name, "topic %s was already failed over, so the cutover does not copy its records or group offsets",
				mt.Name)
		}
	}
	a.Change = EditTopics(t.Image, t.Mirror, topics, func(mt *metadata.MirrorTopic) {
		mt.State, mt.DeadlineMillis = metadata.MirrorStateStopping, deadline.UnixMilli()
		mt.Freeze, mt.Deletions, mt.ApplyDeletions = mt.Freeze || freeze, deletions, false
	})
	t.noteGuards(&a, topics)
	if deletions == metadata.CutoverDeleteNothing {
		t.noteKeptSettings(&a, topics)
	}
	if t.WholeMirror && len(topics) > 0 {
		a.Change = withState(a.Change, t.Mirror, metadata.MirrorStateStopping)
	} else if t.WholeMirror {
		a.Change = withState(a.Change, t.Mirror, metadata.MirrorStateStopped)
	}
	return a, nil
}

// CancelCutover abandons a cutover that is still waiting. Its topics are mirrored as before.
func (t TopicSelection) CancelCutover() Action {
	a := t.setState(t.topicsInState(metadata.MirrorStateStopping), metadata.MirrorStateMirroring)
	if t.Mirror.State == metadata.MirrorStateStopping && len(a.Response.Topics) > 0 {
		a.Change = withState(a.Change, t.Mirror, metadata.MirrorStateMirroring)
	}
	return a
}

// Failover ends mirroring immediately, without contacting the source. Deletions that are waiting
// for the delete delay are cancelled, because an accidental deletion may be the reason for the
// failover.
func (t TopicSelection) Failover(now time.Time, progress ProgressMap) Action {
	a := Action{Change: t.endMirroring(t.topicsNotEnded(), now, nil)}
	for i, mt := range a.Change.Put {
		a.Change.Put[i].Partitions = t.failoverEnds(mt.Name, progress)
	}
	a.Change = t.withEndOfSettings(a.Change, false)
	t.noteKeptSettings(&a, t.topicsNotEnded())
	a.Response.Topics = TopicNames(t.topicsWhere(func(mt *metadata.MirrorTopic) bool {
		return mt.State <= metadata.MirrorStateStopped
	}))
	if t.WholeMirror || t.Mirror.State == metadata.MirrorStateStopping && !t.hasOtherCutover() {
		a.Change = withState(a.Change, t.Mirror, metadata.MirrorStateStopped)
	}
	return a
}

// hasOtherCutover reports whether a cutover is in progress for topics outside the target.
func (t TopicSelection) hasOtherCutover() bool {
	all := TopicSelection{Topics: slices.Collect(t.Mirror.Topics())}
	return len(all.topicsInState(metadata.MirrorStateStopping)) > len(t.topicsInState(metadata.MirrorStateStopping))
}

// endMirroring returns the change that ends the mirroring of topics. ends has the source's end
// offsets for a cutover, and is nil for a failover.
func (t TopicSelection) endMirroring(topics []*metadata.MirrorTopic, now time.Time, ends map[string][]SourcePartitionOffsets,
) metadata.AlterMirror {
	var steps []metadata.IngestChange
	c := EditTopics(t.Image, t.Mirror, topics, func(mt *metadata.MirrorTopic) {
		resetTopicState(mt, metadata.MirrorStateStopped)
		mt.EndedMillis, mt.Partitions, mt.Pending = now.UnixMilli(), nil, nil
		step := metadata.IngestChange{TopicID: mt.ID, Partition: metadata.AllPartitions, Step: metadata.IngestStepEnd}
		for _, end := range ends[mt.Name] {
			mt.Ends = append(mt.Ends, end.HighWatermark)
			step.SourceEpoch = max(step.SourceEpoch, metadata.LeaderEpoch(end.Epoch))
		}
		if t.ownsLocalTopic(mt) {
			steps = append(steps, step)
		}
	})
	return withIngestChanges(c, steps)
}

func (t TopicSelection) ownsLocalTopic(mt *metadata.MirrorTopic) bool {
	topic, exists := t.Image.TopicByID(mt.ID)
	return exists && ownedBy(topic, t.Mirror.Name)
}

// Delete removes a mirror after mirroring has ended for all its topics. The topics, ACLs and quotas
// that it has created remain. lifted lists the topics that the source reports as no longer frozen.
func (t TopicSelection) Delete(lifted ...string) (Action, error) {
	if !t.WholeMirror {
		return Action{}, badRequest("a mirror can only be deleted as a whole, not per topic")
	}
	kept := t.topicsWhere(func(mt *metadata.MirrorTopic) bool { return !t.isDeletedLocally(mt) })
	a := Action{Change: t.Mirror.NewAlterCommand(), Response: kctlmsg.ChangeMirrorResponse{Topics: TopicNames(kept)}}
	var reopen []metadata.IngestChange
	for _, mt := range t.Topics {
		switch {
		case !mt.State.MirroringEnded() && t.ownsLocalTopic(mt):
			return Action{}, rejected("topic %s is still being mirrored; first end mirroring with `kctl mirror "+
				"cutover %s` or `kctl mirror failover %[2]s`", mt.Name, humanize.ShellQuote(t.Mirror.Name))
		case mt.State > metadata.MirrorStateStopped && t.ownsLocalTopic(mt):
			reopen = append(reopen,
				metadata.IngestChange{TopicID: mt.ID, Partition: metadata.AllPartitions, Step: metadata.IngestStepEnd})
			a.note(mt.Name, "topic %s accepts writes again", mt.Name)
		}
		if frozen := mt.Frozen && !slices.Contains(lifted, mt.Name); frozen && mt.UnfreezeTo == "" {
			a.note(mt.Name, "topic %s remains frozen on the source until you delete its %s setting", mt.Name, MaxMessageBytes)
		} else if frozen {
			a.note(mt.Name, "topic %s remains frozen on the source until you set %s=%s", mt.Name, MaxMessageBytes, mt.UnfreezeTo)
		}
	}
	a.Response.Notes = append(a.Response.Notes, t.remainingAccess()...)
	a.Change.Delete, a.Change.History = true, t.pastAfterDeletion()
	a.Change = withIngestChanges(a.Change, reopen)
	return a, nil
}
