package archive_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/internal/node"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// The cluster is recovered from an old snapshot of one broker, and a producer reconnects before the
// store is claimed.
func TestClusterRecoveredFromAnOldDiskSnapshot(t *testing.T) {
	testkit.SlowParallel(t)
	where, original, saved := directory(t), t.TempDir(), filepath.Join(t.TempDir(), "copy")
	s := startClusterOn(t, where, 1, testcluster.OnDisk(original))
	s.CreateTopic("clicks", 1, tiered, keepsNone)
	s.CreateTopic("orders", 1, "karst.backup=true")
	write := func(from, end int64) {
		for _, topic := range []string{"clicks", "orders"} {
			s.fill(topic, 0, from, end)
			s.awaitArchived(topic, 0, end)
		}
		s.Brokers[0].Stop()
	}
	write(0, 1)
	s.Must(os.CopyFS(saved, os.DirFS(original)))
	s = startClusterOn(t, where, 1, testcluster.OnDisk(original))
	write(1, 3)

	s = startClusterOn(t, nil, 1, testcluster.OnDisk(original))
	if halted := s.describe("")[0].HaltReason; !strings.Contains(halted, "karst.store is not set") {
		t.Errorf("without its store, the broker reports %q", halted)
	}
	s.Brokers[0].Stop()

	_, err := node.RecoverQuorum(saved, false)
	s.Must(err)
	s = startClusterOn(t, where, 1, testcluster.OnDisk(saved))
	s.Produce("orders", 0, "new")
	s.Eventually(func() error {
		a, err := kctlmsg.DescribeLogs.Call(s.Ctx(), s.Client.SeedBrokers()[0], kctlmsg.EmptyRequest{})
		if len(a.Logs) != 1 || !strings.Contains(a.Logs[0].Reason, "kctl store claim") {
			return fmt.Errorf("the tiered partition does not wait for the claim: %+v, %v", a, err)
		}
		return nil
	})
	_, err = callController(s, kctlmsg.ClaimStore, kctlmsg.ClaimStoreRequest{})
	s.Must(err)
	s.fill("clicks", 0, 3, 4)
	s.awaitTiered("clicks", 0, 4)
	s.checkFilled("clicks", 0, 0, 4)
	s.await("orders", 0, "a new archive", func(p kctlmsg.ArchivedPartition) bool { return p.ArchivedEnd == 2 })
	if diff := cmp.Diff([]string{"0:" + valueAt(0), "1:new"}, s.Read("orders", 0, 2)); diff != "" {
		t.Error(diff)
	}
}
