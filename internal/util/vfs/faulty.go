package vfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"
)

// ErrCrashed is the error of every operation after a simulated crash.
var ErrCrashed = errors.New("process crashed")

var errAfterCrash = fmt.Errorf("%w before this operation", ErrCrashed)

// OpKind is the type of a file system operation.
type OpKind string

// The kinds of operations. Those in MutatingOpKinds change the content of the disk, or make it
// durable.
const (
	OpCreate      OpKind = "create" // an open that creates the file
	OpOpen        OpKind = "open"
	OpRead        OpKind = "read"
	OpWrite       OpKind = "write"
	OpSync        OpKind = "sync"
	OpTruncate    OpKind = "truncate"
	OpMap         OpKind = "map"
	OpRename      OpKind = "rename"
	OpRemove      OpKind = "remove"
	OpMkdir       OpKind = "mkdir"
	OpSyncDir     OpKind = "syncdir"
	OpReadDir     OpKind = "readdir"
	OpStat        OpKind = "stat"
	OpLock        OpKind = "lock"
	OpSetTime     OpKind = "settime"
	OpSpace       OpKind = "space"
	OpSyncDisk    OpKind = "syncdisk"
	OpPreallocate OpKind = "reserve"
)

// MutatingOpKinds returns the kinds of operations that change the disk. These are the points at
// which a crash makes a difference.
func MutatingOpKinds() []OpKind {
	return []OpKind{OpCreate, OpWrite, OpSync, OpTruncate, OpRename, OpRemove, OpMkdir, OpSyncDir, OpSyncDisk}
}

// Op is one operation on a file system.
type Op struct {
	Kind OpKind
	Path string
	To   string // the target of a rename
	Off  int64  // of a read or write; the size of a truncation
	Len  int    // of a read or write
}

// String is for comparing lists of operations: "write /d/x 0+61".
func (o Op) String() string {
	switch o.Kind {
	case OpRead, OpWrite:
		return fmt.Sprintf("%s %s %d+%d", o.Kind, o.Path, o.Off, o.Len)
	case OpTruncate:
		return fmt.Sprintf("%s %s %d", o.Kind, o.Path, o.Off)
	case OpRename:
		return fmt.Sprintf("%s %s %s", o.Kind, o.Path, o.To)
	}
	return fmt.Sprintf("%s %s", o.Kind, o.Path)
}

// Fault is an error that is injected in place of an operation. A failing write writes half of its
// bytes before it returns the error. A failing sync leaves pages that count as clean but never
// reach the disk, as on Linux.
type Fault struct{ Err error }

// Faulty wraps another file system. It counts and records operations and injects faults.
type Faulty struct {
	inner FS
	mu    struct {
		sync.Mutex
		counts  map[OpKind]int
		ops     []Op
		record  []OpKind
		hook    func(Op) *Fault
		nth     map[int]nthFault // by id
		nextID  int
		crashed bool
	}
}

type nthFault struct {
	left  int // matching operations left until the fault happens
	kinds []OpKind
	err   error
	crash bool
}

// NewFaulty wraps inner. Initially it records the operations of MutatingOpKinds.
func NewFaulty(inner FS) *Faulty {
	f := &Faulty{inner: inner}
	f.mu.counts = map[OpKind]int{}
	f.mu.nth = map[int]nthFault{}
	f.mu.record = MutatingOpKinds()
	return f
}

// SetHook sets a function that is called before every operation, and may return a Fault to inject.
// It is called without locks, and may block to simulate a stalled disk.
func (f *Faulty) SetHook(hook func(Op) *Fault) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.hook = hook
}

// FailNth makes the nth operation from now fail, counting from 1. Only operations of the given
// kinds count, or all operations if no kind is given.
func (f *Faulty) FailNth(n int, err error, kinds ...OpKind) {
	f.scheduleFault(nthFault{n, kinds, err, false})
}

// CrashAt simulates a crash at the nth operation from now. A write is half done, any other operation not at all. All later
// operations fail with ErrCrashed.
func (f *Faulty) CrashAt(n int, kinds ...OpKind) {
	f.scheduleFault(nthFault{n, kinds, ErrCrashed, true})
}

func (f *Faulty) scheduleFault(p nthFault) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.nextID++
	f.mu.nth[f.mu.nextID] = p
}

// Crash simulates a process crash: every later operation fails with ErrCrashed.
func (f *Faulty) Crash() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.crashed = true
}

// Crashed reports whether a simulated crash has happened.
func (f *Faulty) Crashed() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.crashed
}

// ClearFaults removes all planned faults and the hook, and undoes a simulated crash.
func (f *Faulty) ClearFaults() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.hook = nil
	clear(f.mu.nth)
	f.mu.crashed = false
}

