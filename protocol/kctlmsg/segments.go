package kctlmsg

// DescribeSegments asks a broker how its logs are divided into segments, which decides what a
// deletion frees.
var DescribeSegments = Method[DescribeSegmentsRequest, DescribeSegmentsResponse]{10096}

// DescribeSegmentsRequest selects the logs of a topic. With Dirs, it selects instead those of the
// largest topics in these log directories that retention.bytes would shrink.
type DescribeSegmentsRequest struct {
	Topic string   `json:"topic,omitempty"`
	Dirs  []string `json:"dirs,omitempty"`
}

// DescribeSegmentsResponse is the response to DescribeSegments. It omits the logs that cannot be
// read, and further logs if it would be very long.
type DescribeSegmentsResponse struct {
	Failure
	Logs []LogSegments `json:"logs"`
}

// LogSegments lists the segments of a log, the oldest first.
type LogSegments struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	Ends      []int64 `json:"ends"` // the offset after each
	Sizes     []int64 `json:"sizes"`
	// IdleMs is the time since each was last written. Brokers of 0.8.0 do not report it.
	IdleMs []int64 `json:"idle_ms,omitempty"`
	// RetentionBytes is the current value of retention.bytes. It is reported only for a request
	// with Dirs.
	RetentionBytes int64 `json:"retention_bytes,omitempty"`
}

// FirstWrittenWithin returns the index of the oldest segment with records that was written less
// than ms milliseconds ago, or -1.
func (l LogSegments) FirstWrittenWithin(ms int64) int {
	for i := range min(len(l.Ends), len(l.Sizes), len(l.IdleMs)) {
		if l.Sizes[i] > 0 && l.IdleMs[i] < ms {
			return i
		}
	}
	return -1
}

// BytesFreedByDeletion returns the bytes that are deleted if the log start offset moves to start
// and retention.bytes is keep, which may be -1. Only whole segments are deleted, and the active
// segment is never deleted for its size.
func (l LogSegments) BytesFreedByDeletion(start, keep int64) (freed int64) {
	var left int64
	for _, size := range l.Sizes {
		left += size
	}
	for i := range min(len(l.Ends), len(l.Sizes)) {
		left -= l.Sizes[i]
		if l.Ends[i] > start && (keep < 0 || left < keep || i == len(l.Sizes)-1) {
			break
		}
		freed += l.Sizes[i]
	}
	return freed
}
