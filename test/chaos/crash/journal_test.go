package crash

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/test/internal/proc"
)

// dropCacheAndCorruptJournal makes the log directory of a killed broker look as if a failed sync
// had lost all records in the segments of the topic "slow", and changes a byte of its journal.
func dropCacheAndCorruptJournal(dir string) error {
	meta, err := files.ReadMetaProperties(vfs.OS(), dir)
	segments, _ := filepath.Glob(filepath.Join(dir, "slow-*", "*.log")) // the patterns are valid
	journals, _ := filepath.Glob(filepath.Join(dir, "karst.journal-*"))
	if err != nil || len(journals) == 0 {
		return fmt.Errorf("journals %v: %w", journals, err)
	}
	for _, path := range segments {
		err = errors.Join(err, os.Truncate(path, 0))
	}
	p, readErr := os.ReadFile(journals[0])
	p[strings.Index(string(p), "record 3")] ^= 1
	return errors.Join(err, readErr, os.WriteFile(journals[0], p, 0o644),
		os.WriteFile(filepath.Join(dir, dirstate.IOErrorMarkerName(meta.DirectoryID)), nil, 0o644))
}

// At startup the broker salvages the journal, and then replicates the records that the journal has
// lost.
func TestCorruptJournalOfAReplicaLosesNothing(t *testing.T) {
	testkit.Slow(t)
	const partitions, each = 6, 8
	c := proc.NewCluster(t, 3)
	c.Start()
	c.MustKctl("topic", "create", "slow", "-p", fmt.Sprint(partitions), "-c", "min.insync.replicas=3")
	cl, err := kgo.NewClient(kgo.SeedBrokers(c.BootstrapServers()...), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	c.MustKctl("topic", "create", "first", "-p", "1", "-r", "3")
	b := c.Broker(1)
	b.AwaitJournalInUse(func() { _ = cl.ProduceSync(t.Context(), &kgo.Record{Topic: "first"}) })
	for i := range int32(partitions * each) {
		r := &kgo.Record{Topic: "slow", Partition: i % partitions, Value: fmt.Append(nil, "record ", i/partitions)}
		if err := cl.ProduceSync(t.Context(), r).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	b.Kill()
	dir := filepath.Join(b.Data, "log")
	if err := dropCacheAndCorruptJournal(dir); err != nil {
		t.Fatal(err)
	}
	b.Start()
	c.AwaitHealth()
	if kept, err := filepath.Glob(filepath.Join(dir, "karst.journal-*.damaged")); len(kept) != 1 {
		t.Errorf("damaged journals %v: %v", kept, err)
	}
	c.Broker(2).Stop()
	c.Broker(3).Stop()
	b.Stop()
	for p := range partitions {
		out, _ := kctl(t, 0, "", "storage", "verify", "-o", "json", filepath.Join(dir, fmt.Sprint("slow-", p)))
		if !strings.Contains(strings.ReplaceAll(out, " ", ""), fmt.Sprintf(`"records":%d,`, each)) {
			t.Errorf("the replica of partition %d has %s", p, out)
		}
	}
}
