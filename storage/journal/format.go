package journal

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/files"
)

// A file is a sequence of commits, and a commit is a run of sectors. A disk writes a sector whole
// or not at all, and a commit is written only after the one before it is synced. So each sector has
// a checksum of its own, which tells a power cut from damage exactly: a power cut leaves unwritten
// sectors in the last commit, and nothing else. A sector, with big-endian integers:
//
//	0         4      12                  16                     20
//	+---------+------+-------------------+----------------------+---------------------------+
//	| CRC-32C | ID   | index of the      | length of the commit | 492 bytes of the commit,  |
//	|         |      | commit's sector 0 |                      | the last ones then zeros  |
//	+---------+------+-------------------+----------------------+---------------------------+
//
// The checksum covers the id in the file's name, the sector's number in the file as a uint32, and
// the sector's bytes from 12 on. A sector whose id and checksum are both wrong was never written.
// That is an interrupted write in the last commit, and damage in an earlier one. If only the id or
// only the checksum is wrong, the sector is damaged.
//
// A commit is a list of entries, each with the fields of the type entry in their order. Numbers are
// zigzag varints, and the name and the batches begin with their length.
const (
	sectorSize = 512
	// A sector begins with its checksum, the file's id, the index of its commit's first sector and
	// the length of that commit.
	headerSize  = 4 + 8 + 4 + 4
	payloadSize = sectorSize - headerSize
)

// fileID names a file. Its upper half is random for each run of the broker, so that the sectors of
// an earlier file never pass for those of a new one. Its lower half counts.
type fileID uint64

const filePrefix = "karst.journal-"

func (id fileID) name() string { return fmt.Sprintf("%s%016x", filePrefix, uint64(id)) }

func parseName(name string) (fileID, bool) {
	digits, ok := strings.CutPrefix(name, filePrefix)
	id, err := strconv.ParseUint(digits, 16, 64)
	return fileID(id), ok && err == nil && fileID(id).name() == name
}

// entry is a run of whole batches and their place in a log.
type entry struct {
	log   string // name of the partition's directory
	base  int64  // base offset of the segment, or released
	pos   int64
	end   int64 // offset after the batches
	bytes []byte
}

// released is the base of an entry without bytes, which voids the log's earlier entries.
const released = -1

// appendHead appends all of an entry but its bytes, of which there will be size.
func (e *entry) appendHead(p []byte, size int64) []byte {
	p = append(binary.AppendVarint(p, int64(len(e.log))), e.log...)
	for _, n := range [...]int64{e.base, e.pos, e.end, size} {
		p = binary.AppendVarint(p, n)
	}
	return p
}

var errBadEntry = errors.New("an entry cannot be read")

// nextEntry returns the first entry of a commit, and the rest of the commit.
func nextEntry(p []byte) (entry, []byte, error) {
	ok := true
	number := func(least, most int64) int64 {
		n, size := binary.Varint(p)
		if size <= 0 || n < least || n > most {
			ok = false
			return 0
		}
		p = p[size:]
		return n
	}
	bytes := func() []byte {
		n := number(0, files.MaxSegmentBytes)
		if n > int64(len(p)) {
			ok = false
			return nil
		}
		b := p[:n]
		p = p[n:]
		return b
	}
	const anyOffset = 1<<63 - 1
	e := entry{log: string(bytes())}
	e.base, e.pos, e.end = number(released, anyOffset), number(0, files.MaxSegmentBytes), number(0, anyOffset)
	e.bytes = bytes()
	if !ok {
		return entry{}, nil, errBadEntry
	}
	return e, p, nil
}

// appendCommit appends the sectors of a commit that will begin at the sector first of a file.
func appendCommit(out []byte, id fileID, first uint32, commit []byte) []byte {
	for i, rest := first, commit; len(rest) > 0; i++ {
		out = append(out, make([]byte, sectorSize)...)
		s := sector(out[len(out)-sectorSize:])
		binary.BigEndian.PutUint64(s[4:], uint64(id))
		binary.BigEndian.PutUint32(s[12:], first)
		binary.BigEndian.PutUint32(s[16:], uint32(len(commit)))
		rest = rest[copy(s[headerSize:], rest):]
		binary.BigEndian.PutUint32(s, s.checksum(id, i))
	}
	return out
}

type sector []byte

func (s sector) id() fileID     { return fileID(binary.BigEndian.Uint64(s[4:])) }
func (s sector) first() uint32  { return binary.BigEndian.Uint32(s[12:]) }
func (s sector) length() uint32 { return binary.BigEndian.Uint32(s[16:]) }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum covers the file and the index at which the sector belongs, but not the stored id. One
// changed byte therefore leaves either the id or the checksum right.
func (s sector) checksum(id fileID, index uint32) uint32 {
	var place [12]byte
	binary.BigEndian.PutUint64(place[:], uint64(id))
	binary.BigEndian.PutUint32(place[8:], index)
	return crc32.Update(crc32.Checksum(place[:], castagnoli), castagnoli, s[12:])
}

// check reports whether the sector was written to this place of the file, and if so, whether it is
// unchanged. One that was never written has zeros, or what an earlier file left there.
func (s sector) check(id fileID, index uint32) (written, intact bool) {
	named, summed := s.id() == id, binary.BigEndian.Uint32(s) == s.checksum(id, index)
	return named || summed, named && summed
}

// readCommits passes each intact commit of a file to visit, which must not keep it. It returns the
// first damage, and reads on after it. The remains of an interrupted last commit are no damage.
func readCommits(f vfs.File, id fileID, visit func(commit []byte) error) (damage *files.CorruptError, err error) {
	damaged := func(index uint32, reason string) {
		if damage == nil {
			damage = &files.CorruptError{Path: f.Name(), Pos: int64(index) * sectorSize, Reason: reason}
		}
	}
	in := bufio.NewReaderSize(io.NewSectionReader(f, 0, 1<<40), 256<<10)
	s := make(sector, sectorSize)
	var commit []byte
	var first uint32 // where the commit that is being read begins, or where the next one must
	for i := uint32(0); ; i++ {
		if _, err := io.ReadFull(in, s); errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return damage, nil
		} else if err != nil {
			return damage, err
		}
		if written, intact := s.check(id, i); !intact {
			if written {
				damaged(i, "checksum does not match")
			}
			continue
		}
		if s.first() != first {
			damaged(first+uint32(len(commit)/payloadSize), "a sector is missing")
			first, commit = s.first(), commit[:0]
		}
		if i != first+uint32(len(commit)/payloadSize) { // an earlier sector of this commit is missing
			continue
		}
		if commit = append(commit, s[headerSize:]...); uint32(len(commit)) < s.length() {
			continue
		}
		if err := visit(commit[:s.length()]); errors.Is(err, errBadEntry) {
			damaged(first, err.Error())
		} else if err != nil {
			return damage, err
		}
		first, commit = i+1, commit[:0]
	}
}
