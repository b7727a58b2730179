package process

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// awaitStrays waits until a broker has stray logs of exactly these partitions.
func awaitStrays(t *testing.T, b *proc.Broker, want ...string) {
	t.Helper()
	testkit.Eventually(t, "the strays are "+strings.Join(want, ", "), func() bool {
		found, err := filepath.Glob(filepath.Join(b.Data, "log", "*-stray"))
		found = slices.DeleteFunc(found, func(path string) bool { return files.IsRetainedDirName(filepath.Base(path)) })
		for i, path := range found {
			found[i], _, _ = strings.Cut(filepath.Base(path), ".")
		}
		return err == nil && slices.Equal(found, want)
	})
}

func TestReturningBrokerDeletesOnlyLogsKnownToBeRedundant(t *testing.T) {
	s := startForBrokerLoss(t, 4)
	for _, topic := range []string{"moved", "deleted", "again", "kept"} {
		s.CreateOnBrokers(topic, "4,1,2")
	}
	s.CreateOnBrokers("lost", "4")
	s.CommitOffset("moved", 1)
	s.MustKctl("partition", "reassign", "__consumer_offsets", "--to", "4,1,2", "--yes", "--wait") // a compacted log
	b := s.Broker(4)
	killAndAwait(s, 4)

	s.MustKctl("topic", "delete", "deleted", "again", "kept", "--yes")
	s.MustKctl("topic", "create", "again", "--assignments", "0:1,2,4")
	s.MustKctl("partition", "reassign", "moved", "__consumer_offsets", "--away-from", "4", "--yes", "--wait")
	s.MustKctl("partition", "reassign", "lost", "--to", "1", "--yes")
	s.MustKctl("partition", "elect", "lost", "--unclean", "--yes")
	s.Write("lost", "x", "y", "z") // the new log is longer, and has other records
	logs := filepath.Join(b.Data, "log")
	for _, err := range []error{ // the second is a topic that no metadata knows, as after a recovery
		os.WriteFile(filepath.Join(logs, "kept-0", "karst.keep"), nil, 0o600),
		os.CopyFS(filepath.Join(logs, "unknown-0"), os.DirFS(filepath.Join(logs, "moved-0"))),
		os.WriteFile(filepath.Join(logs, "unknown-0", "partition.metadata"),
			[]byte("version: 0\ntopic_id: AQIDBAUGBwgJCgsMDQ4PEA"), 0o600),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	b.Start()
	awaitStrays(t, b, "kept-0", "lost-0", "unknown-0")
	proc.AwaitKctl(t, s.Cluster, "lost-0 may have lost records up to offset 1", "doctor", "-o", "json")

	s.RequireOutput("broker prune 4 --dry-run", 0, "planned", "topic is not in the cluster metadata", "skipped 2 protected logs")
	s.RequireOutput("broker prune 4", 2, "needs a confirmation")
	awaitStrays(t, b, "kept-0", "lost-0", "unknown-0")
	s.RequireOutput("broker prune 4 lost --kept --yes", 0, "deleted")
	awaitStrays(t, b, "kept-0", "unknown-0")
	s.RequireOutput("broker prune 4 --yes", 0)
	awaitStrays(t, b, "kept-0")
	e2ekit.RequireText(t, s.ApplyDoctorFix("stray-logs").Evidence, "B in 1 stray log", "karst.keep")
	awaitStrays(t, b)
	s.RequireValues("moved", "a b")
}

func TestLogDirectoriesOnOneDiskCountItOnce(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	c := proc.NewCluster(t, 1, "log.dirs="+root+"/a,"+root+"/b,"+root+"/c")
	c.Broker(1).SetFlags("--bootstrap")
	c.Start()
	var listed []struct {
		Disk struct {
			Total int64 `json:"total_bytes"`
		}
	}
	err := json.Unmarshal([]byte(c.MustKctl("broker", "list", "-o", "json")), &listed)
	total, _, _ := vfs.OS().Space(root) // 0 after an error. Some file systems change their size a little
	if err != nil || len(listed) != 1 || listed[0].Disk.Total < total/2 || listed[0].Disk.Total > total*3/2 {
		t.Errorf("the broker has %+v (%v), and the disk %d bytes", listed, err, total)
	}
}
