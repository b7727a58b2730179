package soak

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/karstlog/karst/test/internal/network"
)

// This file gives each broker a simulated machine, if the test has root: a host, a small disk and a
// boot id. The main site's disks have ext4 on a loop device, so that they can lose unsynced data.

const diskSize = "512M"

func (w *world) shell(line string, args ...string) {
	w.t.Helper()
	if out, err := exec.Command("sh", append([]string{"-ec", line, "sh"}, args...)...).CombinedOutput(); err != nil {
		w.t.Fatalf("%s: %v: %s", line, err, out)
	}
}

// makeMachinesDir creates the directory of all machines. Each broker has a copy of the test's
// mounts. This mount is shared, so that unmounting a disk below it also propagates to those copies.
func (w *world) makeMachinesDir() {
	machinesDir := filepath.Join(w.dir, "machines")
	w.must(os.Mkdir(machinesDir, 0o700))
	if network.InHubNamespace() {
		w.shell(`mount -t tmpfs tmpfs "$1"; mount --make-shared "$1"`, machinesDir)
		w.t.Cleanup(func() { w.shell(`umount -l "$1"`, machinesDir) })
	}
}

func (b *broker) disk() string { return filepath.Join(b.machine, "disk") }

func (w *world) buildMachine(b *broker) {
	b.machine = filepath.Join(w.dir, "machines", rand.Text())
	w.must(os.MkdirAll(b.disk(), 0o700))
	if !network.InHubNamespace() {
		return
	}
	b.host = network.AddHost(w.t)
	w.newBootID(b)
	if b.site.name == mainSite {
		w.shell(`cd "$1"; mkfs.ext4 -q -b 4096 -m 0 -J size=16 -E lazy_itable_init=0 image $2; mount -o loop image disk`,
			b.machine, diskSize)
	} else {
		w.shell(`mount -t tmpfs -o size=$2 tmpfs "$1"`, b.disk(), diskSize)
	}
}

// destroyMachine kills a broker, and frees its disk.
func (w *world) destroyMachine(b *broker) {
	b.Kill()
	if network.InHubNamespace() {
		w.shell(`umount "$1"`, b.disk())
	}
	w.must(os.RemoveAll(b.machine))
}

// install sets the binary with which a broker is next started.
func (w *world) install(b *broker, binary string) {
	if network.InHubNamespace() {
		w.must(os.WriteFile(filepath.Join(b.machine, "binary"), fmt.Appendln(nil, binary), 0o600))
		script, err := filepath.Abs("testdata/boot.sh")
		w.must(err)
		binary = script
	}
	b.SetBinary(binary)
}

func (w *world) newBootID(b *broker) {
	w.must(os.WriteFile(filepath.Join(b.machine, "boot_id"), fmt.Appendln(nil, rand.Text()), 0o600))
}

// losePower kills the brokers concurrently, discards the unsynced data on their disks, and gives
// their machines new boot ids.
func (w *world) losePower(brokers ...*broker) {
	const shutdown, withoutFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH
	var kills []func()
	for _, b := range brokers {
		kills = append(kills, b.Kill)
	}
	runConcurrently(kills...)
	for _, b := range brokers {
		disk, err := os.Open(b.disk())
		w.must(err)
		w.must(unix.IoctlSetPointerInt(int(disk.Fd()), shutdown, withoutFlush))
		w.must(disk.Close())
	}
	for _, b := range brokers {
		w.shell(`cd "$1"; umount disk; mount -o loop image disk`, b.machine)
		w.newBootID(b)
	}
}

// fillDisk takes all the free space, as a runaway log file does.
func (w *world) fillDisk(b *broker) (heal func()) {
	w.shell(`cd "$1"; fallocate -l $(($(stat -f -c '%a * %S' .) - 65536)) filler 2>/dev/null || true
		cat /dev/zero >>filler 2>/dev/null || true`, b.disk())
	return func() {
		w.must(os.Remove(filepath.Join(b.disk(), "filler")))
		if !b.Running() { // it may exit when its metadata log cannot grow
			b.StartWithoutWaiting()
		}
	}
}
