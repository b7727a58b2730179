package commitlog

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"math/bits"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// badTail is the part of a segment that begins at its first invalid batch. Its methods distinguish
// an incomplete write, which may be truncated, from corruption. Truncating at the first bad
// checksum would drop all acknowledged records after one corrupt byte (Protocol-Aware Recovery,
// FAST 18).
//
// The methods check whether the crash can explain the bytes. A killed process leaves at most one
// incomplete batch at the end of the file (isInterruptedWrite). A power loss can also leave holes
// in the file: sectors that were never written and read as zeros, perhaps with valid batches after
// them (explainedByPowerLoss). If the checksum shows that a batch was once written completely, the
// fault is corruption (wasFullyWritten).
type badTail struct {
	tail
	s         *segment
	size      int64  // size of the file
	zeros     int64  // the position from which the file holds only zeros
	nextValid int64  // position of the next valid batch, or size
	p         []byte // the bytes from pos to nextValid, with at most two pages of trailing zeros
	// sectors is p, extended to the end of its last disk sector. A hole that begins in p may also
	// cover the leading zeros of the next valid batch.
	sectors []byte
}

// maxTailBytes limits how many bytes after the first invalid batch recovery reads into memory
// (badTail.p).
const maxTailBytes = 128 << 20

func (s *segment) readBadTail(f vfs.File, t tail) (b *badTail, err error) {
	b = &badTail{tail: t, s: s, size: s.size.Load()}
	if b.zeros, err = trailingZeros(f, t.pos, b.size); err != nil || b.isAllZeros() {
		return b, err
	}
	if b.nextValid, err = nextValidBatch(f, s.path, t.pos+1, b.size, t.next+1); err != nil {
		return nil, err
	}
	end := min(b.nextValid, b.zeros+2*pageSize, t.pos+maxTailBytes)
	b.sectors = make([]byte, min(b.size, roundUp(end, sectorSize))-t.pos)
	if n, err := f.ReadAt(b.sectors, t.pos); n < len(b.sectors) {
		return nil, err
	}
	b.p = b.sectors[:end-t.pos]
	return b, nil
}

// trailingZeros returns the position in [pos, end] from which a file holds only zeros up to end.
func trailingZeros(f vfs.File, pos, end int64) (int64, error) {
	buf := make([]byte, min(recoverChunk, end-pos))
	for end > pos {
		p := buf[:min(int64(len(buf)), end-pos)]
		end -= int64(len(p))
		if n, err := f.ReadAt(p, end); n < len(p) {
			return 0, err
		}
		if n := len(bytes.TrimRight(p, "\x00")); n > 0 {
			return end + int64(n), nil
		}
	}
	return pos, nil
}

// isAllZeros reports whether the bytes after the last valid batch are only zeros: space that was
// allocated in advance.
func (b *badTail) isAllZeros() bool { return b.zeros == b.pos }

// endsAtPage reports whether the written bytes end at a page boundary, as they do when a write is interrupted.
func (b *badTail) endsAtPage() bool {
	return b.zeros%pageSize == 0 || b.size%pageSize == 0 && b.size < b.batchEnd()
}

// batchEnd returns the position at which the bad batch ends according to its length field, but at
// least the end of its header.
func (b *badTail) batchEnd() int64 {
	if len(b.p) < batch.HeaderSize {
		return b.pos + batch.HeaderSize
	}
	return b.pos + max(batch.HeaderSize, 12+int64(int32(binary.BigEndian.Uint32(b.p[8:]))))
}

// hasHeader reports whether the bytes after the last valid batch begin like a batch header.
func (b *badTail) hasHeader() bool {
	return len(b.p) >= batch.HeaderSize && batch.Batch(b.p).Magic() == 2
}

