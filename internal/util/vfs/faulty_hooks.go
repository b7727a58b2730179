package vfs

import (
	"errors"
	"slices"
	"syscall"
)

// Hooks for Faulty.SetHook that behave as Linux and its filesystems do.

// FailSyncs accepts writes and fails the syncs of files with err, as a full thin pool or NFS over
// quota does. On a Mem the lost pages stay readable until a power failure or File.DropCache.
func FailSyncs(err error) func(Op) *Fault {
	return func(op Op) *Fault {
		if op.Kind == Sync || op.Kind == SyncDisk {
			return &Fault{Err: err}
		}
		return nil
	}
}

// errIgnored makes a sync of the whole disk succeed without writing anything.
var errIgnored = errors.New("simulated fault: the sync is ignored")

// ReadOnly is a file system that turned read-only after an error: every change fails, but syncfs succeeds.
func ReadOnly(op Op) *Fault {
	switch {
	case op.Kind == SyncDisk:
		return &Fault{Err: errIgnored}
	case slices.Contains(MutatingKinds(), op.Kind):
		return &Fault{Err: syscall.EROFS}
	}
	return nil
}

// FailDirRenames refuses to rename the directories of fsys, as overlayfs does with those of a container's image.
func FailDirRenames(fsys FS) func(Op) *Fault {
	return func(op Op) *Fault {
		if op.Kind != Rename {
			return nil
		}
		if info, err := fsys.Stat(op.Path); err != nil || !info.IsDir() {
			return nil
		}
		return &Fault{Err: syscall.EXDEV}
	}
}

// StallUntil blocks every change until end is closed. Then they all succeed.
func StallUntil(end <-chan struct{}) func(Op) *Fault {
	return func(op Op) *Fault {
		if slices.Contains(MutatingKinds(), op.Kind) {
			<-end
		}
		return nil
	}
}
