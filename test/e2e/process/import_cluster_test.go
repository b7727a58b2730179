package process

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// The first import would decide where all partitions are, and the other broker would treat its only
// replicas as stray logs.
func TestSeveralBrokersDoNotFormAClusterOverExistingLogs(t *testing.T) {
	t.Parallel()
	c := proc.NewCluster(t, 2, "karst.import=true")
	c.Start()
	c.AwaitHealth()
	c.MustKctl("topic", "create", "t", "-p", "4", "-r", "1")
	for _, b := range c.Brokers {
		b.Await("create its partitions", func() bool { return len(partitionDirs(b)) == 2 })
	}
	for _, b := range c.Brokers {
		b.Kill()
		if err := errors.Join(os.RemoveAll(filepath.Join(b.Data, "raft")), os.Remove(filepath.Join(b.Data, "cluster.json"))); err != nil {
			t.Fatal(err)
		}
	}
	one, two := c.Broker(1), c.Broker(2)
	one.StartWithoutWaiting()
	two.StartWithoutWaiting()
	testkit.Eventually(t, "a broker has exited or both serve", func() bool {
		return !one.Running() || !two.Running() || one.ReportedReady() && two.ReportedReady()
	})
	e2ekit.RequireText(t, strings.Join(strings.Fields(one.Log()+two.Log()), " "), "cannot form a new multi-broker cluster on existing logs")
	for _, b := range c.Brokers {
		b.Kill()
		if dirs := partitionDirs(b); len(dirs) != 2 {
			t.Errorf("the partitions are now %v", dirs)
		}
	}
}

func partitionDirs(b *proc.Broker) []string {
	dirs, _ := filepath.Glob(filepath.Join(b.Data, "log", "t-?")) // the pattern is valid
	return dirs
}
