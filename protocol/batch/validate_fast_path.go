package batch

import "encoding/binary"

// fastPathBytes is how much of a record's beginning skipValidRecordsFast reads before it checks the
// record's size: a size of two bytes, the attributes and one word.
const fastPathBytes = 11

// skipValidRecordsFast is the fast path of validation. It skips the records at the start of p that
// are typical and valid, up to the count-th record of the batch, and returns the rest. A typical
// record has no headers, only varints of at most two bytes, and nothing that a RecordCheck must
// see. The fast path rejects nothing: checkRecords examines the record at which it stops. As a
// single loop without calls, it is twice as fast as checkRecords.
func (c *checker) skipValidRecordsFast(p []byte, count int32) []byte {
	offset, end := uint64(c.index)<<1, uint64(count)<<1 // zigzag, as all numbers here
	passed := ^uint64(0)                                // the last timestamp delta
	for ; offset < end && len(p) >= fastPathBytes; offset += 2 {
		size, at, word := uint64(p[0]), uint64(2), uint64(0)
		if size < 0x80 {
			word = binary.LittleEndian.Uint64(p[2:])
		} else if p[1] < 0x80 {
			size, at, word = size&0x7f|uint64(p[1])<<7, 3, binary.LittleEndian.Uint64(p[3:])
		} else {
			break
		}
		last := at - 2 + size>>1 // where the number of headers must be
		if size&1 != 0 || last >= uint64(len(p)) || p[last] != 0 {
			break
		}
		delta, word, at := shortVarintFromWord(word, at)
		has, word, at := shortVarintFromWord(word, at)
		key, _, at := shortVarintFromWord(word, at)
		keyAt := at
		at += key >> 1
		if has != offset || key&1 != 0 && (key != 1 || c.compacted) || at >= last {
			break
		}
		value, _, at := shortVarintFromWord(uint64(p[at])|uint64(p[at+1])<<8, at)
		if value&1 != 0 && value != 1 || at+value>>1 != last {
			break
		}
		if c.content != nil && (key == 1 && c.key.prefix != prefixOf(nil)&c.key.need ||
			key != 1 && c.key.prefix != prefixOf(p[keyAt:keyAt+key>>1])&c.key.need ||
			value == 1 || c.value.prefix != prefixOf(p[at:last])&c.value.need) {
			break
		}
		if delta != passed {
			ts := c.baseTimestamp + (int64(delta>>1) ^ -int64(delta&1))
			if !c.bounds.contains(ts) {
				break
			}
			passed, c.maxTimestamp = delta, max(c.maxTimestamp, ts)
		}
		p = p[last+1:]
	}
	c.index = int32(offset >> 1)
	return p
}

// shortVarintFromWord reads a varint of one or two bytes from the low end of a word that was loaded
// at position at. If the varint is longer, the returned position lies beyond every record, so that
// the caller's next bounds check fails.
func shortVarintFromWord(word, at uint64) (u, rest, next uint64) {
	if word&0x80 == 0 {
		return word & 0x7f, word >> 8, at + 1
	}
	return word&0x7f | word>>1&0x3f80, word >> 16, at + 2 + word&0x8000<<16
}
