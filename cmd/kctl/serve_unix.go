//go:build unix

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// The user of the -compat image, as in Bitnami's.
const (
	imageUID = 1001
	imageGID = 0
)

// dropRoot gives the broker's directories to the image's user and becomes that user. It does nothing unless it runs as root.
func dropRoot(dirs []string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	for _, dir := range dirs {
		if err := chownTree(dir); err != nil {
			return fmt.Errorf("give %s to uid %d: %w; run the container as the owner of the volume instead of root", dir, imageUID, err)
		}
	}
	if err := errors.Join(syscall.Setgid(imageGID), syscall.Setuid(imageUID)); err != nil {
		return fmt.Errorf("change to uid %d: %w", imageUID, err)
	}
	return nil
}

// chownTree follows no link out of the directory.
func chownTree(dir string) error {
	if err := os.MkdirAll(dir, 0o775); err != nil {
		return err
	}
	for parent := filepath.Dir(dir); parent != filepath.Dir(parent); parent = filepath.Dir(parent) {
		// The root of a volume may be closed to everybody but its owner.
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
	defer root.Close()
	return fs.WalkDir(root.FS(), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if info, err := d.Info(); err != nil || info.Sys().(*syscall.Stat_t).Uid == imageUID {
			return err
		}
		return root.Lchown(name, imageUID, imageGID)
	})
}

// detached lets a child process outlive the terminal.
func detached() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }

// holdLock locks a file until it is closed or the process ends.
func holdLock(f *os.File) error {
	return syscall.FcntlFlock(f.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_WRLCK})
}

// lockHolder returns the process that called holdLock on a file.
func lockHolder(name string) (pid int, held bool) {
	f, err := os.OpenFile(name, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return 0, false
	}
	defer f.Close()
	lock := syscall.Flock_t{Type: syscall.F_WRLCK}
	err = syscall.FcntlFlock(f.Fd(), syscall.F_GETLK, &lock)
	return int(lock.Pid), err == nil && lock.Type != syscall.F_UNLCK && lock.Pid > 0
}