// wasFullyWritten reports whether the checksum shows that the whole batch was written. That is the
// case if the checksum matches, so that the corruption lies in the header fields before it, or if
// one flipped bit explains the difference.
func (b *badTail) wasFullyWritten() bool {
	if len(b.p) < batch.MinSize {
		return false
	}
	switch size := b.batchEnd() - b.pos; {
	case size == int64(len(b.p)):
		at, ok := bitRot(b.p)
		return ok && !b.inEmptySector(at)
	case size < int64(len(b.p)) && b.zeros <= b.batchEnd() && !b.incomplete(sectorSize): // unused space follows
		if at, ok := bitRot(b.p[:size]); ok && !b.inEmptySector(at) {
			return true
		}
	}
	n := int(max(batch.MinSize, min(int64(len(b.p)), b.zeros-b.pos)))
	want, sum := batch.Batch(b.p).CRC(), crc32.Checksum(b.p[21:n], castagnoli)
	for ; sum != want && n < len(b.p); n++ { // the batch may end with zeros of its own
		sum = crc32.Update(sum, castagnoli, b.p[n:n+1])
	}
	return sum == want
}

// inEmptySector reports whether byte i of the batch lies in a sector of zeros. A lost sector that
// held a single set bit, as the end of a marker often does, looks like a flipped bit.
func (b *badTail) inEmptySector(i int) bool {
	from := (b.pos+int64(i))/sectorSize*sectorSize - b.pos
	return from >= 0 && files.AllZero(b.sectors[from:min(from+sectorSize, int64(len(b.sectors)))])
}

// incomplete reports whether the invalid batch is the file's last and its end is missing. Either
// the file ends inside the batch, or it has only zeros after some position inside the batch. That
// position must be a multiple of unit.
func (b *badTail) incomplete(unit int64) bool {
	end := min(b.size, roundUp(b.zeros, unit))
	return b.nextValid == b.size && end < b.batchEnd() && (end < b.pos+batch.HeaderSize || b.hasHeader())
}

// isInterruptedWrite reports whether the invalid bytes at the segment's end can come from a write
// that a killed process left unfinished.
func (b *badTail) isInterruptedWrite() bool {
	return b.isAllZeros() || b.incomplete(pageSize) && !b.wasFullyWritten()
}

// explainedByPowerLoss reports whether a power loss can have left the invalid bytes at the end of
// the segment. Nothing after an unwritten sector was synced, so valid batches that follow one may
// be removed too.
func (b *badTail) explainedByPowerLoss(later []*segment) (bool, error) {
	switch {
	case b.isAllZeros() || b.beginsWithHole():
		return true, nil
	case b.wasFullyWritten():
		return false, nil
	case b.incomplete(sectorSize) || b.hasHole() || b.tornInSector():
		return true, nil
	case b.nextValid < b.size || b.hasHeader():
		return false, nil
	}
	for _, s := range later {
		if found, err := s.startsWithValidBatch(b.next + 1); err != nil || found {
			return false, err
		}
	}
	return true, nil // no batch at all: some file systems expose old blocks at the end of a file
}

// tornInSector reports whether the disk may have stored the batch's last sector while the append
// was still filling it. The file then has zeros from inside the batch to its end. Most batches end
// with one or two zeros of their own, so that few zeros count only if other bytes in their place
// would give the right checksum.
func (b *badTail) tornInSector() bool {
	if !b.incomplete(1) {
		return false
	}
	missing := b.batchEnd() - b.zeros
	if missing > 2 || !b.hasHeader() || b.zeros-b.pos > int64(len(b.p)) {
		return true
	}
	written := crc32.Checksum(b.p[21:b.zeros-b.pos], castagnoli)
	for n := range 1 << (8 * missing) {
		if crc32.Update(written, castagnoli, []byte{byte(n), byte(n >> 8)}[:missing]) == batch.Batch(b.p).CRC() {
			return true
		}
	}
	return false
}

// beginsWithHole reports whether the sector in which the batch begins still has the zeros from
// before the append. Such a hole may be only a few bytes long, so the leading zero bytes of the
// expected base offset do not count as a hole.
func (b *badTail) beginsWithHole() bool {
	head := b.p[:min(int64(len(b.p)), roundUp(b.pos+1, sectorSize)-b.pos)]
	return files.AllZero(head) && !bytes.HasPrefix(binary.BigEndian.AppendUint64(nil, uint64(b.next)), head)
}

// minHole is the least number of zeros before a page boundary that count as a hole. Records often have a few.
const minHole = 64

