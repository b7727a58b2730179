//go:build ostest

package chaos

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// Followers are never removed from the ISR for their lag in this test. The broker with the full
// disk has to resign on its own, both as a leader and as a follower.
func TestOSOneFullDiskOfThreeBlocksNoProducer(t *testing.T) {
	testkit.NeedsRoot(t)
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=120m"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	c := proc.NewClusterOf(t, 3, func(id int) proc.Options {
		o := proc.Options{Settings: []string{"replica.lag.time.max.ms=3600000"}}
		if id == 1 {
			o.Data = filepath.Join(disk, "data")
		}
		return o
	})
	c.ExpectNoLoss()
	c.Start()
	c.AwaitHealth()
	l := newLoad(t, c.BootstrapServers(), 6)
	l.createTopic(3)
	l.produceLarge(0, 2)
	filler := filepath.Join(disk, "filler")
	if err := os.WriteFile(filler, make([]byte, 120<<20), 0o644); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("fill the disk: %v", err)
	}
	l.produceLarge(2, 50)
	c.AwaitFinding("dir-full")
	if out, _, status := c.Kctl("doctor"); status == 0 || !strings.Contains(out, "full") {
		t.Errorf("doctor ends with %d:\n%s", status, out)
	}
	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	c.AwaitHealth()
	expectOnEveryReplica(t, c, 6, 50)
}
