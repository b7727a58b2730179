// Package wal writes and reads the files of a write-ahead log. The journal of a log directory and
// the journal of the metadata log both use it.
//
// A file is filled with zeros before it is used, and is then only overwritten. Syncing a file that
// has grown also commits the file system's own journal, which takes several writes in a row.
//
// A file is a sequence of commits, and a commit is a run of sectors that begins at a multiple of
// BlockSize. A disk writes a sector completely or not at all, and each sector has its own checksum.
// A reader can therefore tell a power loss from corruption: a power loss leaves unwritten sectors
// in the commits that were in flight, and nothing else. A sector, with big-endian integers:
//
//	0         4    12                  16          20            24
//	+---------+----+-------------------+-----------+-------------+-------------------------+
//	| CRC-32C | ID | first sector of   | length of | sectors     | 488 bytes of the        |
//	|         |    | the commit        | the commit| then synced | commit, or zero padding |
//	+---------+----+-------------------+-----------+-------------+-------------------------+
//
// The checksum covers the bytes from 12 on. Its initial value is the CRC-32C of the file's ID,
// exclusive-or the sector's number. If both the ID and the checksum are wrong, the sector was never
// written in this use of the file. If only one of them is wrong, the sector is corrupt.
//
// Several commits may be in flight. Each records how much of the file was synced when it began, so
// an unwritten sector below that point is corruption too.
package wal

import (
	"encoding/binary"
	"hash/crc32"
	"os"
	"unsafe"

	"github.com/karstlog/karst/internal/util/vfs"
)

const (
	// SectorSize is the unit that a disk writes completely or not at all.
	SectorSize = 512
	// BlockSize is the alignment of commits. A commit never shares a block of the disk or a page of
	// the page cache with an earlier one, so an interrupted write cannot harm what is synced.
	BlockSize = 4096

	headerSize  = 24
	payloadSize = SectorSize - headerSize
)

// FileGeneration identifies one use of a file, and is the ID in each sector's header. A file that
// is overwritten needs a new generation, so that its old sectors count as unwritten.
type FileGeneration uint64

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func (id FileGeneration) checksum() uint32 {
	return crc32.Checksum(binary.BigEndian.AppendUint64(nil, uint64(id)), castagnoli)
}

// CommitSizeOnDisk returns how many bytes of a file a commit of n bytes takes.
func CommitSizeOnDisk(n int) int64 {
	return roundUp(int64(n+payloadSize-1)/payloadSize*SectorSize, BlockSize)
}

func roundUp(n, unit int64) int64 { return (n + unit - 1) / unit * unit }

// Open opens a file for FillWithZeros and Writer.Commit, and creates it if necessary. Writes bypass
// the page cache where the file system allows that.
func Open(fsys vfs.FS, path string) (vfs.File, error) {
	return fsys.OpenFile(path, os.O_RDWR|os.O_CREATE|vfs.Direct, 0o644)
}

// zeroStep is small enough that a commit to another file does not wait long behind it.
const zeroStep = 256 << 10

// FillWithZeros fills the bytes [from, to) of f with zeros, and syncs them. Both positions are
// multiples of BlockSize.
func FillWithZeros(f vfs.File, from, to int64) error {
	zeros := aligned(min(zeroStep, to-from))
	for pos := from; pos < to; pos += zeroStep {
		if _, err := f.WriteAt(zeros[:min(zeroStep, to-pos)], pos); err != nil {
			return err
		}
	}
	return f.Sync()
}

// aligned returns n zero bytes at an address that suits vfs.Direct.
func aligned(n int64) []byte {
	b := make([]byte, n+BlockSize)
	skip := int64(-uintptr(unsafe.Pointer(&b[0])) % BlockSize)
	return b[skip : skip+n : skip+n]
}

// CommitPosition is where a commit is written.
type CommitPosition struct {
	ID  FileGeneration
	Pos int64 // 0 for the first commit, and then the previous Pos plus the CommitSizeOnDisk of its commit
	// Synced is the position below which all commits are known to be synced. It equals Pos if no
	// other commit is in flight.
	Synced int64
}

// Writer writes one commit at a time, and reuses its buffer. The zero value is ready for use.
type Writer struct{ buffer []byte }

// Commit writes a commit, which must not be empty, and syncs it. The commit counts as durable only
// when all earlier commits of the file do. After an error, no further commit may be written to the
// file.
func (w *Writer) Commit(f vfs.File, at CommitPosition, commit []byte) error {
	if _, err := f.WriteAt(w.encode(at, commit), at.Pos); err != nil {
		return err
	}
	return f.Sync()
}

func (w *Writer) encode(at CommitPosition, commit []byte) []byte {
	size := CommitSizeOnDisk(len(commit))
	if size > int64(len(w.buffer)) {
		w.buffer = aligned(size + size/4)
	}
	var header [headerSize]byte
	first, seed := uint32(at.Pos/SectorSize), at.ID.checksum()
	binary.BigEndian.PutUint64(header[4:], uint64(at.ID))
	binary.BigEndian.PutUint32(header[12:], first)
	binary.BigEndian.PutUint32(header[16:], uint32(len(commit)))
	binary.BigEndian.PutUint32(header[20:], uint32(at.Synced/SectorSize))
	rest := w.buffer[:size]
	for index := first; len(commit) > 0; index, rest = index+1, rest[SectorSize:] {
		s := rest[:SectorSize]
		*(*[headerSize]byte)(s) = header
		n := copy(s[headerSize:], commit)
		clear(s[headerSize+n:])
		commit = commit[n:]
		binary.BigEndian.PutUint32(s, crc32.Update(seed^index, castagnoli, s[12:]))
	}
	clear(rest)
	return w.buffer[:size]
}
