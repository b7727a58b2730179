package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// A log directory that Apache Kafka 4.4 wrote and closed is served in full, once the operator has
// allowed the import.
func TestImportServesWhatKafkaWrote(t *testing.T) {
	testkit.SlowParallel(t)
	logs := e2ekit.Unpack(t, e2ekit.KafkaLogsArchive)
	before := tree(t, logs)
	b := proc.New(t, proc.Options{Settings: []string{"log.dirs=" + logs}})
	e2ekit.RequireText(t, b.ExpectStartFailure(), logs, "--import", "plain")
	requireSame(t, "by a refused start", before, tree(t, logs))
	if m, _ := os.ReadFile(filepath.Join(logs, ".kafka_cleanshutdown")); len(m) == 0 {
		t.Error("a refused start has removed Kafka's marker of a clean stop")
	}

	b = proc.New(t, proc.Options{Data: b.Data, Settings: []string{"log.dirs=" + logs, "log.retention.ms=-1"}, Flags: []string{"--import"}})
	b.Start()
	e2ekit.RequireImportedRecords(t, b.Addr)
	e2ekit.RequireText(t, b.Log(), "MkU3OEVBNTcwNTJENDM2Qg") // Kafka's cluster id

	// From here on it is an ordinary log: it accepts records and survives a kill, with or without
	// the flag.
	cl := e2ekit.Client(t, b.Addr)
	for i, topic := range []string{"plain", "zstd", "trimmed"} {
		_, end := e2ekit.Offsets(t, cl, topic)
		e2ekit.Produce(t, cl, topic, 0, 10, 30)
		if _, now := e2ekit.Offsets(t, cl, topic); now != end+10 {
			t.Errorf("%s ends at %d after 10 records behind %d", topic, now, end)
		}
		if i == 1 {
			b.Kill()
			b.Start()
		}
	}
	b.Stop()
	b = proc.New(t, proc.Options{Data: b.Data, Settings: []string{"log.dirs=" + logs, "log.retention.ms=-1"}})
	b.Start()
	e2ekit.RequireImportedRecords(t, b.Addr)
}

// Each run is killed a little later than the previous one, until one serves clients.
func TestImportResumesAfterKills(t *testing.T) {
	testkit.SlowParallel(t)
	b := proc.New(t, proc.Options{Settings: []string{"log.dirs=" + e2ekit.Unpack(t, e2ekit.KafkaLogsArchive)}, Flags: []string{"--import"}})
	for runTime := 10 * time.Millisecond; ; runTime += runTime / 4 {
		b.StartWithoutWaiting()
		select {
		case <-b.Exited():
			t.Fatal(b.Log())
		case <-time.After(runTime):
		}
		if b.ReportedReady() {
			break
		}
		b.Kill()
	}
	e2ekit.RequireImportedRecords(t, b.Addr)
	e2ekit.RequireNewProducerID(t, b.Addr)
}

func TestEveryImportMethodRejectsMissingPartitionsAlike(t *testing.T) {
	testkit.SlowParallel(t)
	logs := e2ekit.Unpack(t, e2ekit.KafkaLogsArchive)
	if err := os.RemoveAll(filepath.Join(logs, "plain-0")); err != nil {
		t.Fatal(err)
	}
	const loss = "plain has 1 partition, but the following are not on this broker: 0"
	data := filepath.Join(t.TempDir(), "data")
	kctl := func(args ...string) (string, error) {
		out, err := exec.Command(proc.Binary(t), append(args, "--data", data)...).CombinedOutput()
		return string(out), err
	}
	for _, args := range [][]string{
		{"storage", "import", logs}, {"storage", "import", "--dry-run", logs}, {"serve", "--import", "--dry-run", "--set", "log.dirs=" + logs},
	} {
		if out, err := kctl(args...); err == nil || !strings.Contains(out, loss) {
			t.Errorf("%v: %v: %s", args, err, out)
		}
	}
	e2ekit.RequireText(t,
		proc.New(t, proc.Options{Settings: []string{"log.dirs=" + logs}, Flags: []string{"--import"}}).ExpectStartFailure(),
		loss)
	if out, err := kctl("storage", "import", "--accept-loss", logs); err != nil || !strings.Contains(out, "--import --accept-loss") {
		t.Fatalf("%v: %s", err, out)
	}
	b := proc.New(t, proc.Options{Data: data, Flags: []string{"--import", "--accept-loss"}})
	b.Start()
	e2ekit.RequireText(t, b.Log(), "accepted loss: "+loss)
	e2ekit.RequireImportedTransactions(t, b.Addr)
}
