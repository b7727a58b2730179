//go:build unix

package owner

import (
	"io/fs"
	"syscall"
)

func identityOf(info fs.FileInfo) identity {
	s := info.Sys().(*syscall.Stat_t)
	return identity{uid: int(s.Uid), gid: int(s.Gid), inode: s.Ino, links: uint64(s.Nlink)}
}
