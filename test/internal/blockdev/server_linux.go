package blockdev

import (
	"context"
	"fmt"
	"net/rpc"
	"os"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// dirVariable makes the test binary serve devices in the directory that it names.
const dirVariable = "KARST_SERVE_DEVICES"

// ServeIfChild serves devices and then exits, if Start has started this process.
func ServeIfChild() {
	dir := os.Getenv(dirVariable)
	if dir == "" {
		return
	}
	if err := serve(dir); err != nil {
		fmt.Fprintln(os.Stderr, "serve block devices:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// serve handles the test's calls until standard input ends.
func serve(dir string) error {
	s, calls := &devices{root: &fs.Inode{}}, rpc.NewServer()
	s.changed.L = &s.mu
	if err := calls.RegisterName("devices", s); err != nil {
		return err
	}
	_, err := fs.Mount(dir, s.root, &fs.Options{
		DirectMount: true, MaxWrite: 1 << 20, MaxBackground: 128, ExtraCapabilities: fuse.CAP_ASYNC_DIO,
		DisableSplice: true, // the largest reads do not fit a pipe
	})
	if err != nil {
		return err
	}
	calls.ServeConn(pipes{os.Stdin, os.Stdout})
	return unix.Unmount(dir, unix.MNT_DETACH)
}

// SpeedLimits are the limits of a cloud volume. It serves requests in their order of arrival, and
// has no burst credits. The zero value has no limits.
type SpeedLimits struct {
	Bytes, Requests float64 // per second
	Latency         time.Duration
}

// devices is the state of the server process. Its exported methods are the test's calls.
type devices struct {
	root *fs.Inode

	mu      sync.Mutex // also guards the files
	changed sync.Cond  // signals that the state of a file has changed
	files   []*file
	limits  SpeedLimits
	armed   *PowerFailure
}

type none = struct{}

func (s *devices) Add(o Options, id *int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := &file{devices: s, size: o.Size, medium: newMedium(o.WriteCache)}
	*id, s.files = len(s.files), append(s.files, f)
	s.root.AddChild(strconv.Itoa(*id), s.root.NewPersistentInode(context.Background(), f, fs.StableAttr{}), false)
	return nil
}

func (s *devices) Limit(l SpeedLimits, _ *none) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limits = l
	return nil
}

// file is the file behind a loop device.
type file struct {
	fs.Inode
	*devices
	size   int64
	medium *medium
	held   bool      // power has failed, and requests get no response
	free   time.Time // when the queued requests will have been served
}

// admit waits for a request's turn, and returns with the lock held.
func (f *file) admit(size int) {
	f.mu.Lock()
	if l := f.limits; l != (SpeedLimits{}) {
		now := time.Now()
		queued := max(0, f.free.Sub(now))
		f.free = now.Add(queued + time.Duration(max(float64(size)/l.Bytes, 1/l.Requests)*float64(time.Second)))
		f.mu.Unlock()
		time.Sleep(queued + l.Latency)
		f.mu.Lock()
	}
	f.waitWhileHeldLocked()
}

// maxHold limits how long a request hangs. No signal can end a test that waits for its own held
// device, so the server then exits, which fails all requests.
const maxHold = 2 * time.Minute

func (f *file) waitWhileHeldLocked() {
	if !f.held {
		return
	}
	defer time.AfterFunc(maxHold, func() {
		fmt.Fprintln(os.Stderr, "a block device has not been released for", maxHold)
		os.Exit(1)
	}).Stop()
	for f.held {
		f.changed.Wait()
	}
}

func (f *file) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode, out.Size = 0o600, uint64(f.size)
	return 0
}

func (*file) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO | fuse.FOPEN_PARALLEL_DIRECT_WRITES, 0
}

func (f *file) Read(_ context.Context, _ fs.FileHandle, p []byte, at int64) (fuse.ReadResult, syscall.Errno) {
	f.admit(len(p))
	defer f.mu.Unlock()
	f.medium.pages.read(p, at)
	return fuse.ReadResultData(p), 0
}

func (f *file) Write(_ context.Context, _ fs.FileHandle, p []byte, at int64) (uint32, syscall.Errno) {
	f.admit(len(p))
	defer f.mu.Unlock()
	f.medium.write(p, at)
	return uint32(len(p)), 0
}

// Fsync is how the loop device flushes the write cache.
func (f *file) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failIfDueLocked(f)
	f.waitWhileHeldLocked()
	f.medium.flush()
	return 0
}
