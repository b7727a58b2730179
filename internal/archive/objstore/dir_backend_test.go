package objstore_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/util/vfs"
)

func onDisk(fsys vfs.FS) *objstore.Client {
	return objstore.New(objstore.NewDirOn(fsys, "/mnt/karst"), objstore.Options{Attempts: 1})
}

func TestDirectoryStoreSatisfiesContract(t *testing.T) {
	objstoretest.RunContractTests(t, objstore.New(objstore.NewDirBackend(filepath.Join(t.TempDir(), "new")), objstore.Options{}), 10)
	objstoretest.RunContractTests(t, onDisk(vfs.NewMem(1)), 2500) // three pages
}

func TestUploadIsAtomicAcrossPowerLoss(t *testing.T) {
	content := objstoretest.RandomBytes(1, 600_000)
	for failAt, done := 1, false; !done; failAt++ {
		disk := vfs.NewMem(uint64(failAt))
		faulty, ops := vfs.NewFaulty(disk), 0
		faulty.SetHook(func(vfs.Op) *vfs.Fault {
			if ops++; ops >= failAt {
				return &vfs.Fault{Err: syscall.EIO}
			}
			return nil
		})
		done = onDisk(faulty).Put(t.Context(), "topics/t/0/a.piece", objstore.BytesBody(content)) == nil
		disk.LoseUnsyncedData()
		got, err := onDisk(disk).Get(t.Context(), "topics/t/0/a.piece")
		if !bytes.Equal(got, content) && (done || !errors.Is(err, objstore.ErrNotFound)) {
			t.Fatalf("failing from operation %d on (uploaded: %t) leaves %d bytes, %v", failAt, done, len(got), err)
		}
	}
}

func TestTemporaryFilesAreHiddenAndRemovedWhenOld(t *testing.T) {
	root := t.TempDir()
	old, young := filepath.Join(root, ".tmp", "old"), filepath.Join(root, ".tmp", "young")
	must(t, errors.Join(os.Mkdir(filepath.Dir(old), 0o700), os.WriteFile(old, nil, 0o600), os.WriteFile(young, nil, 0o600),
		os.Chtimes(old, time.Time{}, time.Now().Add(-2*time.Hour))))
	s := objstore.New(objstore.NewDirBackend(root), objstore.Options{})
	must(t, s.List(t.Context(), "", func(o objstore.Object) error { return errors.New(o.Name + " is listed") }))
	must(t, s.Put(t.Context(), "topics/t/0/a.piece", hello))
	must(t, s.Delete(t.Context(), "topics/t/0/a.piece"))
	if left, _ := filepath.Glob(filepath.Join(root, "*", "*")); len(left) != 1 || left[0] != young {
		t.Errorf("left: %v; want only the upload of another broker", left)
	}
}

func TestAHangingFileSystemTimesOutAndPublishesNothingLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faulty, back := vfs.NewFaulty(vfs.NewMem(1)), make(chan struct{})
		s, ctx := onDisk(faulty), t.Context()
		must(t, s.Put(ctx, "a.piece", hello))
		faulty.SetHook(func(vfs.Op) *vfs.Fault {
			<-back
			return nil
		})
		_, err := s.Get(ctx, "a.piece")
		for _, err := range []error{err, s.Put(ctx, "b.piece", hello), s.List(ctx, "", nil)} {
			if err == nil || !strings.Contains(err.Error(), "did not respond") {
				t.Error(err)
			}
		}
		close(back)
		synctest.Wait()
		if _, err := s.Get(ctx, "b.piece"); !errors.Is(err, objstore.ErrNotFound) {
			t.Error(err)
		}
	})
}

func TestAReadOnlyDirectoryIsDenied(t *testing.T) {
	faulty := vfs.NewFaulty(vfs.NewMem(1))
	faulty.SetHook(vfs.FailAsReadOnly)
	if err := onDisk(faulty).Put(t.Context(), "a.piece", hello); !errors.Is(err, objstore.ErrDenied) {
		t.Error(err)
	}
}

func TestNothingIsWrittenToAnUnmountedDirectory(t *testing.T) {
	root := filepath.Join(t.TempDir(), "store")
	store := objstore.New(objstore.NewDirBackend(root), objstore.Options{Attempts: 2})
	put := func() error { return store.Put(t.Context(), "topics/a.piece", objstore.BytesBody([]byte("a"))) }
	if err := errors.Join(put(), os.Rename(root, root+".away"), os.Mkdir(root, 0o750)); err != nil {
		t.Fatal(err)
	}
	if err := put(); err == nil || !strings.Contains(err.Error(), "remount it") {
		t.Fatalf("an upload to the mount point: %v", err)
	}
	if err := errors.Join(os.Remove(root), os.Rename(root+".away", root), put()); err != nil {
		t.Error(err)
	}
}
