package upgrade

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// oldRecords is a cluster of a release whose topic t has 1,000 records that are 30 days old.
// Broker 1 leads it, and broker 3 comes next.
type oldRecords struct{ *e2ekit.ReplicatedTopics }

const keepAYear = "log.retention.hours=8760"

func newOldRecords(t *testing.T, released string) oldRecords {
	c := proc.NewCluster(t, 3, keepAYear, "log.retention.check.interval.ms=200")
	c.SetBinary(released)
	c.Start()
	c.AwaitHealth()
	a := oldRecords{&e2ekit.ReplicatedTopics{T: t, Cluster: c, Client: e2ekit.Client(t, c.Broker(1).Addr), Topics: []string{"t"}}}
	c.MustKctl("topic", "create", "t", "-p", "1", "-r", "3")
	a.Lead(1, 3, 2)
	records := make([]*kgo.Record, 1000)
	for i := range records {
		records[i] = &kgo.Record{Topic: "t", Value: []byte("old record"), Timestamp: time.Now().AddDate(0, 0, -30)}
	}
	plain := e2ekit.Client(t, c.Broker(1).Addr, kgo.ProducerBatchCompression(kgo.NoCompression()))
	a.Must(plain.ProduceSync(e2ekit.Within(t), records...).FirstErr())
	a.awaitStored(1000, "t-0", 1, 2, 3)
	return a
}

// awaitStored waits until brokers have n records in the directories that match a pattern.
func (a oldRecords) awaitStored(n int, dir string, brokers ...int) {
	a.Helper()
	for _, id := range brokers {
		testkit.Eventually(a, fmt.Sprintf("broker %d has %d records in %s", id, n, dir), func() bool {
			segments, err := filepath.Glob(filepath.Join(a.Cluster.Broker(id).Data, "log", dir, "*.log"))
			a.Must(err)
			found := 0
			for _, path := range segments {
				content, _ := os.ReadFile(path) // it may just have been deleted
				found += bytes.Count(content, []byte("old record"))
			}
			return found == n
		})
	}
}

// emptyThird runs broker 3 with Kafka's default retention until its log is empty.
func (a oldRecords) emptyThird() {
	b := a.Cluster.Broker(3)
	b.Stop()
	b.AddSettings("log.retention.hours=168")
	b.Start()
	a.awaitStored(0, "t-0", 3)
	b.AddSettings(keepAYear)
	a.Lead(1, 3, 2)
}

func (a oldRecords) expectAllOnThird() {
	a.Helper()
	a.awaitStored(1000, "t-0", 3, 2, 1)
	a.Lead(3, 1, 2)
	if n := strings.Count(a.Cluster.MustKctl("consume", "t", "-s", "start", "-n", "1000"), "old record"); n != 1000 {
		a.Errorf("%d records are served", n)
	}
}

func TestUpgradeRepairsAnEmptiedReplica(t *testing.T) {
	released := proc.ReleaseBinary(t, "0.5.0") // the last release whose followers apply retention independently
	t.Parallel()
	for name, run := range map[string]func(oldRecords){
		"it is a follower": func(a oldRecords) {
			a.Cluster.Broker(3).Stop()
			a.Cluster.Upgrade()
			a.Cluster.ExpectNoLoss()
			a.expectAllOnThird()
		},
		"it leads while the last copy is down": func(a oldRecords) {
			b := a.Cluster.Broker(1)
			b.Kill() // in a clean shutdown, the release would follow broker 3 and delete its records
			a.awaitStored(0, "t-0", 2)
			a.Cluster.Upgrade()
			a.awaitStored(1000, "t-0.*-stray", 1)
			a.Cluster.AwaitFinding("records-lost")
			a.awaitStored(0, "t-0", 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newOldRecords(t, released)
			a.emptyThird()
			run(a)
		})
	}
}

func TestTrimByAReleasePersistsOnANewDisk(t *testing.T) {
	a := newOldRecords(t, proc.ReleaseBinary(t, "0.5.0")) // like Kafka, it records no agreed log start offset
	a.Cluster.MustKctl("topic", "trim", "t", "--before-offset", "0:995", "--yes")
	a.Cluster.Upgrade()
	a.Cluster.AwaitHealth()
	b := a.Cluster.Broker(3)
	b.Stop()
	a.Must(os.RemoveAll(b.Data))
	b.SetFlags("--id", "3", "--join", a.Cluster.GossipSeeds())
	b.Start()
	a.Lead(3, 1, 2)
	if n := strings.Count(a.Cluster.MustKctl("consume", "t", "-s", "start", "--exit"), "old record"); n != 5 {
		t.Errorf("%d records are served, want 5", n)
	}
}
