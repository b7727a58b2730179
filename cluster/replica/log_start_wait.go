package replica

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/replication"
)

// minStartWait is the minimum time that a partition with a single replica gets to save its log
// start offset, whatever the request's timeout.
const minStartWait = 10 * time.Second

// deleteRecordsWait is a DeleteRecords that waits until the logs of all live replicas durably begin
// at its offset or later (KIP-107).
type deleteRecordsWait struct {
	p      *Partition
	target int64
	done   func(lowWatermark int64, err error)
	timer  *time.Timer
	listed bool // guarded by p.mu
}

// endedDeleteWaits is a set of DeleteRecords waits that have ended, with their result. Call finish
// after unlocking the partition to run their callbacks.
type endedDeleteWaits struct {
	waits []*deleteRecordsWait
	low   int64
	err   error
}

func (s endedDeleteWaits) finish() {
	for _, w := range s.waits {
		w.timer.Stop()
		w.done(s.low, s.err)
	}
}

// AwaitLowWatermark waits until the log start of every live replica has reached target, and then calls
// done with the lowest log start. Otherwise it calls done with a *DeleteRecordsTimeoutError after
// the timeout, or with the error that ended the leadership. It calls done exactly once.
func (p *Partition) AwaitLowWatermark(target int64, timeout time.Duration, done func(lowWatermark int64, err error)) {
	w := &deleteRecordsWait{p: p, target: target, done: done, listed: true}
	p.mu.Lock()
	if err := p.role.Load().checkLeader(); err != nil {
		p.mu.Unlock()
		done(-1, err)
		return
	}
	if len(p.role.Load().meta.Replicas) == 1 { // there is no follower to wait for, and a timeout of 0 works on Kafka
		timeout = max(timeout, minStartWait)
	}
	w.timer = time.AfterFunc(timeout, w.expire)
	p.mu.waits = append(p.mu.waits, w)
	over := p.takeReachedWaitsLocked()
	p.mu.Unlock()
	over.finish()
}

func (w *deleteRecordsWait) expire() {
	w.p.mu.Lock()
	listed := w.listed
	if listed {
		w.p.takeWaitsLocked(func(o *deleteRecordsWait) bool { return o == w })
	}
	w.p.mu.Unlock()
	if listed {
		w.done(-1, &DeleteRecordsTimeoutError{})
	}
}

// takeReachedWaitsLocked removes and returns the DeleteRecords waits whose offset all live replicas
// have reached.
func (p *Partition) takeReachedWaitsLocked() endedDeleteWaits {
	if len(p.mu.waits) == 0 || p.mu.lead == nil {
		return endedDeleteWaits{}
	}
	low := p.durableLogStart()
	for _, r := range p.mu.lead.Replicas() {
		if isLive(r, p.mu.peers) {
			low = min(low, r.LogStart)
		}
	}
	return endedDeleteWaits{waits: p.takeWaitsLocked(func(w *deleteRecordsWait) bool { return w.target <= low }), low: low}
}

// endWaitsLocked removes all waits, which are to fail with err.
func (p *Partition) endWaitsLocked(err error) endedDeleteWaits {
	return endedDeleteWaits{waits: p.takeWaitsLocked(func(*deleteRecordsWait) bool { return true }), low: -1, err: err}
}

func (p *Partition) takeWaitsLocked(over func(*deleteRecordsWait) bool) (taken []*deleteRecordsWait) {
	var kept []*deleteRecordsWait
	for _, w := range p.mu.waits {
		if over(w) {
			w.listed = false
			taken = append(taken, w)
		} else {
			kept = append(kept, w)
		}
	}
	p.mu.waits = kept
	return taken
}

// isLive reports whether a replica is in the ISR or may join it.
func isLive(r replication.ReplicaState, peers []replication.Peer) bool {
	if r.InISR {
		return true
	}
	i := slices.IndexFunc(peers, func(q replication.Peer) bool { return q.Broker == r.Broker })
	return i >= 0 && peers[i].MayJoinISR
}