// hasHole looks in the bad batch for an aligned sector of zeros, or minHole zeros up to a page boundary.
func (b *badTail) hasHole() bool {
	last := min(b.pos+int64(len(b.sectors)), roundUp(b.batchEnd(), sectorSize))
	for end := roundUp(b.pos+1, sectorSize); end <= last; end += sectorSize {
		n := int64(sectorSize)
		if end%pageSize == 0 {
			n = minHole
		}
		if end-n >= b.pos && files.AllZero(b.sectors[end-n-b.pos:end-b.pos]) {
			return true
		}
	}
	return false
}

func roundUp(n, unit int64) int64 { return (n + unit - 1) / unit * unit }

// bitRot reports whether p would be a valid batch but for a wrong length field or one flipped bit.
// at is the index of the byte with that bit, or 0 if the fault lies outside the bytes that the
// checksum covers.
func bitRot(p []byte) (at int, ok bool) {
	if len(p) < batch.MinSize {
		return 0, false
	}
	b := batch.Batch(p)
	diff := b.CRC() ^ crc32.Checksum(p[21:], castagnoli)
	if bits.OnesCount32(diff) <= 1 { // no bit differs: the length or magic is corrupt; one bit: the checksum is
		return 0, true
	}
	// A flipped bit changes the checksum by a value that depends only on the bit's distance from
	// the end. Run the CRC backwards from that difference, one bit at a time: it becomes 1 at the
	// flipped bit. For CRC-32C no two distances give the same difference.
	const poly = crc32.Castagnoli
	for n := range 8 * len(p[21:]) {
		if diff&(1<<31) != 0 {
			diff = (diff^poly)<<1 | 1
		} else {
			diff <<= 1
		}
		if diff == 1 {
			return len(p) - 1 - n/8, true
		}
	}
	return 0, false
}

const (
	pageSize   = 4096 // the kernel's unit of writing
	sectorSize = 512  // the disk's unit of writing
)

// nextValidBatch searches byte by byte, from pos on, for a batch with a correct checksum and a base
// offset of at least next. It returns the position of that batch, or end.
func nextValidBatch(f vfs.File, path string, pos, end, next int64) (int64, error) {
	buf := make([]byte, min(1<<20, max(0, end-pos)))
	for pos+batch.MinSize <= end {
		p := buf[:min(int64(len(buf)), end-pos)]
		if n, err := f.ReadAt(p, pos); n < len(p) {
			return 0, err
		}
		last := len(p) - batch.HeaderSize
		for i := 0; i <= last; i++ {
			k := bytes.IndexByte(p[i+16:last+17], 2) // jump to the next possible magic byte
			if k < 0 {
				break
			}
			i += k
			if ok, err := validBatchAt(f, path, p[i:], pos+int64(i), end, next); err != nil || ok {
				return pos + int64(i), err
			}
		}
		pos += int64(last) + 1
	}
	return end, nil
}

// validBatchAt reports whether a valid batch begins at pos. p holds at least a header's worth of
// the bytes at pos.
func validBatchAt(f vfs.File, path string, p []byte, pos, end, next int64) (bool, error) {
	base, size := int64(binary.BigEndian.Uint64(p)), 12+int64(int32(binary.BigEndian.Uint32(p[8:])))
	if base < next || base-next > files.MaxRelOffset || size < batch.MinSize || pos+size > end {
		return false, nil
	}
	sc := newScan(f, path, pos, end, next, headerChunk)
	defer sc.close()
	_, err := sc.verifiedBatch()
	if files.IsCorrupt(err) {
		return false, nil
	}
	return err == nil, err
}

// startsWithValidBatch reports whether a segment begins with a valid batch of at least offset next.
func (s *segment) startsWithValidBatch(next int64) (bool, error) {
	if s.size.Load() < batch.MinSize {
		return false, nil
	}
	f, err := s.file.acquire()
	if err != nil {
		return false, err
	}
	defer s.file.release()
	var p [batch.HeaderSize]byte
	if _, err := f.ReadAt(p[:], 0); err != nil {
		return false, err
	}
	return validBatchAt(f, s.path, p[:], 0, s.size.Load(), next)
}
