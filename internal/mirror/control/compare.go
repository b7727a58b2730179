package control

import (
	"context"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Compare serves `kctl mirror verify`. It changes nothing, and does not contact the source.
func (s *Service) Compare(ctx context.Context, q kctlmsg.CompareRequest) (found []kctlmsg.MirrorFinding, err error) {
	err = s.proposeChange(ctx, q.Name, nil, func(v controller.View, t mirror.Target) (metadata.AlterMirror, error) {
		settings, _ := mirror.ParseSettings(t.Mirror.Settings) // the settings were validated before they were stored
		now := s.o.Wall()
		poll := mirror.Poll{View: v, Mirror: t.Mirror, Settings: settings, Now: now, Delay: s.delayAt(now)}
		found = poll.Compare(q, s.o.MetaSync.SuperUsers())
		return metadata.AlterMirror{}, nil
	})
	return found, err
}
