package vfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// syncfsTypes are the file system types on which syncfs(2) is known to flush everything, including
// the disk's cache, and to report write errors. overlayfs does not propagate the errors, and FUSE
// does not pass the call to its server.
var syncfsTypes = [...]uint32{
	unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC,
	unix.TMPFS_MAGIC,
}

// OpenDisk prepares for syncfs(2). It needs Linux 5.17, because earlier kernels ignore errors of the file system's own
// sync. A descriptor reports the errors since it was opened and one earlier unreported error, so open it before the first
// write and keep it.
func (osFS) OpenDisk(name string) (Disk, error) {
	if !kernelAtLeast(5, 17) {
		return nil, &fs.PathError{Op: "syncfs", Path: name, Err: errors.ErrUnsupported}
	}
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	var s unix.Statfs_t
	if err := ignoringEINTR(func() error { return unix.Fstatfs(int(f.Fd()), &s) }); err != nil {
		return nil, errors.Join(&fs.PathError{Op: "statfs", Path: name, Err: err}, f.Close())
	}
	if !slices.Contains(syncfsTypes[:], uint32(s.Type)) || s.Type == unix.EXT4_SUPER_MAGIC && usesExt2Driver(f) {
		return nil, errors.Join(&fs.PathError{Op: "syncfs", Path: name, Err: errors.ErrUnsupported}, f.Close())
	}
	return osDisk{f}, nil
}

func kernelAtLeast(wantMajor, wantMinor int) bool {
	var u unix.Utsname
	if err := unix.Uname(&u); err != nil {
		return false
	}
	var major, minor int
	if _, err := fmt.Sscanf(unix.ByteSliceToString(u.Release[:]), "%d.%d", &major, &minor); err != nil {
		return false
	}
	return major > wantMajor || major == wantMajor && minor >= wantMinor
}

type osDisk struct{ *os.File }

func (d osDisk) Sync() error {
	raw, err := d.SyscallConn()
	if err != nil {
		return err
	}
	return (&osFile{d.File, raw}).control("syncfs", func(fd int) error {
		if err := ignoringEINTR(func() error { return unix.Syncfs(fd) }); err != nil {
			return err
		}
		return checkWritable(fd)
	})
}

// checkWritable fails on a file system that has turned read-only after an error. There syncfs succeeds without writing.
func checkWritable(fd int) error {
	var s unix.Statfs_t
	if err := ignoringEINTR(func() error { return unix.Fstatfs(fd, &s) }); err != nil {
		return err
	}
	if s.Flags&unix.ST_RDONLY != 0 {
		return unix.EROFS
	}
	return nil
}

// usesExt2Driver reports whether f may be served by ext2's own driver. That driver has ext4's magic number, but its
// syncfs does not flush the disk's cache.
func usesExt2Driver(f *os.File) bool {
	var s unix.Stat_t
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil || unix.Fstat(int(f.Fd()), &s) != nil {
		return true
	}
	return mountType(string(mounts), fmt.Sprintf("%d:%d", unix.Major(s.Dev), unix.Minor(s.Dev))) == "ext2"
}

// mountType finds the file system type of a device ("8:1") in the text of proc_pid_mountinfo(5).
func mountType(mounts, device string) string {
	for line := range strings.Lines(mounts) {
		fields := strings.Fields(line)
		if i := slices.Index(fields, "-"); i > 2 && i+1 < len(fields) && fields[2] == device {
			return fields[i+1]
		}
	}
	return ""
}
