package blockdev

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/karstlog/karst/internal/testkit"
)

// Disk is an ext4 file system on a device that can lose power.
//
// A power failure has three steps. It begins with LosePower or a trigger, and all requests then
// hang, including any of the test's own. The test sends SIGKILL to the processes that use the disk,
// and calls UnblockIO so that they can exit. Finally, RestorePower mounts what has survived.
type Disk struct {
	Dir string
	*Device
}

// AddDisk mounts an empty disk until the test ends.
func (s *Server) AddDisk(size int64) *Disk {
	s.t.Helper()
	d := &Disk{s.t.TempDir(), s.AddDevice(Options{Size: size, SectorSize: SectorSize, WriteCache: true})}
	// The checksum of the superblock would span two sectors, of which only one might survive.
	s.run("mkfs.ext4", "-q", "-b", "4096", "-m", "0", "-J", "size=16", "-O", "^metadata_csum",
		"-E", "nodiscard,assume_storage_prezeroed=1", d.Path)
	d.mount()
	s.t.Cleanup(func() {
		s.CancelPowerLossAndUnblockIO()
		s.must(unix.Unmount(d.Dir, unix.MNT_DETACH))
	})
	return d
}

func (d *Disk) mount() { d.server.must(unix.Mount(d.Path, d.Dir, "ext4", 0, "noinit_itable")) }

func ids(disks []*Disk) (ids []int) {
	for _, d := range disks {
		ids = append(ids, d.id)
	}
	return ids
}

// LosePower makes the disks lose power now, unless they already have.
func (s *Server) LosePower(disks ...*Disk) { s.call("Fail", ids(disks), nil) }

// SchedulePowerLoss makes all these disks lose power at a flush of the first one.
func (s *Server) SchedulePowerLoss(at FlushTrigger, disks ...*Disk) {
	s.call("Arm", PowerFailure{ids(disks), at}, nil)
}

// CancelPowerLoss cancels SchedulePowerLoss, unless power has already failed.
func (s *Server) CancelPowerLoss() { s.call("Disarm", none{}, nil) }

// CancelPowerLossAndUnblockIO is CancelPowerLoss, and UnblockIO for every disk.
func (s *Server) CancelPowerLossAndUnblockIO() { s.call("EndFailures", none{}, nil) }

// HasLostPower reports whether the disk has lost power.
func (d *Disk) HasLostPower() (failed bool) {
	d.server.call("Failed", d.id, &failed)
	return failed
}

// UnblockIO lets the requests to a failed disk complete. RestorePower discards what they write.
func (d *Disk) UnblockIO() { d.server.call("Release", d.id, nil) }

// RestorePower ends a power failure. The page cache is lost, and so is a part of the write cache.
func (d *Disk) RestorePower(l SectorLossOptions) (tornSectors TornSectors) {
	s := d.server
	s.t.Helper()
	testkit.Await(s.t, func() error { return unix.Unmount(d.Dir, 0) })
	// Another mount namespace can keep the file system alive, and the device is then still busy.
	testkit.Await(s.t, func() error {
		f, err := os.OpenFile(d.Path, os.O_RDONLY|os.O_EXCL, 0)
		if err != nil {
			return err
		}
		return errors.Join(unix.IoctlSetInt(int(f.Fd()), unix.BLKFLSBUF, 0), f.Close())
	})
	s.call("Restore", PowerRestore{d.id, l}, &tornSectors)
	d.mount()
	return tornSectors
}

// Extents returns the blocks that are allocated to the files that match a pattern.
func (d *Disk) Extents(pattern string) (extents []Extent) {
	s := d.server
	s.t.Helper()
	paths, err := filepath.Glob(pattern)
	s.must(err)
	for _, path := range paths {
		found, err := extentsOf(path)
		if !errors.Is(err, fs.ErrNotExist) {
			s.must(err)
		}
		extents = append(extents, found...)
	}
	return extents
}

// fiemap is the argument of FS_IOC_FIEMAP; see linux/fiemap.h.
type fiemap struct {
	start, length           uint64
	flags, mapped, count, _ uint32
	extents                 [512]struct {
		logical, physical, length, _, _ uint64
		flags, _, _, _                  uint32
	}
}

func extentsOf(path string) (extents []Extent, err error) {
	const request, unallocated = 0xc020660b, 2 // FS_IOC_FIEMAP, FIEMAP_EXTENT_UNKNOWN
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	m := &fiemap{length: 1 << 40}
	m.count = uint32(len(m.extents))
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), request, uintptr(unsafe.Pointer(m))); errno != 0 {
		return nil, errno
	}
	for _, e := range m.extents[:m.mapped] {
		if e.flags&unallocated == 0 {
			extents = append(extents, Extent{int64(e.physical), int64(e.physical + e.length)})
		}
	}
	return extents, nil
}
