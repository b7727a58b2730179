package control

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// This file gathers the input of mirror.FindMissingResources. A broker does that for
// `kctl mirror verify` too, because what is missing depends on the permissions of the mirror's
// user, not on those of kctl's user.

// SchemaUses returns the schemas that some consecutive records of a topic refer to.
type SchemaUses func(topic string, records []batch.Record) []mirror.SchemaUse

// FindMissingResources lists the resources that the clients of a mirror's topics will be missing in
// this cluster. patterns select the topics, and an empty list selects all. It serves one call at a
// time, so that an unresponsive source ties up only one worker.
func (s *Service) FindMissingResources(ctx context.Context, name string, patterns []string) ([]kctlmsg.UnmirroredItem, error) {
	t, err := mirror.SelectTopics(s.o.Quorum.Image(), name, patterns)
	if err != nil {
		return nil, err
	}
	if !s.observing.TryLock() {
		return nil, kctlmsg.ErrBusy
	}
	defer s.observing.Unlock()
	return mirror.FindMissingResources(s.observeMirror(ctx, t.Mirror, patterns)), nil
}

func (s *Service) observeMirror(ctx context.Context, m *metadata.Mirror, patterns []string) mirror.ObservedResources {
	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	source, found, err := s.describeSource(ctx, m, false)
	if err != nil {
		return mirror.ObservedResources{Err: err}
	}
	defer source.client.Close()
	return s.observe(ctx, source, m, found, patterns)
}

func (s *Service) observe(ctx context.Context, source *source, m *metadata.Mirror, found sourceListing,
	patterns []string,
) mirror.ObservedResources {
	named, _ := mirror.NewFilter(patterns...) // an invalid pattern fails the request elsewhere
	topics := slices.DeleteFunc(slices.Clone(found.topics), func(t mirror.SourceTopic) bool {
		return !named.Match(t.Name)
	})
	o := mirror.ObservedResources{
		View: s.o.Cluster.ControllerView(), Mirror: m, Topics: topicNames(topics), WholeMirror: len(patterns) == 0, Others: found.others,
	}
	var sampling sync.WaitGroup
	var frozen map[string]bool
	sampling.Go(func() { frozen = source.frozenTopics(ctx, topicNames(topics)) })
	if s.o.Schemas != nil && !mirror.MirrorsSchemas(o.View, found.topics) {
		sampling.Go(func() { o.Schemas, o.SchemasErr = s.sampleSchemas(ctx, source, topics) })
	}
	s.o.MetaSync.ObserveGroupsAndAccess(ctx, source.client, found.broker, &o)
	if o.WholeMirror && !m.State.MirroringEnded() {
		o.Hidden, o.HiddenErr = source.hiddenTopics(ctx, m, found)
		if errors.Is(o.HiddenErr, errACLsDenied) { // unread ACLs have their own entry
			o.HiddenErr = nil
		}
	}
	sampling.Wait()
	o.Frozen = frozen
	return o
}

// sampleSchemas reads the newest and the oldest records of each topic's longest partition. The
// error explains why a topic is not in the result.
func (s *Service) sampleSchemas(ctx context.Context, source *source, topics []mirror.SourceTopic,
) (map[string][]mirror.SchemaUse, error) {
	usesOf, err := s.o.Schemas(ctx)
	if err != nil {
		return nil, err
	}
	starts := source.offsets(ctx, topics, earliest, readUncommitted)
	ends := source.offsets(ctx, topics, latest, readUncommitted)
	uses := map[string][]mirror.SchemaUse{}
	newest, oldest := map[mirror.TopicPartition]int64{}, map[mirror.TopicPartition]int64{}
	for _, t := range topics {
		longest := mirror.TopicPartition{Topic: t.Name}
		length := func(at mirror.TopicPartition) int64 { return ends[at] - starts[at] }
		for at := longest; int(at.Partition) < len(t.Epochs); at.Partition++ {
			if length(at) > length(longest) {
				longest = at
			}
		}
		switch _, known := sumOverPartitions(ends, t); {
		case length(longest) > sourcecluster.MaxSampleRecords:
			newest[longest], oldest[longest] = ends[longest]-sourcecluster.MaxSampleRecords, starts[longest]
		case length(longest) > 0:
			newest[longest] = starts[longest]
		case known:
			uses[t.Name] = nil
		}
	}
	add := func(topic string, records []batch.Record) {
		uses[topic] = append(uses[topic], usesOf(topic, records)...)
	}
	err = cmp.Or(sourcecluster.ReadRecordSamples(ctx, source.client, newest, add),
		sourcecluster.ReadRecordSamples(ctx, source.client, oldest, add))
	if len(uses) == len(topics) {
		return uses, nil
	}
	return uses, cmp.Or(err, errors.New("the source returned no records"))
}

// checkRedeliveries prevents a cutover from redelivering already processed records to a share group
// without the user's confirmation. The group's consumers may still be running, so only the
// controller's final check counts. The controller waits for such records if the deletion mode is
// metadata.CutoverDeleteUnlessEmpty, which is how a missing confirmation is stored. If
// metadata.CutoverDeleteNothing must be stored instead, any such records that are seen now fail the
// request.
func (s *Service) checkRedeliveries(q kctlmsg.ChangeMirrorRequest, o mirror.ObservedResources, stored metadata.CutoverDeletions,
) (metadata.CutoverDeletions, error) {
	switch {
	case q.RepeatJobs || q.Deletions == kctlmsg.PendingDeletionApply || !o.MayHaveShareGroups():
		return stored, nil
	case stored != metadata.CutoverDeleteNothing:
		return metadata.CutoverDeleteUnlessEmpty, nil
	}
	for _, m := range mirror.FindMissingResources(o) {
		if m.Kind == kctlmsg.UnmirroredShareAcks && m.BlocksCutover && !q.DryRun {
			return stored, rejected("%s", m)
		}
	}
	return stored, nil
}
