package batch

import (
	"errors"
	"fmt"
)

// ErrTruncated indicates that the bytes end inside a batch. The caller should read more, or
// truncate the tail.
var ErrTruncated = errors.New("batch is truncated")

// ErrMissingProducerEpoch rejects a batch that has a producer id but no producer epoch (Kafka:
// INVALID_PRODUCER_EPOCH).
var ErrMissingProducerEpoch = errors.New("batch has a producer id but no producer epoch")

// CorruptError indicates that the lengths, magic or CRC do not match the bytes. They were corrupted
// in transit, so a retry may succeed (Kafka: CORRUPT_MESSAGE).
type CorruptError struct {
	Reason string
}

func (e *CorruptError) Error() string { return e.Reason }

// RecordError identifies a rejected record of a batch, and gives the reason (KIP-467).
type RecordError struct {
	Index   int // within the batch, from 0
	Message string
}

// InvalidError indicates that the bytes arrived intact but violate a rule of the format or the
// topic, so a retry cannot succeed (Kafka: INVALID_RECORD).
type InvalidError struct {
	Reason  string
	Records []RecordError // the first maxRecordErrors invalid records; empty if the whole batch is invalid
}

func (e *InvalidError) Error() string { return e.Reason }

func invalidf(format string, args ...any) error {
	return &InvalidError{Reason: fmt.Sprintf(format, args...)}
}

// TimestampError indicates that records have timestamps outside the range that the topic accepts
// (Kafka: INVALID_TIMESTAMP).
type TimestampError struct {
	Records []RecordError // the first maxRecordErrors, including those rejected for other reasons
}

func (e *TimestampError) Error() string {
	return "One or more records have been rejected due to invalid timestamp"
}

// TooLargeError indicates that a batch (or message set entry) exceeds max.message.bytes, as sent or
// as it would be stored (Kafka: MESSAGE_TOO_LARGE). Sizes are in bytes and include the header.
type TooLargeError struct {
	Size, Max int
}

func (e *TooLargeError) Error() string {
	return fmt.Sprintf("batch of %d bytes exceeds the limit of %d", e.Size, e.Max)
}

// UnsupportedCodecError indicates that the request's version does not support the codec: zstd
// before Produce v7 and Fetch v10, KIP-110 (Kafka: UNSUPPORTED_COMPRESSION_TYPE).
type UnsupportedCodecError struct {
	Codec Codec
}

func (e *UnsupportedCodecError) Error() string {
	return fmt.Sprintf("codec %s is not supported in this version of the request", e.Codec)
}
