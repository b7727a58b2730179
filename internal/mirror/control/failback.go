package control

import (
	"context"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// FailbackStep serves one step of `kctl mirror back`. If the step unblocks writes at the source, it
// changes the source first and the local metadata second, so that the step can be repeated after a
// failure in between.
func (s *Service) FailbackStep(ctx context.Context, q kctlmsg.FailbackRequest) (kctlmsg.FailbackState, error) {
	if q.Step == kctlmsg.FailbackStepUnfreeze {
		if err := s.unfreezeForFailback(ctx, q); err != nil {
			return kctlmsg.FailbackState{}, err
		}
	}
	err := s.proposeChange(ctx, q.Name, nil, func(_ controller.View, t mirror.TopicSelection) (metadata.AlterMirror, error) {
		return t.FailbackStep(q, s.o.Wall())
	})
	if err != nil {
		return kctlmsg.FailbackState{}, err
	}
	if q.Step != kctlmsg.FailbackStepRead && q.Step != kctlmsg.FailbackStepSaveCheckpoint {
		s.o.Logger.Info("kctl mirror back took a step", "mirror", q.Name, "step", q.Step, "topics", len(q.Topics))
	}
	t, err := mirror.SelectTopics(s.o.Quorum.Image(), q.Name, nil)
	if err != nil {
		return kctlmsg.FailbackState{}, err
	}
	return t.FailbackState(q)
}

// unfreezeForFailback unblocks writes at the source for those of the request's topics that a
// cutover has frozen.
func (s *Service) unfreezeForFailback(ctx context.Context, q kctlmsg.FailbackRequest) error {
	var m *metadata.Mirror
	var frozen []*metadata.MirrorTopic
	err := s.proposeChange(ctx, q.Name, nil, func(_ controller.View, t mirror.TopicSelection) (metadata.AlterMirror, error) {
		c, err := t.FailbackStep(q, s.o.Wall()) // the command has exactly the frozen topics
		m, frozen = t.Mirror, nil
		for _, changed := range c.Put {
			stored, _ := m.Topic(changed.Name)
			frozen = append(frozen, stored)
		}
		return metadata.AlterMirror{}, err
	})
	if err != nil || len(frozen) == 0 {
		return err
	}
	source, err := s.connect(m.MirrorHeader)
	if err != nil {
		return badRequest("%v", err)
	}
	defer source.client.Close()
	_, err = source.unfreeze(ctx, frozen)
	return err
}
