package doctorfixes

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// smallDisk is the setting for a log directory on a file system of 32 MiB.
func smallDisk(t *testing.T) string { return "log.dirs=" + diskOf(t, "32m") }

// diskOf returns a path on a new file system.
func diskOf(t *testing.T, size string) string {
	t.Helper()
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size="+size); err != nil {
		testkit.SkipOrFail(t, "this test mounts a tmpfs: %v", err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return filepath.Join(dir, "log")
}

// fill writes 29 MB to the four partitions of t, which is 86 % of a small disk.
func (s testCluster) fill() {
	s.t.Helper()
	for p := range 4 {
		s.MustShell(fmt.Sprint("head -c 5400000 /dev/urandom | base64 -w 10000 | kctl produce t -z none -p ", p))
	}
}

// A disk that other files have filled, as on a laptop, is unhealthy only while the broker rejects
// writes to it.
func TestDiskFilledByOtherFilesIsUnhealthyOnlyWhileWritesFail(t *testing.T) {
	testkit.SlowParallel(t)
	dir := diskOf(t, "64m")
	s := startCluster(t, 1, "log.dirs="+dir)
	// A download is in progress while the doctor runs, so the first finding is about the growth of
	// a half-empty disk.
	film := filepath.Dir(dir) + "/film"
	s.MustShell("head -c 30M /dev/zero >" + film)
	download := exec.CommandContext(t.Context(), "sh", "-c",
		"for _ in $(seq 28); do sleep 0.2; head -c 1M /dev/zero; done >>"+film)
	if err := download.Start(); err != nil {
		t.Fatal(err)
	}
	s.requireText(s.AwaitFinding("disk-filling").Fix, "other files")
	if err := download.Wait(); err != nil {
		t.Fatal(err)
	}
	s.requireText(s.AwaitFinding("disk-filling").Fix, "other files")
	s.AwaitHealth()
	s.kctl("config set broker default karst.disk.reserve=8000000")
	s.ApplyDoctorFixWith("dir-full", func(f proc.Finding) {
		s.requireText(f.Fix, "karst.disk.reserve")
		s.kctl("config set broker default karst.disk.reserve=1000000")
	})
	s.AwaitHealth()
}

func TestDiskSpaceFixesFreeSpace(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, smallDisk(t), "log.segment.delete.delay.ms=100")
	s.kctl("topic create t -p 4")
	s.fill()
	s.kctl("config set broker default karst.disk.reserve=8000000")
	s.ApplyDoctorFixWith("dir-full", func(f proc.Finding) {
		s.requireText(s.RunFixCommands(f, "topic list"), "MiB")
		s.RunFixCommands(fillPlaceholders(f, "TOPIC", "t", "TIME", "now"), "topic trim")
	})
	s.write("t", "a")
	s.awaitRecords("t", "a")

	s.kctl("config unset broker default karst.disk.reserve")
	s.fill()
	s.AddBroker(2, smallDisk(t)).Start()
	s.await("broker list -o go={{.id}}{{.state}}", "2alive")
	s.ApplyDoctorFix("disk-filling", "rebalance")
	s.awaitNoFindings("single-replica")
	if n := strings.Count(s.kctl("consume t -s start --exit"), "\n"); n != 4*720+1 {
		t.Errorf("t has %d records", n)
	}
}
