package objstore

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
)

// DirBackend is the Backend for a directory, which several brokers may share. An upload is written
// to a file in the folder .tmp, synced, and then renamed, so an object appears completely or not at
// all.
//
// A call into a network file system can hang, and cannot be interrupted. So all file operations run
// in separate goroutines with buffers of their own. When its context ends, the caller returns and
// leaves the goroutine behind. The number of these goroutines is bounded.
type DirBackend struct {
	fs        vfs.FS
	root      string
	calls     chan struct{} // a semaphore for the goroutines that do file operations
	buffers   sync.Pool
	cleanedAt atomic.Int64 // when stale temporary files were last removed, in Unix seconds
	used      atomic.Bool  // an object was written or opened, so the root must not be empty now
}

const (
	tmpDir = ".tmp"
	// leftoverAge is how long a temporary file must be unchanged to count as left behind by a
	// crashed broker.
	leftoverAge = time.Hour
	pageObjects = 1000
	maxDirCalls = 2 * (readSlots + uploadSlots + listDeleteSlots)
)

var errRootMissing = errors.New("the directory used to contain objects, but is now empty or missing; remount it, or " +
	"restart the broker to start with an empty directory")

// NewDirBackend returns the Backend for the directory root. It does no I/O: the first upload
// creates the directory.
func NewDirBackend(root string) *DirBackend {
	d := &DirBackend{fs: vfs.OS(), root: filepath.Clean(root), calls: make(chan struct{}, maxDirCalls)}
	d.buffers.New = func() any { return new([progressBytes]byte) }
	return d
}

// runInBackground runs call in a goroutine, and returns the channel of its result.
func (d *DirBackend) runInBackground(ctx context.Context, call func() error) <-chan error {
	done := make(chan error, 1)
	select {
	case d.calls <- struct{}{}:
		go func() {
			err := call()
			<-d.calls
			done <- err
		}()
	case <-ctx.Done():
		done <- ctx.Err()
	}
	return done
}

func wait(ctx context.Context, done <-chan error) error {
	select {
	case err := <-done:
		if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) {
			return fmt.Errorf("%w: %w", ErrDenied, err)
		}
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (d *DirBackend) pathOf(name string) string {
	return filepath.Join(d.root, filepath.FromSlash(name))
}

func (d *DirBackend) copy(w io.Writer, r io.Reader) error {
	buffer := d.buffers.Get().(*[progressBytes]byte)
	defer d.buffers.Put(buffer)
	// The wrappers hide ReadFrom and WriteTo, which would use a buffer of only 32 KiB.
	_, err := io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{r}, buffer[:])
	return err
}

// Put implements Backend. Its goroutine may still read body after Put has returned; the Client
// makes those reads fail.
func (d *DirBackend) Put(ctx context.Context, name string, body Body) error {
	return wait(ctx, d.runInBackground(ctx, func() error {
		tmp := filepath.Join(d.root, tmpDir, rand.Text())
		err := d.write(tmp, body)
		if err == nil {
			err = ctx.Err()
		}
		if err == nil {
			err = d.renameIntoPlace(tmp, name)
		}
		if err != nil {
			_ = d.fs.Remove(tmp)
		} else {
			d.used.Store(true)
		}
		return err
	}))
}

func (d *DirBackend) write(tmp string, body Body) error {
	if err := d.prepareRoot(); err != nil {
		return err
	}
	f, err := d.fs.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o640)
	if errors.Is(err, fs.ErrNotExist) {
		d.cleanedAt.Store(0) // the directory was removed or unmounted; the next attempt prepares it again
	}
	if err != nil {
		return err
	}
	if err = d.copy(io.NewOffsetWriter(f, 0), body.Open()); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// prepareRoot creates the root directory and removes stale temporary files. It does so at the first
// upload, and then once in each leftoverAge.
func (d *DirBackend) prepareRoot() error {
	now, tmp := time.Now(), filepath.Join(d.root, tmpDir)
	if now.Sub(time.Unix(d.cleanedAt.Load(), 0)) < leftoverAge {
		return nil
	}
	// A root that had objects and is empty now is probably an unmounted mount point. An upload to
	// it would be hidden once the file system is mounted again.
	if entries, err := d.fs.ReadDir(d.root); d.used.Load() && len(entries) == 0 {
		return cmp.Or(ignoreMissing(err), errRootMissing)
	}
	if err := d.fs.MkdirAll(tmp, 0o750); err != nil {
		return err
	}
	for dir := d.root; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		// Ignore the error: a parent directory that cannot be opened was not created by this broker.
		_ = vfs.SyncDirIfPossible(d.fs, filepath.Dir(dir))
	}
	entries, err := d.fs.ReadDir(tmp)
	for _, e := range entries {
		if info, err := e.Info(); err == nil && now.Sub(info.ModTime()) > leftoverAge {
			_ = d.fs.Remove(filepath.Join(tmp, e.Name())) // another broker may have removed the file already
		}
	}
	d.cleanedAt.Store(now.Unix())
	return err
}