// OpCount returns the number of operations of the given kinds so far, or of all kinds if none is
// given.
func (f *Faulty) OpCount(kinds ...OpKind) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := 0
	for k, c := range f.mu.counts {
		if len(kinds) == 0 || slices.Contains(kinds, k) {
			n += c
		}
	}
	return n
}

// RecordOps sets the kinds that RecordedOps lists, and discards the operations that were recorded
// so far.
func (f *Faulty) RecordOps(kinds ...OpKind) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.record = kinds
	f.mu.ops = nil
}

// RecordedOps lists the recorded operations that were begun, failed ones included.
func (f *Faulty) RecordedOps() []Op {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.mu.ops)
}

// faultFor counts op and returns its fault, or nil.
func (f *Faulty) faultFor(op Op) error {
	hook, err := f.count(op)
	if err != nil || hook == nil {
		return err
	}
	if fault := hook(op); fault != nil {
		return pathError(string(op.Kind), op.Path, fault.Err)
	}
	return nil
}

func (f *Faulty) count(op Op) (hook func(Op) *Fault, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.crashed {
		return nil, pathError(string(op.Kind), op.Path, errAfterCrash)
	}
	f.mu.counts[op.Kind]++
	if slices.Contains(f.mu.record, op.Kind) {
		f.mu.ops = append(f.mu.ops, op)
	}
	for id, p := range f.mu.nth {
		if len(p.kinds) > 0 && !slices.Contains(p.kinds, op.Kind) {
			continue
		}
		p.left--
		f.mu.nth[id] = p
		if p.left == 0 {
			delete(f.mu.nth, id)
			f.mu.crashed = f.mu.crashed || p.crash
			err = pathError(string(op.Kind), op.Path, p.err)
		}
	}
	return f.mu.hook, err
}

// OpenFile implements FS.
func (f *Faulty) OpenFile(name string, flag int, perm fs.FileMode) (File, error) {
	op := Op{Kind: OpOpen, Path: name}
	if flag&os.O_CREATE != 0 {
		if _, err := f.inner.Stat(name); errors.Is(err, fs.ErrNotExist) {
			op.Kind = OpCreate
		}
	}
	if op.Kind == OpOpen && flag&os.O_TRUNC != 0 {
		op.Kind = OpTruncate
	}
	if err := f.faultFor(op); err != nil {
		return nil, err
	}
	file, err := f.inner.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return &faultyFile{file, f}, nil
}

// Stat implements FS.
func (f *Faulty) Stat(name string) (fs.FileInfo, error) {
	if err := f.faultFor(Op{Kind: OpStat, Path: name}); err != nil {
		return nil, err
	}
	return f.inner.Stat(name)
}

// ReadDir implements FS.
func (f *Faulty) ReadDir(name string) ([]fs.DirEntry, error) {
	if err := f.faultFor(Op{Kind: OpReadDir, Path: name}); err != nil {
		return nil, err
	}
	return f.inner.ReadDir(name)
}

// MkdirAll implements FS. It is an operation only when the directory is missing.
func (f *Faulty) MkdirAll(name string, perm fs.FileMode) error {
	kind := OpMkdir
	if _, err := f.inner.Stat(name); err == nil {
		kind = OpStat
	}
	if err := f.faultFor(Op{Kind: kind, Path: name}); err != nil {
		return err
	}
	return f.inner.MkdirAll(name, perm)
}

// Rename implements FS.
func (f *Faulty) Rename(from, to string) error {
	if err := f.faultFor(Op{Kind: OpRename, Path: from, To: to}); err != nil {
		return err
	}
	return f.inner.Rename(from, to)
}

// SetModTime implements FS.
func (f *Faulty) SetModTime(name string, t time.Time) error {
	if err := f.faultFor(Op{Kind: OpSetTime, Path: name}); err != nil {
		return err
	}
	return f.inner.SetModTime(name, t)
}

// Remove implements FS.
func (f *Faulty) Remove(name string) error {
	if err := f.faultFor(Op{Kind: OpRemove, Path: name}); err != nil {
		return err
	}
	return f.inner.Remove(name)
}

// RemoveAll implements FS. Each file and directory of the tree counts as one operation.
func (f *Faulty) RemoveAll(name string) error {
	info, err := f.inner.Stat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if info.IsDir() {
		entries, err := f.ReadDir(name)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if err := f.RemoveAll(filepath.Join(name, e.Name())); err != nil {
				return err
			}
		}
	}
	return f.Remove(name)
}

// SyncDir implements FS.
func (f *Faulty) SyncDir(name string) error {
	if err := f.faultFor(Op{Kind: OpSyncDir, Path: name}); err != nil {
		return err
	}
	return f.inner.SyncDir(name)
}

