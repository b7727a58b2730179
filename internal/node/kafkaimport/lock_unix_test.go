//go:build unix

package kafkaimport

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/karstlog/karst/internal/util/vfs"
)

// A process cannot see its own POSIX record locks, so the test holds the lock, as Kafka does, and
// runs itself again to look for it.
func TestDirectoryOfARunningKafkaIsRejected(t *testing.T) {
	const variable = "KARST_TEST_LOCKED_DIR"
	if dir := os.Getenv(variable); dir != "" {
		if err := checkKafkaStopped(vfs.OS(), []string{dir}); !errors.Is(err, vfs.ErrLocked) {
			t.Fatalf("got %v, want %v", err, vfs.ErrLocked)
		}
		return
	}
	dir := t.TempDir()
	lock, err := os.Create(filepath.Join(dir, ".lock"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = lock.Close() }()
	if err := checkKafkaStopped(vfs.OS(), []string{dir}); err != nil {
		t.Fatalf("the directory of a stopped Kafka: %v", err)
	}
	if err := syscall.FcntlFlock(lock.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_WRLCK}); err != nil {
		t.Fatal(err)
	}
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), variable+"="+dir)
	if out, err := child.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
