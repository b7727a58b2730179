//go:build ostest

package process

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// The disk is too small for a ballast file, so the broker has no space of its own to release.
func TestOSStartupOnAFullDiskReportsWhatToFree(t *testing.T) {
	testkit.NeedsRoot(t)
	disk := smallDisk(t, "48")
	b := proc.New(t, proc.Options{Data: filepath.Join(disk, "data")})
	b.Start()
	produceTopic(t, b.Addr, "t", 10)
	b.Stop()
	filler := filepath.Join(disk, "filler")
	if err := os.WriteFile(filler, make([]byte, 48<<20), 0o644); !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
	b.StartWithoutWaiting()
	testkit.Eventually(t, "the broker says what to free", func() bool { return strings.Contains(b.Log(), "free 16 MiB") })
	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	// A broker that is waiting continues its startup automatically. One that has failed is
	// restarted.
	testkit.Eventually(t, "the broker serves or has exited", func() bool { return b.ReportedReady() || !b.Running() })
	if !b.ReportedReady() {
		b.Kill()
		b.Start()
	}
	e2ekit.RequireNumbers(t, e2ekit.Read(t, b.Addr, "t"), 10)
}

// A full XFS cannot create even an empty file. An inode limit has the same effect, and makes the
// creation of each file fail in turn, both in a new broker and after a restart.
func TestOSStartupThatCannotCreateAFileReportsWhatToFree(t *testing.T) {
	testkit.NeedsRoot(t)
	for _, restart := range []bool{false, true} {
		served := false
		for spare := uint64(0); !served; spare++ {
			disk := smallDisk(t, "48")
			b := proc.New(t, proc.Options{Data: filepath.Join(disk, "data")})
			if restart {
				b.Start()
				b.Stop()
			}
			var s syscall.Statfs_t
			err := syscall.Statfs(disk, &s)
			limit := fmt.Sprintf("nr_inodes=%d", s.Files-s.Ffree+spare)
			if err = errors.Join(err, syscall.Mount("", disk, "", syscall.MS_REMOUNT, limit)); err != nil {
				t.Fatal(err)
			}
			b.StartWithoutWaiting()
			testkit.Eventually(t, "the broker serves or has exited", func() bool { return b.ReportedReady() || !b.Running() })
			if served = b.ReportedReady(); !served && !strings.Contains(b.Log(), "free 16 MiB") {
				t.Errorf("restart %v, %d spare files:\n%s", restart, spare, b.Log())
			}
			b.Kill()
		}
	}
}

func TestOSCompatImageTakesOverItsVolumeAndDropsRoot(t *testing.T) {
	testkit.NeedsRoot(t)
	asRoot := proc.New(t, proc.Options{})
	asRoot.Start()
	produceTopic(t, asRoot.Addr, "t", 10)
	asRoot.Stop()
	b := proc.New(t, proc.Options{Data: asRoot.Data, Env: []string{"KARST_IMAGE=compat"}})
	b.Start()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", b.PID()))
	if err != nil {
		t.Fatal(err)
	}
	e2ekit.RequireText(t, string(status), "Uid:\t1001\t1001\t1001", "Gid:\t0\t0\t0")
	e2ekit.Produce(t, e2ekit.Client(t, b.Addr), "t", 10, 20, 20)
	e2ekit.RequireNumbers(t, e2ekit.Read(t, b.Addr, "t"), 20)
}

// The broker's user can replace its directories with symbolic links. That must not give it access
// to other files when the container is next started as root.
func TestOSCompatImageFollowsOnlySymlinksOwnedByRoot(t *testing.T) {
	testkit.NeedsRoot(t)
	for _, owner := range []int{0, 1001} {
		target, volume := t.TempDir(), t.TempDir()
		inner, link := filepath.Join(volume, "inner"), filepath.Join(volume, "data")
		if err := errors.Join(os.Symlink(target, inner), os.Lchown(inner, owner, 0), os.Symlink("inner", link)); err != nil {
			t.Fatal(err)
		}
		b := proc.New(t, proc.Options{Data: link, Env: []string{"KARST_IMAGE=compat"}})
		b.StartWithoutWaiting()
		testkit.Eventually(t, "the broker serves or has exited", func() bool { return b.ReportedReady() || !b.Running() })
		b.Kill()
		var st syscall.Stat_t
		if err := syscall.Stat(target, &st); err != nil || (st.Uid == 1001) != (owner == 0) {
			t.Errorf("the target of a link of uid %d belongs to uid %d (%v)", owner, st.Uid, err)
		}
		if owner != 0 {
			e2ekit.RequireText(t, b.Log(), inner, "is not owned by root")
		}
	}
}
