//go:build compare && linux

package compare

import (
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/karstlog/karst/test/internal/blockdev"
)

// volumeModel holds the limits of a cloud volume. It serves requests in order of arrival, and has
// no burst credits. The zero value has no limits.
type volumeModel struct {
	bytes, requests float64 // per second
	latency         time.Duration
}

var volumeModels = map[string]volumeModel{
	"cloud": {125e6, 3000, time.Millisecond},
	"small": {60e6, 500, 4 * time.Millisecond},
}

// volumeFormats has the options of mkfs and mount for each file system.
var volumeFormats = map[string]struct{ mkfs, mount string }{
	"ext4": {"-Enodiscard,assume_storage_prezeroed=1", "noinit_itable"},
	"xfs":  {"-K", "defaults"},
}

// volumes are the disks of one cluster. Each is a real file system on a simulated device.
type volumes struct {
	format  string
	mounts  []string
	servers []*blockdev.Server
}

// add mounts a volume without limits until the test ends, and returns an empty directory on it.
func (v *volumes) add(t *testing.T) string {
	run := func(program string, args ...string) { output(t, exec.Command(program, args...)) }
	server := blockdev.Start(t)
	device := server.AddDevice(blockdev.Options{
		Size: 64 << 30, SectorSize: 4096, Queue: map[string]string{"nr_requests": "64", "max_sectors_kb": "256"},
	}).Path
	mount := t.TempDir()
	run("mkfs."+v.format, "-q", volumeFormats[v.format].mkfs, device)
	run("mount", "-o", volumeFormats[v.format].mount, device, mount)
	t.Cleanup(func() { run("umount", mount) })
	v.mounts, v.servers = append(v.mounts, mount), append(v.servers, server)
	dir := filepath.Join(mount, "broker")
	must(t, os.Mkdir(dir, 0o700))
	return dir
}

func (v *volumes) limit(t *testing.T, m volumeModel) {
	t.Helper()
	for _, server := range v.servers {
		server.SetSpeedLimits(blockdev.SpeedLimits{Bytes: m.bytes, Requests: m.requests, Latency: m.latency})
	}
}

// flush syncs all file systems concurrently.
func (v *volumes) flush(t *testing.T) {
	var syncing sync.WaitGroup
	for _, mount := range v.mounts {
		syncing.Go(func() {
			if out, err := exec.Command("sync", "-f", mount).CombinedOutput(); err != nil {
				t.Errorf("sync: %v: %s", err, out)
			}
		})
	}
	syncing.Wait()
}

// traffic returns the bytes of all volumes so far, with those of their devices' earlier users.
func (v *volumes) traffic(t *testing.T) (written, read float64) {
	for _, mount := range v.mounts {
		_, w, r := diskCounts(t, mount)
		written, read = written+w, read+r
	}
	return written, read
}
