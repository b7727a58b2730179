package archive_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// At startup, a mirror compares its last record with the source's. Here that record is only in the
// object store.
func TestMirrorIntoATieredTopicResumes(t *testing.T) {
	testkit.SlowParallel(t)
	source := startClusterOn(t, nil, 1)
	s := startClusterOn(t, directory(t), 1, testcluster.OnDisk(t.TempDir()),
		testcluster.WithSettings("mirror.metadata.refresh.interval.ms=100"))
	source.CreateTopic("t", 1)
	source.fill("t", 0, 0, 10)
	s.mirror(source)
	s.checkFilled("t", 0, 0, 10)
	s.AlterConfigs("t", tiered, keepsNone)
	s.awaitTiered("t", 0, 10)
	s.Brokers[0].Restart()
	source.fill("t", 0, 10, 20)
	s.checkFilled("t", 0, 0, 20)
}

// mirror creates the mirror m.
func (s *testCluster) mirror(source *testCluster, pairs ...string) {
	s.T.Helper()
	from := testcluster.ParseSettings(append(pairs, "bootstrap.servers="+source.Addresses()[0])...)
	attempts := 0
	s.Eventually(func() error {
		attempts++
		plan, err := kctlmsg.CreateMirror.Call(s.Ctx(), s.Client, kctlmsg.CreateMirrorRequest{Name: "m", Settings: from})
		if attempts > 1 && strings.Contains(plan.Reason, "already exists") { // the response to an earlier attempt was lost
			return nil
		}
		return errors.Join(err, plan.Err())
	})
}

// changeMirror repeats an action on the mirror m until it affects a partition.
func (s *testCluster) changeMirror(action kctlmsg.MirrorAction) (a kctlmsg.ChangeMirrorResponse) {
	s.T.Helper()
	s.Eventually(func() (err error) {
		a, err = kctlmsg.ChangeMirror.Call(s.Ctx(), s.Client, kctlmsg.ChangeMirrorRequest{Name: "m", Action: action})
		if err != nil || len(a.Losses) == 0 {
			return errors.Join(err, fmt.Errorf("%s: %+v", action, a))
		}
		return nil
	})
	return a
}

func TestFailbackKeepsTheArchivedHistory(t *testing.T) {
	testkit.SlowParallel(t)
	for name, settings := range map[string][]string{"tiered": {tiered, keepsNone}, "backed up": nil} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			main := startClusterOn(t, directory(t), 3, restorable(testcluster.OnDisk(t.TempDir()))...)
			standby := startClusterOn(t, nil, 1)
			main.awaitOwner()
			main.CreateTopic("t", 1, "karst.backup=false") // so that the logs diverge inside a data object
			main.fill("t", 0, 0, 52)
			standby.mirror(main)
			standby.awaitOffset("t", 0, logEnd, 52)
			standby.changeMirror(kctlmsg.MirrorActionFailover)
			main.Produce("t", 0, "never copied")
			main.AlterConfigs("t", append(settings, "karst.backup=true")...)
			main.awaitArchived("t", 0, 53)
			if settings != nil {
				main.awaitTiered("t", 0, 53)
			}
			standby.fill("t", 0, 52, 60)
			trimmed, err := standby.Admin.DeleteRecords(standby.Ctx(), kadm.Offsets{"t": {0: {Topic: "t", At: 50}}})
			standby.Must(errors.Join(err, trimmed.Error()))

			main.mirror(standby)
			if l := main.changeMirror(kctlmsg.MirrorActionRecover).Losses[0]; l.From != 52 || l.To != 53 || l.FromScratch {
				t.Fatalf("the recovery removes %+v", l)
			}
			main.awaitArchived("t", 0, 60)
			for _, b := range main.Brokers {
				b.Restart()
				main.checkFilled("t", 0, 0, 60)
			}
			main.createCompleteBackup()
			main.restore(kctlmsg.RestoreRequest{Topic: "t", As: "restored"})
			main.checkFilled("restored", 0, 0, 60)
		})
	}
}
