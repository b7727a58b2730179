package vfs

import (
	"errors"
	"slices"
	"syscall"
)

// Hooks for Faulty.SetHook that behave as Linux and its filesystems do.

// FailSyncs returns a hook that accepts writes but fails syncs with err, as a full thin pool or NFS
// over quota does. On a Mem, the lost pages stay readable until a power loss or File.DropCache.
func FailSyncs(err error) func(Op) *Fault {
	return func(op Op) *Fault {
		if op.Kind == OpSync || op.Kind == OpSyncDisk {
			return &Fault{Err: err}
		}
		return nil
	}
}

// errIgnored makes a sync of the whole disk succeed without writing anything.
var errIgnored = errors.New("simulated fault: the sync is ignored")

// FailAsReadOnly is a hook that simulates a file system which became read-only after an error:
// every change fails, but syncfs succeeds.
func FailAsReadOnly(op Op) *Fault {
	switch {
	case op.Kind == OpSyncDisk:
		return &Fault{Err: errIgnored}
	case slices.Contains(MutatingOpKinds(), op.Kind):
		return &Fault{Err: syscall.EROFS}
	}
	return nil
}

// FailDirRenames returns a hook that fails renames of directories with EXDEV, as overlayfs does for
// the directories of a container's image.
func FailDirRenames(fsys FS) func(Op) *Fault {
	return func(op Op) *Fault {
		if op.Kind != OpRename {
			return nil
		}
		if info, err := fsys.Stat(op.Path); err != nil || !info.IsDir() {
			return nil
		}
		return &Fault{Err: syscall.EXDEV}
	}
}

// StallUntil returns a hook that blocks every mutating operation until end is closed. The
// operations then succeed.
func StallUntil(end <-chan struct{}) func(Op) *Fault {
	return func(op Op) *Fault {
		if slices.Contains(MutatingOpKinds(), op.Kind) {
			<-end
		}
		return nil
	}
}
