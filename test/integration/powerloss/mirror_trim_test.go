package powerloss

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Nothing trims the mirror topic again after the cutover, so every replica must have persisted the
// log start offset.
func TestTrimAtCutoverSurvivesPowerLoss(t *testing.T) {
	testkit.Slow(t)
	onEachSize(t, func(s *testCluster) {
		source := newSource(s.T)
		source.create("t", unsynced)
		source.produce("t", "secret", "secret", "kept")
		create := kctlmsg.CreateMirrorRequest{
			Name: "old", Settings: map[string]string{"bootstrap.servers": source.Brokers[0].Addr},
		}
		mirrors := s.mirrors()
		testkit.Await(s, func() error {
			_, err := mirrors.Create(s.Ctx(), create)
			return err
		})
		s.awaitEnd("t", 3)
		var below kadm.Offsets
		below.AddOffset("t", 0, 2, -1)
		deleted, err := source.admin().DeleteRecords(s.Ctx(), below)
		s.Must(err)
		s.Must(deleted.Error())

		cutover := kctlmsg.ChangeMirrorRequest{Name: "old", Action: kctlmsg.MirrorActionCutover, TimeoutMs: 60_000}
		_, err = mirrors.EndMirroring(s.Ctx(), cutover, func(kctlmsg.Mirror) {})
		s.Must(err)
		s.powerCycle()
		s.want(s.read("t"), "[kept]")
	}, allCached, "mirror.metadata.refresh.interval.ms=200", "replica.high.watermark.checkpoint.interval.ms=3600000")
}
