//go:build ostest

package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// smallDisk mounts a tmpfs of that many MiB; it needs root.
func smallDisk(t *testing.T, mib string) string {
	t.Helper()
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size="+mib+"m"); err != nil {
		t.Fatalf("mount a tmpfs (needs root): %v", err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir
}

func freeBytes(t *testing.T, dir string) int64 {
	t.Helper()
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		t.Fatal(err)
	}
	return int64(s.Bavail) * s.Bsize
}

// A disk fills up. Producers get a retriable error before all space is used. Reads, deletions,
// retention and the metadata log keep working, and writes resume automatically when there is space
// again.
func TestOSFullDiskRejectsWritesAndResumes(t *testing.T) {
	testkit.NeedsRoot(t)
	disk := smallDisk(t, "64")
	b := proc.New(t, proc.Options{Data: filepath.Join(disk, "data"), Settings: []string{
		"log.segment.bytes=1048576", "log.segment.delete.delay.ms=100", "log.retention.check.interval.ms=200",
	}})
	b.Start()
	cl := e2ekit.Client(t, b.Addr)
	e2ekit.Create(t, cl, "filler", 1)
	e2ekit.Create(t, cl, "load", 1)
	e2ekit.Produce(t, cl, "filler", 0, 1500, 10_000)
	w := e2ekit.NewLoad(t, []string{b.Addr}, 5000, kgo.RetryTimeout(3*time.Minute))
	w.StartProducer("load", 1, 0, kgo.MaxBufferedRecords(100))
	rejected := func() bool { return produceOnce(t, b.Addr, "filler", e2ekit.Value(0, 10)) == kerr.KafkaStorageError }
	testkit.Eventually(t, "KAFKA_STORAGE_ERROR", rejected)
	if free := freeBytes(t, disk); free < 1<<20 {
		t.Errorf("only %d bytes are left when producers are refused", free)
	}
	b.Await("log that the reserve is reached", func() bool { return strings.Contains(b.Log(), `"reached":true`) })

	start, end := e2ekit.Offsets(t, cl, "filler")
	if got := e2ekit.Read(t, b.Addr, "filler"); int64(len(got)) != end-start {
		t.Errorf("read %d of %d records of a full disk", len(got), end-start)
	}
	e2ekit.Create(t, cl, "while-full", 1)
	if !rejected() {
		t.Error("records are taken although nothing was deleted")
	}
	trim := kadm.Offsets{}
	trim.AddOffset("filler", 0, 700, -1)
	if _, err := kadm.NewClient(cl).DeleteRecords(e2ekit.Within(t), trim); err != nil {
		t.Fatal(err)
	}
	w.AwaitAcks(101)

	testkit.Eventually(t, "KAFKA_STORAGE_ERROR again", rejected)
	set := []kadm.AlterConfig{{Op: kadm.SetConfig, Name: "retention.bytes", Value: new("1000000")}}
	if _, err := kadm.NewClient(cl).AlterTopicConfigs(e2ekit.Within(t), set, "filler"); err != nil {
		t.Fatal(err)
	}
	w.AwaitAcks(101)
	w.Verify(b.Addr)
	b.Kill()
	b.Start()
	w.Verify(b.Addr)
	w.RequireNoErrors()
}

// Without a reserve, the disk does become full in the middle of an append. The producer gets an
// error, the partially written batch is truncated, and there is nothing to repair.
func TestOSAppendOnAFullDiskLeavesWholeBatches(t *testing.T) {
	testkit.NeedsRoot(t)
	disk := smallDisk(t, "64")
	b := proc.New(t, proc.Options{Data: filepath.Join(disk, "data"), Settings: []string{"karst.disk.reserve=0", "log.segment.bytes=4194304"}})
	b.Start()
	cl := e2ekit.Client(t, b.Addr)
	e2ekit.Create(t, cl, "tight", 1)
	w := dial(t, b.Addr)
	acked, failed := uint64(0), error(nil)
	for failed == nil && acked < 2000 {
		if failed = w.produce("tight", oneRecord(e2ekit.Value(acked, 100_000))); failed == nil {
			acked++
		}
	}
	if failed != kerr.KafkaStorageError {
		t.Fatalf("append on a full disk: %v, want KAFKA_STORAGE_ERROR", failed)
	}
	t.Logf("%d records until ENOSPC, %d bytes free", acked, freeBytes(t, disk))
	e2ekit.RequireNumbers(t, e2ekit.Read(t, b.Addr, "tight"), acked)
	// Smaller ones may still fit; whatever is acknowledged stays.
	for range 20 {
		if w.produce("tight", oneRecord(e2ekit.Value(acked, 3000))) == nil {
			acked++
		}
	}
	e2ekit.RequireNumbers(t, e2ekit.Read(t, b.Addr, "tight"), acked)
	b.Kill()

	if err := syscall.Mount("", disk, "", syscall.MS_REMOUNT, "size=96m"); err != nil {
		t.Fatal(err)
	}
	b.Start()
	records := e2ekit.Read(t, b.Addr, "tight")
	e2ekit.RequireNumbers(t, records, acked)
	w = dial(t, b.Addr)
	for range 10 {
		if err := w.produce("tight", oneRecord(e2ekit.Value(acked, 100_000))); err != nil {
			t.Fatalf("with room again: %v", err)
		}
		acked++
	}
	e2ekit.RequireNumbers(t, e2ekit.Read(t, b.Addr, "tight"), acked)
	b.Stop()
	out, err := exec.Command(proc.Binary(t), "storage", "verify", "--data", b.Data).CombinedOutput()
	if err != nil {
		t.Errorf("storage verify: %v\n%s", err, out)
	}
}

// The same without a restart: space returns while the broker runs.
func TestOSAppendResumesWhenAFullDiskHasSpaceAgain(t *testing.T) {
	testkit.NeedsRoot(t)
	disk := smallDisk(t, "64")
	b := proc.New(t, proc.Options{Data: filepath.Join(disk, "data"), Settings: []string{"karst.disk.reserve=0", "log.segment.bytes=4194304"}})
	b.Start()
	cl := e2ekit.Client(t, b.Addr)
	e2ekit.Create(t, cl, "tight", 1)
	const first = 100
	e2ekit.Produce(t, cl, "tight", 0, first, 1000)
	acked := uint64(first)
	filler := filepath.Join(disk, "filler")
	if err := fill(filler); err != nil {
		t.Fatal(err)
	}
	rejected := false
	for range 300 { // until the log's preallocated space is used up
		if err := produceOnce(t, b.Addr, "tight", e2ekit.Value(acked, 100_000)); err != nil {
			if err != kerr.KafkaStorageError {
				t.Fatalf("%v, want KAFKA_STORAGE_ERROR", err)
			}
			rejected = true
			break
		}
		acked++
	}
	if !rejected {
		t.Fatal("a disk without room takes 30 MB")
	}
	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "writing with room again", func() bool {
		return produceOnce(t, b.Addr, "tight", e2ekit.Value(acked, 100_000)) == nil
	})
	e2ekit.RequireNumbers(t, e2ekit.Read(t, b.Addr, "tight"), acked+1)
}

// fill writes a file until the disk is full.
func fill(path string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	for size := 1 << 20; size > 0; {
		if _, err := f.Write(make([]byte, size)); err != nil {
			size /= 2
		}
	}
	return nil
}
