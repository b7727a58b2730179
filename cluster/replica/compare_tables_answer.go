package replica

import (
	"context"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/storage/commitlog"
)

// TableRequest asks a leader for the checksum of one part of a compacted log's table, which is the
// last value of each key.
type TableRequest struct {
	TopicID   uuid.UUID
	Partition int32
	Epoch     metadata.LeaderEpoch // the leader epoch that the follower expects
	commitlog.TablePart
}

// TableAnswer is a leader's response to a TableRequest.
type TableAnswer struct {
	Outcome TableOutcome
	// From is the first offset that was compared: that of the request, or the leader's log start if
	// that is higher. From and Progress are set unless the request is pending or refused.
	From int64
	commitlog.Progress
	Sum commitlog.TableSum
}

// TableOutcome says what became of a TableRequest. The numbers are sent between brokers.
type TableOutcome int32

// The outcomes of a TableRequest.
const (
	TableRefused TableOutcome = iota // another leadership, a disabled scrubber, or a log that cannot be read
	TablePending                     // ask again
	TableSummed                      // Sum is set
	// The part ends above the last stable offset, or below what compaction has reached.
	TableOutOfRange
)

// tableJobs holds the followers' requests that this leader is working on or has answered.
type tableJobs struct {
	requests chan TableRequest // a send does not block while busy is false

	sync.Mutex
	busy    bool
	answers map[TableRequest]TableAnswer // results that the followers have not asked for again yet
}

// maxTableAnswers bounds the answers that wait for followers which may have gone.
const maxTableAnswers = 256

// Answer handles a follower's request without blocking, because reading a log can take hours and
// the connection carries heartbeats too. It starts the work unless another request is being served,
// and returns TablePending. The follower repeats the request until it gets the result.
func (t *Tables) Answer(q TableRequest) TableAnswer {
	if !t.enabled() || q.Part >= q.Parts {
		return TableAnswer{Outcome: TableRefused}
	}
	j := &t.jobs
	j.Lock()
	defer j.Unlock()
	if a, ok := j.answers[q]; ok {
		delete(j.answers, q)
		return a
	}
	if !j.busy {
		j.busy = true
		j.requests <- q
	}
	return TableAnswer{Outcome: TablePending}
}

// serve works on the requests of followers until ctx ends.
func (t *Tables) serve(ctx context.Context) {
	j := &t.jobs
	for {
		select {
		case <-ctx.Done():
			return
		case q := <-j.requests:
			a := t.computeAnswer(ctx, q)
			j.Lock()
			if len(j.answers) >= maxTableAnswers {
				clear(j.answers)
			}
			j.answers[q], j.busy = a, false
			j.Unlock()
		}
	}
}

func (t *Tables) computeAnswer(ctx context.Context, q TableRequest) TableAnswer {
	p, err := t.set.ByID(q.TopicID, q.Partition)
	if err != nil {
		return TableAnswer{Outcome: TableRefused}
	}
	r := p.role.Load()
	if r.checkLeader() != nil || r.meta.LeaderEpoch != q.Epoch {
		return TableAnswer{Outcome: TableRefused}
	}
	table, err := commitlog.OpenTable(p.log)
	if err != nil {
		return TableAnswer{Outcome: TableRefused}
	}
	defer table.Close()
	q.From = max(q.From, table.Start)
	a := TableAnswer{Outcome: TableOutOfRange, From: q.From, Progress: table.Progress}
	if q.To < table.Compacted || q.To > table.Stable {
		return a
	}
	if a.Sum, err = table.Sum(ctx, q.TablePart, t.o.keyBytes, t.throttle(ctx)); err != nil {
		return TableAnswer{Outcome: TableRefused}
	}
	a.Outcome = TableSummed
	return a
}
