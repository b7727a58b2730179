//go:build ostest

package process

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// Followers are never removed from the ISR for their lag here, and broker 3 cannot remove itself.
func TestOSFullMetadataDiskStopsNoProducer(t *testing.T) {
	testkit.NeedsRoot(t)
	for name, logsToo := range map[string]bool{"with the logs": true, "alone": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			disk := smallDisk(t, "100")
			c := proc.NewClusterOf(t, 3, func(id int) proc.Options {
				o := proc.Options{Settings: []string{"replica.lag.time.max.ms=3600000"}}
				if id == 3 {
					o.Data = filepath.Join(disk, "data")
				}
				if id == 3 && !logsToo {
					o.Settings = append(o.Settings, "log.dirs="+t.TempDir())
				}
				return o
			})
			c.ExpectNoLoss()
			c.Start()
			c.AwaitHealth()
			c.MustKctl("topic", "create", "busy", "--assignments", "0:1,2,3")
			c.MustKctl("topic", "create", "idle", "--assignments", "0:1,2,3")
			sound := c.Broker(1).Addr
			// The client may ask broker 3 for metadata, which knows no new topic.
			cl := e2ekit.Client(t, sound, kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.UnknownTopicRetries(-1))
			filler := stallMetadata(t, c, disk)

			out, _, status := c.Kctl("topic", "create", "new", "-p", "6", "-r", "3", "--timeout", "3s", "-b", sound)
			if status != 6 || !strings.Contains(out, "unconfirmed") {
				t.Errorf("topic create ends with %d:\n%s", status, out)
			}
			e2ekit.Produce(t, cl, "busy", 0, 10, 100_000)
			e2ekit.Produce(t, cl, "new", 0, 10, 100_000)
			c.MustKctl("topic", "create", "single", "-p", "6", "-r", "1", "--no-wait", "-b", sound)
			testkit.Eventually(t, "broker 3 has no part in any ISR", func() bool {
				resp, err := ops.MetadataOf(e2ekit.Within(t), cl.Broker(1), []string{"busy", "idle", "new", "single"})
				return err == nil && !slices.ContainsFunc(resp.Topics, func(topic kmsg.MetadataResponseTopic) bool {
					return topic.ErrorCode != 0 || slices.ContainsFunc(topic.Partitions,
						func(p kmsg.MetadataResponseTopicPartition) bool { return slices.Contains(p.ISR, 3) })
				})
			})

			if err := os.Remove(filler); err != nil {
				t.Fatal(err)
			}
			c.AwaitHealth()
		})
	}
}

// stallMetadata keeps the disk of broker 3 full, as a runaway file does, and makes the metadata
// grow until that broker cannot store it. It returns the file.
func stallMetadata(t *testing.T, c *proc.Cluster, disk string) string {
	t.Helper()
	filler, err := os.Create(filepath.Join(disk, "filler"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = filler.Close() }()
	sound := e2ekit.Client(t, c.Broker(1).Addr).SeedBrokers()[0]
	round := 0
	testkit.Eventually(t, "broker 3 cannot write the metadata log", func() bool {
		// A broker that still has its ballast makes room once more.
		ballast, _ := filepath.Glob(filepath.Join(disk, "data", "log", "*ballast*"))
		for err = nil; err == nil; {
			_, err = filler.Write(make([]byte, 1<<20))
		}
		if !errors.Is(err, syscall.ENOSPC) {
			t.Fatal(err)
		}
		round++
		long := strings.Repeat("0:1,", 7000) + fmt.Sprint("1:", round)
		change := kmsg.IncrementalAlterConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "idle",
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
				{Name: "leader.replication.throttled.replicas", Value: &long},
			},
		}
		req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{change}}
		_, _ = req.RequestWith(e2ekit.Within(t), sound) // it may fail while broker 3 is the controller
		_, body := c.Broker(3).Readyz()
		return len(ballast) == 0 && strings.Contains(body, "metadata log")
	})
	return filler.Name()
}
