package storage

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vfs"
)

// measureSpace reads the disk's free space, which commitlog.DiskSpace uses to admit or reject writes.
func (dir *directory) measureSpace() {
	// Read the size of the stray logs before the free space. A stray log that is deleted in between
	// then still counts until its space shows as free.
	strays := dir.strays.bytes()
	total, free, err := dir.fs.Space(dir.path)
	if err != nil {
		return
	}
	if total == 0 { // ramfs and some FUSE servers report no size: only a failed write shows that they are full
		dir.watch.space.SetMeasurement(0, 0, 0)
		return
	}
	dir.total.Store(total)
	dir.free.Store(free)
	dir.strayBytes.Store(strays)
	reserve := dir.limits.Load().Reserve.bytesFor(total)
	dir.watch.space.SetMeasurement(total, free, reserve)
	dir.updateBallast(free, dir.watch.space.BytesLeftForProducers())
	if dir.watch.space.NearlyFull() {
		dir.deletions.skipDelays()
	}
	if dir.isFilling(total, free) {
		timeutil.Wake(dir.retained.wake)
	}
	now := dir.o.Mono()
	dir.watch.space.DecayWriteRate(now.Sub(dir.measuredAt))
	dir.measuredAt = now
	dir.watch.wakeIfLowOnSpace()
	if full := dir.watch.space.Full(); full != dir.loggedFull {
		dir.loggedFull = full
		msg := "free disk space is above karst.disk.reserve again; produce requests are accepted"
		if full {
			msg = "the disk is full or has reached karst.disk.reserve; produce requests are rejected until space " +
				"is freed"
		}
		dir.o.Logger.Warn(msg, "dir", dir.path, "reached", full, "free", free, "reserve", reserve)
	}
}

// nextSpaceCheck returns the time until the free space is measured again. That is half the time
// that a fast disk would need to fill the free space above the reserve.
func (dir *directory) nextSpaceCheck() time.Duration {
	const fastest = 1 << 30 // bytes a second
	left := time.Duration(float64(max(0, dir.watch.space.BytesLeftForProducers())) / fastest * float64(time.Second) / 2)
	return min(max(left, 250*time.Millisecond), 2*time.Second)
}

// ballastFile is a file that only occupies disk space (DirsOptions.BallastBytes). It is deleted when the
// disk is full, so that checkpoints and the metadata log can still be written.
const ballastFile = "karst.ballast"

// updateBallast creates or deletes ballastFile, depending on the free space. Only measureSpace
// calls it.
func (dir *directory) updateBallast(free, room int64) {
	size := dir.o.BallastBytes
	switch {
	case size <= 0 || dir.offline() != nil:
	case dir.hasBallast.Load() && free < size/2:
		dir.dropBallast()
	case !dir.hasBallast.Load() && room > 4*size:
		err := dir.makeBallast(size)
		if err != nil && !dir.loggedNoBallast {
			dir.o.Logger.Warn("cannot create the ballast file, which reserves disk space for emergencies",
				"dir", dir.path, "err", err)
		}
		dir.loggedNoBallast = err != nil
		dir.hasBallast.Store(err == nil)
	}
}

// dropBallast deletes ballastFile and reports whether that freed space.
func (dir *directory) dropBallast() bool {
	if !dir.hasBallast.Swap(false) {
		return false
	}
	err := dir.fs.Remove(filepath.Join(dir.path, ballastFile))
	dir.o.Logger.Warn("disk is almost full; deleting the ballast file to free space", "dir", dir.path, "err", err)
	return err == nil
}

// DeleteBallastIfFull deletes the ballast file, karst.ballast, in the log directories whose disk is
// almost full. Call it before any other write at startup, so that a broker can restart on a full
// disk.
func DeleteBallastIfFull(fsys vfs.FS, paths []string, logger *slog.Logger) {
	for _, path := range paths {
		name := filepath.Join(path, ballastFile)
		i, err := fsys.Stat(name)
		if err != nil {
			continue // there is no ballast file to delete; OpenDirs reports a missing directory
		}
		if _, free, err := fsys.Space(path); err != nil || free >= i.Size()/2 {
			continue
		}
		err = fsys.Remove(name)
		logger.Warn("disk is almost full; deleting the ballast file to free space for startup", "dir", path, "err", err)
	}
}

func (dir *directory) makeBallast(size int64) error {
	f, err := dir.fs.OpenFile(filepath.Join(dir.path, ballastFile), os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	have, err := f.Size()
	if err == nil && have != size {
		if err = f.Preallocate(0, size); err == nil {
			err = f.Truncate(size)
		} else if errors.Is(err, errors.ErrUnsupported) { // no fallocate: ext2, NFS before 4.2
			_, err = f.WriteAt(make([]byte, size), 0)
		}
	}
	if err = errors.Join(err, f.Close()); err != nil {
		if rerr := dir.fs.Remove(filepath.Join(dir.path, ballastFile)); rerr != nil && !errors.Is(rerr, fs.ErrNotExist) {
			err = errors.Join(err, rerr)
		}
	}
	return err
}
