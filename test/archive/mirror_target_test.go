package archive_test

import (
	"testing"

	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol/private"
)

// After each pause a mirror compares its last record with the source's. Here only the store has it.
func TestMirrorIntoATieredTopicResumes(t *testing.T) {
	t.Parallel()
	source := startSiteOn(t, nil, 1)
	s := startSiteOn(t, directory(t), 1, karsttest.Setting("mirror.metadata.refresh.interval.ms", "100"))
	source.createTopic("t", 1)
	source.fill("t", 0, 0, 10)
	s.eventually(func() error {
		q := private.CreateMirrorRequest{Name: "m", Settings: settings("bootstrap.servers=" + source.addresses()[0])}
		plan, err := private.CreateMirror.Call(s.ctx(), s.client, q)
		s.must(err)
		return plan.Err()
	})
	s.checkFilled("t", 0, 0, 10)
	s.alter("t", tiered, keepsNone)
	s.awaitTiered("t", 0, 10)
	for _, action := range []private.MirrorAction{private.MirrorPause, private.MirrorResume} {
		a, err := private.ChangeMirror.Call(s.ctx(), s.client, private.ChangeMirrorRequest{Name: "m", Action: action})
		s.must(err)
		s.must(a.Err())
	}
	source.fill("t", 0, 10, 20)
	s.checkFilled("t", 0, 0, 20)
}
