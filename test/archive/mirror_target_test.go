package archive_test

import (
	"testing"

	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol/private"
)

// At each start a mirror compares its last record with the source's. Here only the store has it.
func TestMirrorIntoATieredTopicResumes(t *testing.T) {
	t.Parallel()
	source := startSiteOn(t, nil, 1)
	s := startSiteOn(t, directory(t), 1, karsttest.OnDisk(t.TempDir()),
		karsttest.Setting("mirror.metadata.refresh.interval.ms", "100"))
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
	s.brokers[0].Restart()
	source.fill("t", 0, 10, 20)
	s.checkFilled("t", 0, 0, 20)
}
