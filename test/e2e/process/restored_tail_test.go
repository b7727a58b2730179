package process

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestFollowerThatRefetchesRestoredRecordsReportsNoLoss(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 3, "karst.store=file://"+t.TempDir(), "karst.backup=true", "karst.backup.interval.ms=0")
	c.Start()
	c.AwaitHealth()
	c.MustKctl("topic", "create", "t", "-p", "1", "-r", "3")
	for _, b := range c.Brokers {
		b.Kill()
	}
	c.RecoverMetadata(c.Brokers...).Start() // gives the topic high leader epochs
	c.Start()
	c.AwaitHealth()
	c.MustKctl("store", "claim", "--yes")
	c.MustShell("for n in 1 2 3; do echo $n | kctl produce t; done && kctl backup create && " +
		"kctl topic delete t --yes && kctl backup restore --topic t --yes")
	c.AwaitHealth()

	// The broker leaves the ISR, and returns with a high watermark from the middle of the restore.
	b := c.Broker(3)
	b.Kill()
	c.MustShell("echo 4 | kctl produce t")
	stale := map[files.TopicPartition]int64{{Topic: "t"}: 1}
	e2ekit.NoError(t, files.WriteCheckpoint(vfs.OS(), filepath.Join(b.Data, "log", files.HighWatermarkFile), stale))
	b.Start()
	b.Await("truncate its log", func() bool { return strings.Contains(b.Log(), `"from":3,"to":1`) })
	c.AwaitHealth()
	// The recovery itself reports a possible loss.
	if found, _, _ := c.Findings("records-lost"); len(found) != 1 || found[0].Subject != "cluster" {
		t.Errorf("doctor finds %+v", found)
	}
}
