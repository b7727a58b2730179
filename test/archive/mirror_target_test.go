package archive_test

import (
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/test/internal/inproc"
)

// At each start a mirror compares its last record with the source's. Here only the store has it.
func TestMirrorIntoATieredTopicResumes(t *testing.T) {
	testkit.SlowParallel(t)
	source := startSiteOn(t, nil, 1)
	s := startSiteOn(t, directory(t), 1, karsttest.OnDisk(t.TempDir()),
		karsttest.Setting("mirror.metadata.refresh.interval.ms", "100"))
	source.CreateTopic("t", 1)
	source.fill("t", 0, 0, 10)
	s.Eventually(func() error {
		from := inproc.Settings("bootstrap.servers=" + source.Addresses()[0])
		q := private.CreateMirrorRequest{Name: "m", Settings: from}
		plan, err := private.CreateMirror.Call(s.Ctx(), s.Client, q)
		s.Must(err)
		return plan.Err()
	})
	s.checkFilled("t", 0, 0, 10)
	s.Alter("t", tiered, keepsNone)
	s.awaitTiered("t", 0, 10)
	s.Brokers[0].Restart()
	source.fill("t", 0, 10, 20)
	s.checkFilled("t", 0, 0, 20)
}
