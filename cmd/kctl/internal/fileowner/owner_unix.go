//go:build unix

package fileowner

import (
	"io/fs"
	"syscall"
)

func statOf(info fs.FileInfo) fileStat {
	s := info.Sys().(*syscall.Stat_t)
	return fileStat{uid: int(s.Uid), gid: int(s.Gid), inode: s.Ino, links: uint64(s.Nlink)}
}
