package batch

import (
	"fmt"
	"math"
	"time"
)

// maxRecordErrors bounds how many rejected records an error lists, so that a batch of a million
// invalid records does not cause a response that is larger than the batch.
const maxRecordErrors = 256

// noTimestamp is the timestamp of a record that has none.
const noTimestamp = -1

// timeBounds is the range of timestamps, in ms since 1970, that a topic accepts. Both ends are
// inclusive.
type timeBounds struct {
	first, last int64
}

func (r *ValidationRules) bounds() timeBounds {
	b := timeBounds{math.MinInt64, math.MaxInt64}
	if r.LogAppendTime {
		return b
	}
	if r.BeforeMax != NoTimestampLimit {
		b.first = r.Now - int64(r.BeforeMax/time.Millisecond)
	}
	if r.AfterMax != NoTimestampLimit {
		b.last = r.Now + int64(r.AfterMax/time.Millisecond)
	}
	return b
}

func (b timeBounds) contains(ts int64) bool {
	return ts >= b.first && ts <= b.last || ts == noTimestamp
}

func (b timeBounds) errorMessage(ts int64) string {
	return fmt.Sprintf("Timestamp %d of message is out of range. The timestamp should be within [%d, %d]",
		ts, b.first, b.last)
}

// checker validates the records of one batch against the rules and accumulates the results.
type checker struct {
	bounds        timeBounds
	baseTimestamp int64
	compacted     bool
	content       RecordCheck      // may be nil
	maxRecord     int              // the largest record that the RecordCheck gets
	key, value    lastAcceptedPart // of the last record that the RecordCheck accepted

	maxDecompressed, maxDecompressedRecord int // size limits for a decompressed batch, and for each record in it

	index        int32 // of the next record
	maxTimestamp int64

	errs             []RecordError
	rejectedCount    int // how many records were rejected
	invalidTimestamp bool
}

func newChecker(b Batch, r *ValidationRules) checker {
	return checker{
		bounds: r.bounds(), baseTimestamp: b.BaseTimestamp(), compacted: r.Compacted,
		maxDecompressed: r.MaxDecompressedBytes, maxDecompressedRecord: r.MaxDecompressedRecordBytes, maxTimestamp: noTimestamp,
		content: r.Check, maxRecord: r.checkedRecordLimit(),
	}
}

// check walks all records of b; s is closed afterwards.
func (c *checker) check(s *stream, b Batch) error {
	if err := s.open(b.Codec(), b.Payload(), c.maxDecompressed); err != nil {
		return err
	}
	defer s.close()
	if b.Codec() != None {
		s.maxRecord = c.maxDecompressedRecord
	}
	if err := c.checkRecords(s, b.RecordCount()); err != nil {
		return err
	}
	ended, err := s.ended()
	if err != nil {
		return err
	}
	if !ended {
		return invalidf("record batch has extra bytes after its %d records", b.RecordCount())
	}
	return c.rejectedRecordsError()
}

func (c *checker) checkRecords(s *stream, count int32) error {
	if c.content != nil {
		s.maxTake = c.maxRecord
		return c.checkRecordsWithContent(s, count)
	}
	for c.index < count {
		c.skipValidRecords(s, count)
		if c.index == count {
			break
		}
		h, n, bad := parseSummarySlow(s.buf)
		if bad != "" {
			return c.malformed(bad)
		}
		if n > 0 {
			if s.maxRecord > 0 && n > s.maxRecord {
				size, _ := varint32(s.buf)
				if err := s.checkRecordSize(int(size)); err != nil {
					return err
				}
			}
			s.buf = s.buf[n:]
		} else {
			var err error
			if h, err = s.readRecordAcrossChunks(); err != nil {
				return err
			}
		}
		c.checkRecord(h)
	}
	return nil
}

// skipValidRecords uses the fast path, unless that could accept a record above the stream's size
// limit.
func (c *checker) skipValidRecords(s *stream, count int32) {
	const largestSkipped = 1<<13 - 1 // a length of two bytes
	if s.maxRecord == 0 || s.maxRecord >= largestSkipped {
		s.buf = c.skipValidRecordsFast(s.buf, count)
	}
}

func (c *checker) malformed(why string) error {
	return invalidf("record %d: %s", c.index, why)
}

func (c *checker) checkRecord(h recordSummary) {
	ts := c.baseTimestamp + h.timestampDelta
	c.maxTimestamp = max(c.maxTimestamp, ts)
	if h.offsetDelta != c.index || h.nullKey && c.compacted || !c.bounds.contains(ts) {
		c.reject(h.offsetDelta != c.index, h.nullKey && c.compacted, ts)
	}
	c.index++
}

// reject records the first reason, in Kafka's order, for which the current record is invalid.
func (c *checker) reject(wrongOffset, noKey bool, ts int64) {
	message := ""
	switch {
	case noKey:
		message = "Compacted topic cannot accept message without key."
	case !c.bounds.contains(ts):
		message = c.bounds.errorMessage(ts)
		c.invalidTimestamp = true
	case wrongOffset:
		message = "Record offsets are not consecutive."
	}
	c.rejectedCount++
	if len(c.errs) < maxRecordErrors {
		c.errs = append(c.errs, RecordError{Index: int(c.index), Message: message})
	}
}

// rejectedRecordsError returns the error for the rejected records, or nil if there are none.
func (c *checker) rejectedRecordsError() error {
	if c.rejectedCount == 0 {
		return nil
	}
	if c.invalidTimestamp {
		return &TimestampError{Records: c.errs}
	}
	return &InvalidError{
		Reason: fmt.Sprintf("One or more records have been rejected: %d in total, the first at index %d: %s",
			c.rejectedCount, c.errs[0].Index, c.errs[0].Message),
		Records: c.errs,
	}
}
