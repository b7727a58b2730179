//go:build compare && linux

package compare

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// volumeModel is the limits of a rented volume. It serves requests in their order of arrival, and
// saves nothing up for a burst. The zero value has no limits.
type volumeModel struct {
	bytes, requests float64 // a second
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

// volumes are the disks of one cluster. Each is a real file system on a loop device, whose file a
// FUSE server keeps in memory. That server is a process of its own: in this one, the clients would
// delay it, and an exit during a sync would wait for ever for its own answer.
type volumes struct {
	format  string
	mounts  []string
	servers []io.Writer
}

// volumeVariable makes the test binary serve a volume in the directory that it names.
const volumeVariable = "KARST_SERVE_VOLUME"

// add mounts a volume without limits until the test ends, and returns an empty directory on it.
func (v *volumes) add(t *testing.T) string {
	run := func(program string, args ...string) string {
		return strings.TrimSpace(string(output(t, exec.Command(program, args...))))
	}
	file, server := startVolumeServer(t)
	device := run("losetup", "--find", "--show", "--direct-io=on", "--sector-size", fmt.Sprint(volumePage), file)
	t.Cleanup(func() { run("losetup", "--detach", device) })
	queue := map[string]string{"nr_requests": "64", "max_sectors_kb": "256", "write_cache": "write through"}
	for name, value := range queue {
		path := filepath.Join("/sys/block", filepath.Base(device), "queue", name)
		before := readFile(t, path) // the device keeps its settings for its next user
		must(t, os.WriteFile(path, []byte(value), 0))
		t.Cleanup(func() { must(t, os.WriteFile(path, []byte(before), 0)) })
	}
	mount := t.TempDir()
	run("mkfs."+v.format, "-q", volumeFormats[v.format].mkfs, device)
	run("mount", "-o", volumeFormats[v.format].mount, device, mount)
	t.Cleanup(func() { run("umount", mount) })
	v.mounts, v.servers = append(v.mounts, mount), append(v.servers, server)
	dir := filepath.Join(mount, "broker")
	must(t, os.Mkdir(dir, 0o700))
	return dir
}

func startVolumeServer(t *testing.T) (file string, limits io.Writer) {
	dir, server := t.TempDir(), exec.Command(os.Args[0])
	server.Env, server.Stderr = append(os.Environ(), volumeVariable+"="+dir), os.Stderr
	in, err := server.StdinPipe()
	must(t, err)
	out, err := server.StdoutPipe()
	must(t, err)
	must(t, server.Start())
	t.Cleanup(func() { must(t, errors.Join(in.Close(), server.Wait())) })
	_, err = fmt.Fscanln(out, &file)
	must(t, err)
	return filepath.Join(dir, file), in
}

func (v *volumes) limit(t *testing.T, m volumeModel) {
	for _, server := range v.servers {
		_, err := fmt.Fprintln(server, m.bytes, m.requests, int64(m.latency))
		must(t, err)
	}
}

// flush syncs all file systems at once.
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

// serveVolume prints the name of its file, and takes limits from standard input until that ends.
func serveVolume(dir string) (status int) {
	const name = "disk"
	file, root := &volumeFile{pages: map[int64][]byte{}}, &fs.Inode{}
	_, err := fs.Mount(dir, root, &fs.Options{
		DirectMount: true, MaxWrite: 1 << 20, MaxBackground: 128, ExtraCapabilities: fuse.CAP_ASYNC_DIO,
		OnAdd: func(ctx context.Context) {
			root.AddChild(name, root.NewPersistentInode(ctx, file, fs.StableAttr{}), false)
		},
	})
	if err == nil {
		fmt.Println(name)
		file.followLimits()
		err = unix.Unmount(dir, unix.MNT_DETACH)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "a volume needs root and FUSE:", err)
		return 1
	}
	return 0
}

const volumePage = 4096

var zeroPage [volumePage]byte

// volumeFile is the file behind a loop device. Pages of zeros take no memory.
type volumeFile struct {
	fs.Inode
	mu    sync.Mutex
	model volumeModel
	pages map[int64][]byte
	free  time.Time // when the requests so far have had their turns
}

func (f *volumeFile) followLimits() {
	for {
		var m volumeModel
		if _, err := fmt.Scanln(&m.bytes, &m.requests, &m.latency); err != nil {
			return
		}
		f.mu.Lock()
		f.model = m
		f.mu.Unlock()
	}
}

// admit queues a request, and returns the time until its answer.
func (f *volumeFile) admit(size int) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.model == (volumeModel{}) {
		return 0
	}
	now := time.Now()
	queued := max(0, f.free.Sub(now))
	cost := time.Duration(max(float64(size)/f.model.bytes, 1/f.model.requests) * float64(time.Second))
	f.free = now.Add(queued + cost)
	return queued + f.model.latency
}

func (*volumeFile) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode, out.Size = 0o600, 64<<30
	return 0
}

func (*volumeFile) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO | fuse.FOPEN_PARALLEL_DIRECT_WRITES, 0
}

func (*volumeFile) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno { return 0 }

func (f *volumeFile) Read(_ context.Context, _ fs.FileHandle, p []byte, at int64) (fuse.ReadResult, syscall.Errno) {
	time.Sleep(f.admit(len(p)))
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(p)
	for i := 0; i < len(p); i += volumePage {
		copy(p[i:], f.pages[at+int64(i)])
	}
	return fuse.ReadResultData(p), 0
}

func (f *volumeFile) Write(_ context.Context, _ fs.FileHandle, p []byte, at int64) (uint32, syscall.Errno) {
	time.Sleep(f.admit(len(p)))
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := 0; i < len(p); i += volumePage {
		if page := p[i : i+volumePage]; bytes.Equal(page, zeroPage[:]) {
			delete(f.pages, at+int64(i))
		} else {
			f.pages[at+int64(i)] = bytes.Clone(page)
		}
	}
	return uint32(len(p)), 0
}
