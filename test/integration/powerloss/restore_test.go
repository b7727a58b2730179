package powerloss

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func (s *testCluster) archives() *archiveops.Client {
	return &archiveops.Client{Client: s.mirrors().Client}
}

// blockLastDataObject makes reads of a topic's last data object fail with a retriable error.
func (s *testCluster) blockLastDataObject(store, topic string) (unblock func()) {
	topics, err := s.admin().ListTopics(s.Ctx(), topic)
	s.Must(err)
	dataObjects, err := filepath.Glob(filepath.Join(store, "topics", uuid.UUID(topics[topic].ID).String(), "0", "*.piece"))
	s.Must(err)
	s.want(len(dataObjects) > 1, "true")
	last, hiddenPath := dataObjects[len(dataObjects)-1], filepath.Join(s.TempDir(), "piece")
	s.Must(errors.Join(os.Rename(last, hiddenPath), os.Symlink(last, last)))
	return func() { s.Must(os.Rename(hiddenPath, last)) }
}

// A power loss of all brokers during or just after a restore loses none of the restored data.
//
// The first power loss drops records that were already ingested, and the restore ingests them
// again. It cannot do so after it has finished, so it makes the topics writable only when records,
// markers and offsets are synced.
func TestRestoreSurvivesPowerLoss(t *testing.T) {
	testkit.SlowParallel(t)
	for _, n := range []int{1, 3} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			settings := append(withStore(t), "karst.backup=true", "karst.durability="+unsynced)
			old := newCluster(t, 1, settings...)
			x := old.transactor("hot", true)
			x.loseFromHere()
			old.create("cold", unsynced, tiering...)
			old.produce("cold", "a", "b")
			old.create("early", unsynced)
			old.produce("early", "a", "b")
			old.produce("hot", "first")
			old.awaitArchived("hot", 1, false)
			x.write("open")
			old.commit(x.name, "hot", 1, -1) // of the group that wantOffset asks for
			testkit.Eventually(t, "a complete backup", func() bool {
				a, err := old.archives().CreateBackup(old.Ctx(), false, func(archiveops.Progress) {})
				return err == nil && !a.Backup.Partial
			})
			url := strings.TrimPrefix(settings[0], "karst.store=")
			unblock := old.blockLastDataObject(strings.TrimPrefix(url, "file://"), "hot")
			old.cutAllPower()

			q := kctlmsg.RestoreRequest{TakeOver: true, OwnerIsGone: true}
			if n == 1 { // without a store of its own, no upload syncs the logs
				q, settings = kctlmsg.RestoreRequest{From: url}, []string{"karst.durability=" + unsynced}
			}
			s := newCluster(t, n, settings...)
			var plan kctlmsg.RestorePlan
			testkit.Eventually(t, "the restore starts", func() bool {
				var err error
				plan, err = s.archives().StartRestore(s.Ctx(), q, func(archiveops.Progress) {})
				return err == nil
			})
			s.poll(s.NewClient(kgo.ConsumeTopics("early")), "b")
			s.powerCycle()
			unblock()
			_, err := s.archives().WaitForRestore(s.Ctx(), plan.ID, func(archiveops.Progress) {})
			s.Must(err)
			s.powerCycle()

			s.want(s.read("hot"), "[first open]")
			s.want(s.read("hot", kgo.FetchIsolationLevel(kgo.ReadCommitted())), "[first]")
			s.want(s.read("cold"), "[a b]")
			s.want(s.read("early"), "[a b]")
			x.testCluster = s
			x.wantOffset("hot", 1)
		})
	}
}
