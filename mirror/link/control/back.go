package control

import (
	"context"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/protocol/private"
)

// Back serves one step of `kctl mirror back`. If the step unblocks writes at the source, Back
// changes the source first and the local metadata second, so that the step can be repeated after a
// failure in between.
func (s *Service) Back(ctx context.Context, q private.BackRequest) (private.BackState, error) {
	if q.Step == private.BackThaw {
		if err := s.unfreezeForSendBack(ctx, q); err != nil {
			return private.BackState{}, err
		}
	}
	err := s.proposeChange(ctx, q.Name, nil, func(_ controller.View, t mirror.Target) (metadata.AlterMirror, error) {
		return t.Back(q, s.o.Wall())
	})
	if err != nil {
		return private.BackState{}, err
	}
	if q.Step != private.BackRead && q.Step != private.BackStore {
		s.o.Logger.Info("kctl mirror back took a step", "mirror", q.Name, "step", q.Step, "topics", len(q.Topics))
	}
	t, err := mirror.TargetOf(s.o.Quorum.Image(), q.Name, nil)
	if err != nil {
		return private.BackState{}, err
	}
	return t.BackState(q)
}

// unfreezeForSendBack unblocks writes at the source for those of the request's topics that a
// cut-over has frozen.
func (s *Service) unfreezeForSendBack(ctx context.Context, q private.BackRequest) error {
	var m *metadata.Mirror
	var frozen []*metadata.MirrorTopic
	err := s.proposeChange(ctx, q.Name, nil, func(_ controller.View, t mirror.Target) (metadata.AlterMirror, error) {
		c, err := t.Back(q, s.o.Wall()) // the command has exactly the frozen topics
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
	source, err := s.connect(m.MirrorHead)
	if err != nil {
		return badRequest("%v", err)
	}
	defer source.client.Close()
	_, err = source.thaw(ctx, frozen)
	return err
}
