package vfs

import (
	"testing"

	"golang.org/x/sys/unix"
)

// Of 100 blocks, 20 are used and 60 are reserved for root, so that 20 of 40 are free.
func TestSpaceExcludesBlocksReservedForRoot(t *testing.T) {
	total, free := totalAndFreeBytes(&unix.Statfs_t{Blocks: 100, Bfree: 80, Bavail: 20, Bsize: 4096})
	if total != 40*4096 || free != 20*4096 {
		t.Errorf("total %d, free %d", total/4096, free/4096)
	}
}

// These are the numbers of a 465 GiB disk behind Docker Desktop's virtiofs.
func TestSpaceUsesFragmentSize(t *testing.T) {
	total, free := totalAndFreeBytes(&unix.Statfs_t{Bsize: 1 << 20, Frsize: 4096, Blocks: 122045436, Bfree: 112183139, Bavail: 112183139})
	if total>>30 != 465 || free>>30 != 427 {
		t.Errorf("total %d GiB, free %d GiB", total>>30, free>>30)
	}
}

func TestMountTypeDistinguishesExt2FromExt4(t *testing.T) {
	const mounts = "25 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n26 25 8:17 / /old rw - ext2 /dev/sdb1 rw\n"
	for device, want := range map[string]string{"8:1": "ext4", "8:17": "ext2", "8:2": ""} {
		if got := mountType(mounts, device); got != want {
			t.Errorf("%s: %q, want %q", device, got, want)
		}
	}
}
