package replication

// A leader does not wait for a follower's acknowledgement before it sends more records. The
// responses that it sends from one fetch offset on form a run, in which each response continues the
// previous one. The follower numbers the runs. It stays in a run as long as it appends every
// response completely, and its fetches then serve only as acknowledgements. After anything else,
// such as an error, a truncation or a response that does not continue its log, it begins a new run,
// and drops the responses of the old run that are still in flight.
//
// The leader learns which records a follower has only from the offset in a fetch. Nothing in this
// file advances the high watermark.

// SendAheadWindow is the flow control state in a follower's fetch: its current run, and how much
// the leader may send ahead. The zero value allows one response with records for each fetch.
type SendAheadWindow struct {
	Run      int64 // positive, and never used twice in a session
	Received int64 // bytes of records that the follower has appended in this run
	Ahead    int32 // the leader keeps sending while fewer bytes than this are unacknowledged
}

// SendAheadSender is the leader's side of the runs of one follower in one partition.
type SendAheadSender struct {
	grant SendAheadWindow
	next  int64 // the offset of the next response; NoOffset until the follower has acknowledged everything
	sent  int64 // bytes of records in this run
}

// NoOffset stands for an offset that is not known.
const NoOffset = -1

// RecordFetch records a fetch from an offset. While records of the same run are in flight, the next
// response follows those. Otherwise it begins at that offset.
func (s *SendAheadSender) RecordFetch(from int64, g SendAheadWindow) {
	if g.Run == 0 || g.Run != s.grant.Run || g.Received >= s.sent {
		s.next, s.sent = from, g.Received
	}
	s.grant = g
}

// SendAheadPosition is the position of a response in a run.
type SendAheadPosition struct{ Run, From int64 }

// NextPosition returns the position of the next response.
func (s *SendAheadSender) NextPosition() SendAheadPosition {
	return SendAheadPosition{s.grant.Run, s.next}
}

// InFlight reports whether records were sent that the follower has not acknowledged.
func (s *SendAheadSender) InFlight() bool { return s.sent > s.grant.Received }

// MaySend reports whether records below end may follow those that are in flight.
func (s *SendAheadSender) MaySend(end int64) bool {
	return s.next != NoOffset && s.next < end && s.sent-s.grant.Received < int64(s.grant.Ahead)
}

// RecordSent records a response at a position, with records up to the offset next, which may be
// NoOffset. It does nothing if the follower has begun another run meanwhile.
func (s *SendAheadSender) RecordSent(at SendAheadPosition, next int64, bytes int) {
	if at.Run == s.grant.Run {
		s.next, s.sent = next, s.sent+int64(bytes)
	}
}

// SendAheadReceiver is the follower's side of its runs in one partition.
type SendAheadReceiver struct{ run, received int64 }

// NextWindow returns the SendAheadWindow for the next fetch. If no run is in progress, it begins
// one with the number fresh. The first response of a run is sent alone, so that a follower that
// keeps failing is not flooded.
func (r *SendAheadReceiver) NextWindow(fresh int64, ahead int32) SendAheadWindow {
	if r.run == 0 {
		r.run = fresh
	}
	if r.received == 0 {
		ahead = 0
	}
	return SendAheadWindow{Run: r.run, Received: r.received, Ahead: ahead}
}

// RequestFor returns the request that corresponds to a response at the given position.
// Follower.HandleResponse ignores the response unless that is the follower's next request. The
// second result is false for a response of an ended run, which may be meant for a log that has
// since been truncated or rebuilt.
func (r *SendAheadReceiver) RequestFor(at SendAheadPosition, next FetchRequest) (FetchRequest, bool) {
	next.From = at.From
	return next, at.Run == r.run
}

// RecordAppend records that the follower has appended the records of a response.
func (r *SendAheadReceiver) RecordAppend(bytes int) { r.received += int64(bytes) }

// EndRun ends the run.
func (r *SendAheadReceiver) EndRun() { *r = SendAheadReceiver{} }
