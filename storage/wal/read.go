package wal

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// Format is a version of the file format.
type Format int

const (
	// FormatSequential is what releases 0.4.0 to 0.8.0 wrote. Only one commit was in flight, so a
	// sector's header ends at byte 20. Commits are not aligned to blocks, and the initial value of
	// the checksum is the CRC-32C of the ID followed by the sector's number.
	FormatSequential Format = iota
	// FormatPipelined is what Writer writes.
	FormatPipelined
)

// ErrMalformed is returned by the callback of Read for a commit that it cannot decode. Read then
// reports that commit as corrupt.
var ErrMalformed = errors.New("an entry cannot be read")

// Read passes each intact commit of a file to visit, which must not retain it. It continues after
// corruption, and returns the first corruption that it found. A commit that a crash has interrupted
// is not corruption: it marks the end of the file, and any later commits that were in flight are
// ignored too. f must not come from Open.
func Read(f vfs.File, format Format, id FileGeneration, visit func(commit []byte) error) (*files.CorruptError, error) {
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	data := make([]byte, size)
	n, err := f.ReadAt(data, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	r := reader{format: format, id: id, path: f.Name()}
	r.checkSectors(data[:n])
	err = r.visitCommits(visit)
	return r.corrupt, err
}

type reader struct {
	format  Format
	id      FileGeneration
	path    string
	sectors []sector // nil for an unwritten or corrupt sector
	// complete is the number of sectors at the start of the file that cannot belong to an
	// interrupted write.
	complete int
	corrupt  *files.CorruptError
}

type sector []byte

func (s sector) first() int  { return int(binary.BigEndian.Uint32(s[12:])) }
func (s sector) length() int { return int(binary.BigEndian.Uint32(s[16:])) }

func (r *reader) payload(s sector) []byte {
	if r.format == FormatSequential {
		return s[20:]
	}
	return s[headerSize:]
}

func (r *reader) synced(s sector) int {
	if r.format == FormatSequential {
		return s.first()
	}
	return int(binary.BigEndian.Uint32(s[20:]))
}

func (r *reader) report(index int, reason string) {
	if pos := int64(index) * SectorSize; r.corrupt == nil || pos < r.corrupt.Pos {
		r.corrupt = &files.CorruptError{Path: r.path, Pos: pos, Reason: reason}
	}
}

// checkSectors finds the intact sectors. The checksum does not cover the stored ID, so a changed
// byte leaves one of the two correct.
func (r *reader) checkSectors(data []byte) {
	r.sectors = make([]sector, len(data)/SectorSize)
	ofID := r.id.checksum()
	for i := range r.sectors {
		s, seed := sector(data[i*SectorSize:][:SectorSize]), ofID^uint32(i)
		if r.format == FormatSequential {
			seed = crc32.Update(ofID, castagnoli, binary.BigEndian.AppendUint32(nil, uint32(i)))
		}
		hasID := FileGeneration(binary.BigEndian.Uint64(s[4:])) == r.id
		hasChecksum := s.length() > 0 && binary.BigEndian.Uint32(s) == crc32.Update(seed, castagnoli, s[12:])
		if hasID && hasChecksum {
			r.sectors[i], r.complete = s, max(r.complete, r.synced(s))
		} else if hasID || hasChecksum {
			r.report(i, "checksum does not match")
			r.complete = max(r.complete, i+1)
		}
	}
}

func (r *reader) visitCommits(visit func(commit []byte) error) error {
	var commit []byte
	for first := 0; first < len(r.sectors); {
		var end int
		var whole bool
		if commit, end, whole = r.assemble(commit[:0], first); !whole {
			if end >= r.complete {
				return nil
			}
			r.report(end, "a sector is missing")
			for first = end + 1; first < len(r.sectors) && !r.belongs(first, first); first++ {
			}
			continue
		}
		if err := visit(commit); errors.Is(err, ErrMalformed) {
			r.report(first, err.Error())
		} else if err != nil {
			return err
		}
		first = end
		if r.format == FormatPipelined {
			first = int(roundUp(int64(end), BlockSize/SectorSize))
		}
	}
	return nil
}

// belongs reports whether a sector is an intact part of the commit that begins at the sector first.
func (r *reader) belongs(index, first int) bool {
	return index < len(r.sectors) && r.sectors[index] != nil && r.sectors[index].first() == first
}

// assemble appends the commit that begins at the sector first to buffer. end is the sector after
// the commit, or the commit's first missing sector.
func (r *reader) assemble(buffer []byte, first int) (commit []byte, end int, whole bool) {
	for end = first; r.belongs(end, first); end++ {
		s := r.sectors[end]
		if buffer = append(buffer, r.payload(s)...); len(buffer) >= s.length() {
			return buffer[:s.length()], end + 1, true
		}
	}
	return buffer, end, false
}
