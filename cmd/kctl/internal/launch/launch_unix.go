//go:build unix

package launch

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// The user and group ids of the -compat container image, which are the same as in Bitnami's image.
const (
	imageUID = 1001
	imageGID = 0
)

// dropRoot makes the image's user the owner of the broker's directories, and switches to that user.
// It does nothing unless the process runs as root.
func dropRoot(dirs []string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	for _, dir := range dirs {
		if err := chownTree(dir); err != nil {
			return fmt.Errorf("cannot change the owner of %s to uid %d: %w; run the container as the owner of the "+
				"volume instead of root", dir, imageUID, err)
		}
	}
	if err := errors.Join(syscall.Setgid(imageGID), syscall.Setuid(imageUID)); err != nil {
		return fmt.Errorf("cannot switch to uid %d: %w", imageUID, err)
	}
	return nil
}

// maxLinks is Linux's limit of symbolic links in one path.
const maxLinks = 40

// resolveRootOwnedLinks resolves the symbolic links in a path. The links must belong to root,
// because the broker's user can write to the volume and could point a link at any directory. The
// last elements of the path need not exist.
func resolveRootOwnedLinks(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	resolved, rest := "/", path
	for links := 0; rest != ""; {
		var name string
		name, rest, _ = strings.Cut(rest, "/")
		next := filepath.Join(resolved, name)
		info, err := os.Lstat(next)
		if err != nil || info.Mode()&fs.ModeSymlink == 0 { // creating the directory reports the error
			resolved = next
			continue
		}
		if info.Sys().(*syscall.Stat_t).Uid != 0 {
			return "", fmt.Errorf("refusing to follow the symbolic link %s, which is not owned by root", next)
		}
		if links++; links > maxLinks {
			return "", syscall.ELOOP
		}
		target, err := os.Readlink(next)
		if err != nil {
			return "", err
		}
		rest = target + "/" + rest
		if filepath.IsAbs(target) {
			resolved = "/"
		}
	}
	return resolved, nil
}

// chownTree makes the image's user the owner of a directory and its contents. In the path to the
// directory it follows only symbolic links that root owns, and inside the directory it follows
// none. Links keep their owner.
func chownTree(dir string) error {
	dir, err := resolveRootOwnedLinks(dir)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o775); err != nil {
		return err
	}
	for parent := filepath.Dir(dir); parent != filepath.Dir(parent); parent = filepath.Dir(parent) {
		// The root directory of a volume may be accessible only to its owner.
		if info, err := os.Stat(parent); err == nil && info.Mode()&0o005 != 0o005 {
			if err := os.Chown(parent, imageUID, imageGID); err != nil {
				return err
			}
		}
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	return fs.WalkDir(root.FS(), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.Type()&fs.ModeSymlink != 0 {
			return err
		}
		if info, err := d.Info(); err != nil || info.Sys().(*syscall.Stat_t).Uid == imageUID {
			return err
		}
		return root.Lchown(name, imageUID, imageGID)
	})
}

// DetachedProcAttr returns the process attributes that keep a child process running after the
// terminal is closed.
func DetachedProcAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }

// LockFile locks a file until it is closed or the process ends.
func LockFile(f *os.File) error {
	return syscall.FcntlFlock(f.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_WRLCK})
}

// FileLockHolder returns the process that called LockFile on a file.
func FileLockHolder(name string) (pid int, held bool) {
	f, err := os.OpenFile(name, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return 0, false
	}
	defer func() { _ = f.Close() }()
	lock := syscall.Flock_t{Type: syscall.F_WRLCK}
	err = syscall.FcntlFlock(f.Fd(), syscall.F_GETLK, &lock)
	return int(lock.Pid), err == nil && lock.Type != syscall.F_UNLCK && lock.Pid > 0
}
