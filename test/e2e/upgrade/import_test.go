package upgrade

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// withoutMetadataLog returns a Kafka log directory whose cleanup policies are unknown, as under
// ZooKeeper.
func withoutMetadataLog(t *testing.T) string {
	logs := e2ekit.Unpack(t, e2ekit.KafkaLogsArchive)
	if err := os.RemoveAll(filepath.Join(logs, "__cluster_metadata-0")); err != nil {
		t.Fatal(err)
	}
	return logs
}

// doctorReports reports whether kctl doctor has a finding about the policy of a topic.
func doctorReports(t *testing.T, b *proc.Broker, topic string) bool {
	out, _ := exec.Command(proc.Binary(t), "doctor", "-b", b.Addr, "-o", "json").Output() // findings make the exit status nonzero
	return strings.Contains(string(out), "kctl topic alter "+topic+" ")
}

func keepForever(t *testing.T, b *proc.Broker, topic string) {
	out, err := exec.Command(proc.Binary(t), "topic", "alter", topic, "-c", "retention.ms=-1", "-b", b.Addr).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

func TestUpgradeRepairsTheImportOfARelease(t *testing.T) {
	testkit.SlowParallel(t)
	proc.EachRelease(t, func(t *testing.T, released string, _ int) {
		b := proc.New(t, proc.Options{
			Binary: released, Flags: []string{"--import"}, Settings: []string{"log.dirs=" + withoutMetadataLog(t), "log.retention.hours=-1"},
		})
		b.Start()
		e2ekit.Create(t, e2ekit.Client(t, b.Addr), "own", 1)
		b.Stop()
		b.SetBinary(proc.Binary(t))
		b.Start()
		e2ekit.RequireNewProducerID(t, b.Addr)
		if !doctorReports(t, b, "plain") || doctorReports(t, b, "own") {
			t.Error("doctor does not name exactly the imported topics")
		}
		keepForever(t, b, "plain")
		if doctorReports(t, b, "plain") {
			t.Error("doctor names a topic whose policy was set")
		}
		e2ekit.RequireImportedRecords(t, b.Addr)
	})
}
