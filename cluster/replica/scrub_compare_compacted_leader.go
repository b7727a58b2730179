package replica

import (
	"context"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/commitlog"
)

// KeyChecksumRequest asks a leader for a checksum over the last value of each key in a compacted
// log, or in one part of its keys.
type KeyChecksumRequest struct {
	TopicID   uuid.UUID
	Partition int32
	Epoch     metadata.LeaderEpoch // the leader epoch that the follower expects
	commitlog.KeyValuePart
}

// KeyChecksumResponse is a leader's response to a KeyChecksumRequest.
type KeyChecksumResponse struct {
	Outcome KeyChecksumOutcome
	// From is the first offset that was compared: that of the request, or the leader's log start
	// offset if that is higher. From and CommitState are set unless the request is pending or
	// rejected.
	From int64
	commitlog.CommitState
	Sum commitlog.KeyValueChecksum
}

// KeyChecksumOutcome is the status of a KeyChecksumRequest. The numeric values are sent between
// brokers.
type KeyChecksumOutcome int32

// The outcomes of a KeyChecksumRequest.
const (
	KeyChecksumRejected KeyChecksumOutcome = iota // another leader epoch, a disabled scrubber, or an unreadable log
	KeyChecksumPending                            // repeat the request
	KeyChecksumReady                              // Sum is set
	// The part ends above the last stable offset, or below what compaction has reached.
	KeyChecksumOutOfRange
)

// keyChecksumJobs holds the followers' requests that this leader is working on or has completed.
type keyChecksumJobs struct {
	requests chan KeyChecksumRequest // a send does not block while busy is false

	sync.Mutex
	busy      bool
	responses map[KeyChecksumRequest]KeyChecksumResponse // results that the followers have not fetched yet
}

// maxUnfetchedResponses bounds the results that are kept for followers, which may never fetch them.
const maxUnfetchedResponses = 256

// HandleRequest handles a follower's request without blocking, because reading a log can take hours
// and the connection carries heartbeats too. It starts the work unless another request is being
// served, and returns KeyChecksumPending. The follower repeats the request until it gets the
// result.
func (t *CompactedLogComparer) HandleRequest(q KeyChecksumRequest) KeyChecksumResponse {
	if !t.enabled() || q.Part >= q.Parts {
		return KeyChecksumResponse{Outcome: KeyChecksumRejected}
	}
	j := &t.jobs
	j.Lock()
	defer j.Unlock()
	if a, ok := j.responses[q]; ok {
		delete(j.responses, q)
		return a
	}
	if !j.busy {
		j.busy = true
		j.requests <- q
	}
	return KeyChecksumResponse{Outcome: KeyChecksumPending}
}

// serve works on the requests of followers until ctx ends.
func (t *CompactedLogComparer) serve(ctx context.Context) {
	j := &t.jobs
	for {
		select {
		case <-ctx.Done():
			return
		case q := <-j.requests:
			a := t.computeResponse(ctx, q)
			j.Lock()
			if len(j.responses) >= maxUnfetchedResponses {
				clear(j.responses)
			}
			j.responses[q], j.busy = a, false
			j.Unlock()
		}
	}
}

func (t *CompactedLogComparer) computeResponse(ctx context.Context, q KeyChecksumRequest) KeyChecksumResponse {
	p, err := t.set.ByID(q.TopicID, q.Partition)
	if err != nil {
		return KeyChecksumResponse{Outcome: KeyChecksumRejected}
	}
	r := p.role.Load()
	if r.checkLeader() != nil || r.meta.LeaderEpoch != q.Epoch {
		return KeyChecksumResponse{Outcome: KeyChecksumRejected}
	}
	table, err := p.log.OpenKeyValueView()
	if err != nil {
		return KeyChecksumResponse{Outcome: KeyChecksumRejected}
	}
	defer table.Close()
	q.From = max(q.From, table.Start)
	a := KeyChecksumResponse{Outcome: KeyChecksumOutOfRange, From: q.From, CommitState: table.CommitState}
	if q.To < table.CompactedBelow || q.To > table.Stable {
		return a
	}
	if a.Sum, err = table.Checksum(ctx, q.KeyValuePart, t.o.keyBytes, t.throttle(ctx)); err != nil {
		return KeyChecksumResponse{Outcome: KeyChecksumRejected}
	}
	a.Outcome = KeyChecksumReady
	return a
}
