//go:build ostest

package process

import (
	"errors"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestOSFailedSendfileFallsBackToCopying(t *testing.T) {
	testkit.NeedsRoot(t)
	b := proc.New(t, proc.Options{})
	b.Start()
	e2ekit.Create(t, e2ekit.Client(t, b.Addr), "t", 1)
	w := dial(t, b.Addr)
	for n := range uint64(30) {
		if err := w.produce("t", oneRecord(e2ekit.Value(n, 100_000))); err != nil {
			t.Fatal(err)
		}
	}
	attach(t, b, "-e", "trace=sendfile", "-e", "inject=sendfile:error=EINVAL")
	e2ekit.RequireNumbers(t, e2ekit.Read(t, b.Addr, "t"), 30)
	if n := strings.Count(b.Log(), "does not support sendfile"); n != 1 {
		t.Errorf("%d warnings", n)
	}
}

func TestOSSyncOfAReadOnlyFileSystemFails(t *testing.T) {
	testkit.NeedsRoot(t)
	dir := smallDisk(t, "1")
	disk, err := vfs.OS().OpenDisk(dir)
	if errors.Is(err, errors.ErrUnsupported) {
		t.Skip("this kernel's syncfs is not used")
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = disk.Close() }()
	if err := errors.Join(disk.Sync(), syscall.Mount("", dir, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, "")); err != nil {
		t.Fatal(err)
	}
	if err := disk.Sync(); !errors.Is(err, syscall.EROFS) {
		t.Errorf("sync: %v", err)
	}
}

// Neither retention's interval nor the delay of deletions holds up a trim on a disk without a free byte.
func TestOSTrimFreesAFullDisk(t *testing.T) {
	testkit.NeedsRoot(t)
	disk := smallDisk(t, "32")
	b := proc.New(t, proc.Options{Settings: []string{"log.dirs=" + disk + "/log", "log.segment.delete.delay.ms=3600000"}})
	b.Start()
	cl := e2ekit.Client(t, b.Addr)
	e2ekit.Create(t, cl, "t", 1)
	w := dial(t, b.Addr)
	for n := range uint64(100) {
		if err := w.produce("t", oneRecord(e2ekit.Value(n, 100_000))); err != nil {
			t.Fatal(err)
		}
	}
	_ = fill(filepath.Join(disk, "filler"))
	testkit.Eventually(t, "a refusal", func() bool { return produceOnce(t, b.Addr, "t", e2ekit.Value(0, 10)) != nil })
	trim := kadm.Offsets{}
	trim.AddOffset("t", 0, -1, -1)
	if _, err := kadm.NewClient(cl).DeleteRecords(e2ekit.Within(t), trim); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "room", func() bool {
		return freeBytes(t, disk) > 9<<20 && produceOnce(t, b.Addr, "t", e2ekit.Value(0, 10)) == nil
	})
}
