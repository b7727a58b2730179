package control

import (
	"context"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// CompareWithSource serves `kctl mirror verify`. It changes nothing, and does not contact the
// source.
func (s *Service) CompareWithSource(ctx context.Context, q kctlmsg.CompareMirrorRequest) (found []kctlmsg.MirrorFinding, err error) {
	err = s.proposeChange(ctx, q.Name, nil, func(v controller.View, t mirror.TopicSelection) (metadata.AlterMirror, error) {
		settings, _ := mirror.ParseSettings(t.Mirror.Settings) // the settings were validated before they were stored
		now := s.o.Wall()
		poll := mirror.SourceSnapshot{View: v, Mirror: t.Mirror, Settings: settings, Now: now, Delay: s.delayAt(now)}
		found = poll.Compare(q, s.o.MetaSync.SuperUsers())
		return metadata.AlterMirror{}, nil
	})
	return found, err
}
