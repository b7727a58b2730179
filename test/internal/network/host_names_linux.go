package network

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

var names struct {
	sync.Mutex
	file  *os.File
	lines []string // the name in each line
}

// SetHostName makes a name resolve to a host, replacing any earlier mapping. Go programs notice the
// change within 5 s. The first call must precede the start of the programs that use names.
func SetHostName(t testing.TB, name string, host int) {
	t.Helper()
	names.Lock()
	defer names.Unlock()
	if names.file == nil {
		must(t, mountEmptyOver(t, "/etc/resolv.conf").Close()) // an empty one means loopback
		names.file = mountEmptyOver(t, "/etc/hosts")
		machine, err := os.Hostname()
		must(t, err)
		setLine(t, "localhost "+machine, "127.0.0.1")
	}
	setLine(t, name, address(host))
}

// setLine overwrites a fixed-width line in place, so that no reader finds the file half written.
func setLine(t testing.TB, name, address string) {
	if !slices.Contains(names.lines, name) {
		names.lines = append(names.lines, name)
	}
	line := fmt.Appendf(nil, "%-15s %-111s\n", address, name)
	_, err := names.file.WriteAt(line, int64(slices.Index(names.lines, name)*len(line)))
	must(t, err)
}

// mountEmptyOver mounts an empty file over another. Only the hub and its children see that, because ip has
// given the hub a mount namespace.
func mountEmptyOver(t testing.TB, path string) *os.File {
	if !InHubNamespace() {
		t.Fatal("names need a hub")
	}
	f, err := os.Create(filepath.Join(t.TempDir(), "cover"))
	must(t, err)
	must(t, unix.Mount(f.Name(), path, "", unix.MS_BIND, ""))
	return f
}