// renameIntoPlace renames a temporary file to its object's name. It then syncs every directory up
// to the root, because a concurrent upload may have created one of them and not synced it yet.
func (d *DirBackend) renameIntoPlace(tmp, name string) error {
	if err := d.fs.MkdirAll(d.pathOf(path.Dir(name)), 0o750); err != nil {
		return err
	}
	if err := d.fs.Rename(tmp, d.pathOf(name)); err != nil {
		return err
	}
	for dir := name; dir != "."; {
		dir = path.Dir(dir)
		if err := vfs.SyncDirIfPossible(d.fs, d.pathOf(dir)); err != nil {
			return err
		}
	}
	return nil
}

// Open implements Backend.
func (d *DirBackend) Open(ctx context.Context, name string, offset, length int64) (io.ReadCloser, int64, error) {
	r, w := io.Pipe()
	context.AfterFunc(ctx, func() { _ = w.CloseWithError(ctx.Err()) })
	var n int64
	opened := make(chan error, 1)
	d.runInBackground(ctx, func() error {
		f, size, err := d.openFile(d.pathOf(name))
		n = max(0, size-offset)
		if length >= 0 {
			n = min(n, length)
		}
		opened <- err
		if err != nil {
			return nil
		}
		_ = w.CloseWithError(d.copy(w, io.NewSectionReader(f, offset, n)))
		return f.Close()
	})
	if err := wait(ctx, opened); err != nil {
		return nil, 0, err
	}
	return r, n, nil
}

func (d *DirBackend) openFile(name string) (vfs.File, int64, error) {
	f, err := d.fs.OpenFile(name, os.O_RDONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, 0, ErrNotFound
	} else if err != nil {
		return nil, 0, err
	}
	d.used.Store(true)
	size, err := f.Size()
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return f, size, nil
}

// List implements Backend. The token is the path of the last directory that the previous page
// covered.
func (d *DirBackend) List(ctx context.Context, dir, token string) ([]Object, string, error) {
	w := listingWalk{d: d}
	if token != "" {
		w.after = strings.Split(token, "/")
	}
	if err := wait(ctx, d.runInBackground(ctx, func() error { return w.visit(path.Clean(dir)) })); err != nil {
		return nil, "", err
	}
	return w.page, w.next, nil
}

// listingWalk collects one page of a listing. It lists a directory's files before its
// subdirectories, and never splits one directory's files between pages.
type listingWalk struct {
	d     *DirBackend
	after []string
	page  []Object
	next  string
}

func (w *listingWalk) visit(dir string) error {
	parts := strings.Split("./"+dir, "/")
	if dir == "." {
		parts = parts[:1]
	}
	listed := w.after != nil && slices.Compare(parts, w.after) <= 0
	if listed && !slices.Equal(parts, w.after[:min(len(parts), len(w.after))]) {
		return nil // earlier pages have covered this directory and everything below it
	}
	entries, err := w.d.fs.ReadDir(w.d.pathOf(dir))
	if err != nil {
		return ignoreMissing(err)
	}
	for _, e := range entries {
		if e.IsDir() || listed {
			continue
		}
		if info, err := e.Info(); err == nil {
			w.page = append(w.page, Object{Name: path.Join(dir, e.Name()), Size: info.Size()})
		} else if ignoreMissing(err) != nil {
			return err
		}
	}
	if len(w.page) >= pageObjects {
		w.next = strings.Join(parts, "/")
	}
	for _, e := range entries {
		if w.next == "" && e.IsDir() && isValidName(e.Name()) && e.Name() != "lost+found" {
			if err := w.visit(path.Join(dir, e.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// Delete implements Backend. It also removes the directories that become empty. If that makes a
// concurrent upload fail, the Client retries the upload.
func (d *DirBackend) Delete(ctx context.Context, names []string) error {
	return wait(ctx, d.runInBackground(ctx, func() error {
		for _, name := range names {
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := d.fs.Remove(d.pathOf(name)); ignoreMissing(err) != nil {
				return err
			} else if err != nil {
				continue
			}
			for dir := path.Dir(name); strings.Contains(dir, "/") && d.fs.Remove(d.pathOf(dir)) == nil; {
				dir = path.Dir(dir)
			}
		}
		return nil
	}))
}
