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
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// adoptionCheckInterval is the time between two checks of adopted topics, until each has been compared
// with the source.
const adoptionCheckInterval = 500 * time.Millisecond

// listWithOrigins lists the source's topics, and then asks the source what it has copied from this
// cluster, so that the origins cover every listed topic. If the source cannot report its origins
// now, for example because it has no controller, its last response is used.
func (s *Service) listWithOrigins(ctx context.Context, source *source, m *metadata.Mirror, checkPermissions bool,
) (sourceListing, error) {
	l, err := source.listTopics(ctx, m, checkPermissions)
	if err != nil {
		return l, err
	}
	origins, err := sourcecluster.ReadOrigins(ctx, source.client, mirror.OriginsRequest(s.o.Quorum.Image()))
	if err != nil && source.origins != nil {
		return l, nil
	} else if err != nil {
		return l, err
	}
	source.origins = &origins
	l.applyOrigins(origins, m)
	return l, nil
}

// applyOrigins removes the topics that the source is itself mirroring from this cluster, so that
// nothing is copied back to where it came from.
func (l *sourceListing) applyOrigins(origins mirror.Origins, m *metadata.Mirror) {
	before := len(l.topics)
	l.topics = slices.DeleteFunc(l.topics, func(t mirror.SourceTopic) bool {
		o, _ := origins.Topic(t.Name)
		_, known := m.Topic(t.Name)
		return o.Running && o.ID == t.ID.String() && !known
	})
	l.origins, l.copiedFromHere = origins, l.copiedFromHere+before-len(l.topics)
}

// loadStarts reads the log starts of the source's topics that exist here too.
func (s *source) loadStarts(ctx context.Context, im *metadata.Image, topics []mirror.SourceTopic) {
	starts := s.offsets(ctx, slices.DeleteFunc(slices.Clone(topics), func(t mirror.SourceTopic) bool {
		_, exists := im.Topic(t.Name)
		return !exists
	}), earliest, readUncommitted)
	for i := range topics {
		t := &topics[i]
		t.Starts = nil
		for n := range t.Epochs {
			start, ok := starts[mirror.TopicPartition{Topic: t.Name, Partition: int32(n)}]
			if !ok {
				break
			}
			t.Starts = append(t.Starts, start)
		}
	}
}

// originsNotes reports the topics that a request omits because the source is mirroring them from
// this cluster.
func originsNotes(found sourceListing) (notes []kctlmsg.MirrorNote) {
	if found.copiedFromHere > 0 {
		notes = append(notes, kctlmsg.MirrorNote{Text: fmt.Sprintf("%d of the source's topics are not copied, "+
			"because the source is still mirroring them from this cluster", found.copiedFromHere)})
	}
	return notes
}

// checkAdoptions carries out mirror.TopicSelection.MarkAdoptionsChecked, and reports whether it is
// needed again.
func (p *poller) checkAdoptions(ctx context.Context, m *metadata.Mirror) bool {
	if len(mirror.UncheckedAdoptions(m)) == 0 {
		return false
	}
	gathered, _ := p.s.gatherBrokerReports(ctx, p.s.o.Quorum.Image(), m, false)
	err := p.s.proposeChange(ctx, p.name, nil, func(_ controller.View, t mirror.TopicSelection) (metadata.AlterMirror, error) {
		return t.MarkAdoptionsChecked(gathered.Progress), nil
	})
	if err != nil && ctx.Err() == nil {
		p.log.Debug("cannot store the check of adopted topics yet", "err", err)
	}
	return true
}

// replaceTopics deletes the local topics that were recreated at the source, and mirrors the new
// ones. If it is interrupted in between, the poller creates them, as it does for every mirror topic
// that was deleted locally.
func (s *Service) replaceTopics(ctx context.Context, t mirror.TopicSelection, topics []*metadata.Topic) error {
	var ids []uuid.UUID
	chosen := map[string]mirror.LocalOverrides{}
	for _, local := range topics {
		ids, chosen[local.Name] = append(ids, local.ID), t.LocalOverrides(local)
	}
	source, found, err := s.describeSource(ctx, t.Mirror, false)
	if err != nil {
		return err
	}
	defer source.client.Close()
	found.topics = slices.DeleteFunc(found.topics, func(t mirror.SourceTopic) bool {
		_, replaced := chosen[t.Name]
		return !replaced
	})
	if err := source.loadTopicSettings(ctx, found.topics); err != nil {
		return rejected("%v", err)
	}
	if err := errors.Join(s.o.Cluster.DeleteTopics(ctx, ids)...); err != nil {
		return err
	}
	found.replaced = chosen
	d, err := s.syncTopics(ctx, t.Mirror.Name, found, false)
	if err != nil {
		return err
	}
	return errorFromNotes(rejectionNotes(slices.DeleteFunc(d.Rejected, func(n kctlmsg.MirrorNote) bool {
		_, replaced := chosen[n.Topic]
		return !replaced
	})))
}
