//go:build ostest

package process

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sys/unix"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// The disk is thinly provisioned, and its pool runs full while the kernel writes the segments back.
func TestOSOneRestartRecoversFromFailedWritebacks(t *testing.T) {
	testkit.NeedsRoot(t)
	for _, end := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} { // only a clean shutdown sees the errors
		t.Run("journal "+end.String(), func(t *testing.T) {
			failWriteBacks(t, end, true)
		})
		t.Run("cache "+end.String(), func(t *testing.T) {
			failWriteBacks(t, end, false, "karst.durability=cache", "karst.flush.interval.ms=600000")
		})
	}
}

func failWriteBacks(t *testing.T, end syscall.Signal, synced bool, settings ...string) {
	const partitions, each = 60, 3
	pool, disk := smallDisk(t, "140"), t.TempDir()
	shell := func(line string) {
		if out, err := exec.Command("sh", "-ec", line, "sh", pool+"/image", disk).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", line, err, out)
		}
	}
	shell(`mkfs.ext4 -q -b 4096 -E lazy_itable_init=0 $1 128M; fallocate -l 128M $1; mount -o loop $1 $2`)
	t.Cleanup(func() { shell(`umount -l $2`) })
	b := proc.New(t, proc.Options{Settings: append(settings, "log.dirs="+disk+"/log")})
	b.Start()
	cl := e2ekit.Client(t, b.Addr)
	e2ekit.Create(t, cl, "wide", partitions)
	if synced {
		e2ekit.Create(t, cl, "first", 1)
		b.AwaitJournalInUse(func() { e2ekit.NoError(t, cl.ProduceSync(e2ekit.Within(t), &kgo.Record{Topic: "first"}).FirstErr()) })
	}
	write := func(n uint64) {
		records := make([]*kgo.Record, partitions)
		for p := range records {
			records[p] = &kgo.Record{Topic: "wide", Partition: int32(p), Value: e2ekit.Value(n, 100)}
		}
		e2ekit.NoError(t, cl.ProduceSync(e2ekit.Within(t), records...).FirstErr())
	}
	for n := range uint64(each) {
		write(n)
	}
	b.Signal(syscall.SIGSTOP)
	segments, err := filepath.Glob(disk + "/log/wide-*/*.log")
	e2ekit.NoError(t, err)
	for _, path := range segments {
		shell(fmt.Sprintf(`fallocate --punch-hole -l 4096 -o %d $1`, 4096*firstBlock(t, path)))
	}
	_ = fill(pool + "/filler")
	for _, path := range segments { // makes the page dirty again
		shell(fmt.Sprintf(`dd if=%s of=%[1]s conv=notrunc`, path))
	}
	shell(`! sync -f $2`)
	e2ekit.NoError(t, os.Remove(pool+"/filler"))
	b.Signal(end)
	if end != syscall.SIGKILL {
		b.Signal(syscall.SIGCONT)
	}
	b.Await("stop", func() bool { return !b.Running() })
	b.Start()
	if !strings.Contains(b.Log(), "had an I/O error") {
		t.Error("no write-back has failed")
	}
	cl = e2ekit.Client(t, b.Addr)
	write(each)
	b.Stop()
	shell(`umount $2; mount -o loop $1 $2`)
	b.Start()
	records := e2ekit.Read(t, b.Addr, "wide")
	if synced {
		e2ekit.RequireNumbers(t, records, each+1)
	} else if len(records) == 0 || e2ekit.Number(t, records[len(records)-1].Value) != each {
		t.Error("the record from after the restart is lost")
	}
}

// firstBlock returns the number of the disk's block in which a file begins.
func firstBlock(t *testing.T, path string) uint32 {
	const fibmap = 1
	f, err := os.Open(path)
	e2ekit.NoError(t, err)
	block, err := unix.IoctlGetUint32(int(f.Fd()), fibmap)
	e2ekit.NoError(t, err, f.Close())
	return block
}
