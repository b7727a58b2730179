package commitlog

import "fmt"

// OffsetRangeError rejects an offset outside the log.
type OffsetRangeError struct {
	Offset int64 // the requested offset
	Start  int64 // first offset of the log
	End    int64 // the log end offset
}

func (e *OffsetRangeError) Error() string {
	return fmt.Sprintf("offset %d is outside the log's range of %d to %d", e.Offset, e.Start, e.End)
}

// StaleEpochError rejects a leader epoch that is older than the log's newest.
type StaleEpochError struct{ Epoch, Newest int32 }

func (e *StaleEpochError) Error() string {
	return fmt.Sprintf("leader epoch %d is older than the log's epoch %d", e.Epoch, e.Newest)
}

// SegmentTooSmallError rejects a batch that is larger than a whole segment (segment.bytes).
type SegmentTooSmallError struct{ Size, SegmentBytes int }

func (e *SegmentTooSmallError) Error() string {
	return fmt.Sprintf("batch of %d bytes is larger than the segment size of %d bytes", e.Size, e.SegmentBytes)
}

// ContinuityError rejects batches from a leader that do not continue the log, as in a late or
// repeated fetch response.
type ContinuityError struct{ End, Got int64 }

func (e *ContinuityError) Error() string {
	return fmt.Sprintf("batch at offset %d does not follow the log end offset %d", e.Got, e.End)
}
