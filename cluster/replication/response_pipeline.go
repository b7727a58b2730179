package replication

import "time"

// A follower keeps several fetches waiting at its leader, so that the leader can send a response at
// any time. It uses two connections, called lanes. TCP delivers in order, so on a single connection
// a small write would wait behind megabytes of other partitions' records.

// FetchLane identifies one of the two connections of a follower's fetch session.
type FetchLane int8

// The lanes of a session.
const (
	MainLane FetchLane = iota // all acknowledgements, and the responses that are small
	BulkLane                  // fetches that list no partition, and large responses
	NumLanes                  // the number of lanes
)

const (
	// mainLaneBytes bounds the unacknowledged records on the main lane. A partition may use half of
	// the remaining room, so that the smallest writes always fit. With a smaller share, one
	// producer's batches in flight would keep changing lanes, which costs CPU time.
	mainLaneBytes = 256 << 10
	// responseGap is how much each unacknowledged response lengthens the delay before the next one.
	responseGap = 400 * time.Microsecond
)

// ResponsePipeline tracks the responses that a leader has in flight on one lane.
type ResponsePipeline struct {
	acked   int64          // responses that the follower has handled
	ackedAt time.Time      // when the last acknowledged response was begun
	open    []openResponse // the later ones, oldest first
	bytes   int            // of the records in open
}

type openResponse struct {
	at    time.Time
	bytes int
}

// BeginResponse counts a response that is being built.
func (p *ResponsePipeline) BeginResponse(now time.Time) {
	p.open = append(p.open, openResponse{at: now})
}

// AddBytes counts record bytes of the response that is being built.
func (p *ResponsePipeline) AddBytes(bytes int) {
	p.open[len(p.open)-1].bytes += bytes
	p.bytes += bytes
}

// ResponseCount returns the number of responses so far.
func (p *ResponsePipeline) ResponseCount() int64 { return p.acked + int64(len(p.open)) }

// RecordAck records a fetch that the follower sent after it had handled the given number of
// responses. It returns a time before which that fetch cannot have been sent, or zero.
func (p *ResponsePipeline) RecordAck(responses int64) (earliest time.Time) {
	n := min(max(responses-p.acked, 0), int64(len(p.open)))
	for _, r := range p.open[:n] {
		p.ackedAt, p.bytes = r.at, p.bytes-r.bytes
	}
	p.acked += n
	p.open = p.open[:copy(p.open, p.open[n:])]
	return p.ackedAt
}

// NextSendTime returns the earliest time for the next response with records. Without a delay, a
// busy leader would use up the waiting fetches in a burst, and then stall for a round trip. The
// delay grows with the number of responses in flight, so it needs no estimate of the round-trip
// time: about 3 are in flight at 2 ms, and 10 at 40 ms. A nearby follower gets one at a time, which
// saves CPU time.
func (p *ResponsePipeline) NextSendTime() time.Time {
	n := len(p.open)
	if n == 0 {
		return time.Time{}
	}
	return p.open[n-1].at.Add(time.Duration(n) * responseGap)
}

// HasRoomFor reports whether the main lane has room for a partition with the given number of bytes
// to send.
func (p *ResponsePipeline) HasRoomFor(bytes int64) bool {
	return bytes <= int64(max(mainLaneBytes-p.bytes, 0)/2)
}