// Lock implements FS.
func (f *Faulty) Lock(name string) (io.Closer, error) {
	if err := f.faultFor(Op{Kind: OpLock, Path: name}); err != nil {
		return nil, err
	}
	return f.inner.Lock(name)
}

// Space implements FS.
func (f *Faulty) Space(name string) (total, free int64, err error) {
	if err := f.faultFor(Op{Kind: OpSpace, Path: name}); err != nil {
		return 0, 0, err
	}
	return f.inner.Space(name)
}

// OpenDisk implements FS.
func (f *Faulty) OpenDisk(name string) (Disk, error) {
	if err := f.faultFor(Op{Kind: OpOpen, Path: name}); err != nil {
		return nil, err
	}
	d, err := f.inner.OpenDisk(name)
	if err != nil {
		return nil, err
	}
	return &faultyDisk{d, f, name}, nil
}

type faultyDisk struct {
	Disk
	f    *Faulty
	path string
}

// Sync fails in the same way as a file's Sync, but for all files.
func (d *faultyDisk) Sync() error {
	err := d.f.faultFor(Op{Kind: OpSyncDisk, Path: d.path})
	if err == nil {
		return d.Disk.Sync()
	}
	if l, ok := d.Disk.(interface{ loseDirty() }); ok && !errors.Is(err, ErrCrashed) {
		l.loseDirty()
	}
	if errors.Is(err, errIgnored) {
		return nil
	}
	return err
}

type faultyFile struct {
	File
	f *Faulty
}

func (f *faultyFile) ReadAt(p []byte, off int64) (int, error) {
	if err := f.f.faultFor(Op{Kind: OpRead, Path: f.Name(), Off: off, Len: len(p)}); err != nil {
		return 0, err
	}
	return f.File.ReadAt(p, off)
}

func (f *faultyFile) WriteAt(p []byte, off int64) (int, error) { return f.Writev([][]byte{p}, off) }

func (f *faultyFile) Writev(bufs [][]byte, off int64) (int, error) {
	total := 0
	for _, b := range bufs {
		total += len(b)
	}
	err := f.f.faultFor(Op{Kind: OpWrite, Path: f.Name(), Off: off, Len: total})
	if err == nil {
		return f.File.Writev(bufs, off)
	}
	if errors.Is(err, errAfterCrash) || errors.Is(err, syscall.EROFS) {
		return 0, err
	}
	n, _ := f.File.Writev(firstHalf(bufs, total/2), off)
	return n, err
}

func firstHalf(bufs [][]byte, n int) [][]byte {
	var out [][]byte
	for _, b := range bufs {
		b = b[:min(n, len(b))]
		out, n = append(out, b), n-len(b)
	}
	return out
}

// Sync fails as it does on Linux: the pages that could not be written count as clean from then on,
// and a second sync succeeds.
func (f *faultyFile) Sync() error {
	if err := f.beforeSync(0); err != nil {
		return err
	}
	return f.File.Sync()
}

// SyncPrefix is an operation of the kind OpSync whose Len is n.
func (f *faultyFile) SyncPrefix(n int64) (bool, error) {
	if err := f.beforeSync(n); err != nil {
		return true, err
	}
	return f.File.SyncPrefix(n)
}

// WriteBack is an operation of the kind OpSync whose Len is n, and loses the same pages if it
// fails.
func (f *faultyFile) WriteBack(off, n int64) error {
	if err := f.beforeSync(n); err != nil {
		return err
	}
	return f.File.WriteBack(off, n)
}

func (f *faultyFile) beforeSync(n int64) error {
	err := f.f.faultFor(Op{Kind: OpSync, Path: f.Name(), Len: int(n)})
	if l, ok := f.File.(interface{ loseDirty() }); ok && err != nil && !errors.Is(err, ErrCrashed) {
		l.loseDirty()
	}
	return err
}

func (f *faultyFile) Preallocate(off, n int64) error {
	if err := f.f.faultFor(Op{Kind: OpPreallocate, Path: f.Name(), Off: off, Len: int(n)}); err != nil {
		return err
	}
	return f.File.Preallocate(off, n)
}

func (f *faultyFile) Truncate(size int64) error {
	if err := f.f.faultFor(Op{Kind: OpTruncate, Path: f.Name(), Off: size}); err != nil {
		return err
	}
	return f.File.Truncate(size)
}

func (f *faultyFile) Map(n int64) (Mapping, error) {
	if err := f.f.faultFor(Op{Kind: OpMap, Path: f.Name(), Len: int(n)}); err != nil {
		return nil, err
	}
	return f.File.Map(n)
}

func (f *faultyFile) Size() (int64, error) {
	if f.f.Crashed() {
		return 0, pathError("stat", f.Name(), ErrCrashed)
	}
	return f.File.Size()
}
