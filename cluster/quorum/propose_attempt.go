package quorum

import (
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
)

// proposalAttempt is one in-flight Proposal of this node. The node learns the outcome as it applies
// the log:
//
//   - If the entry arrives in the proposal's term, each command has its result.
//   - If it arrives in another term, or an entry of a newer term arrives first, the proposal never
//     takes effect and is retried.
//   - If a snapshot replaces the entries, the leader's response decides. Without a response, the
//     outcome is unknown.
//
// The mutex of attemptTracker guards the mutable fields.
type proposalAttempt struct {
	first, term uint64
	commands    [][]byte
	done        chan struct{} // closed when result is set
	settled     func()        // called when result is set; may be nil
	result      attemptResult

	response        *ProposalResponse // set once the leader has reported the proposal as applied
	maybeInSnapshot bool              // a snapshot may contain the proposal's entry
}

// attemptResult is the outcome of an attempt.
type attemptResult struct {
	errs  []error // each command's result; if errs is nil, the other fields hold the outcome
	retry bool    // nothing took effect, nor ever will
	err   error
}

// attemptTracker tracks this node's proposals in flight.
type attemptTracker struct {
	mu struct {
		sync.Mutex
		next     uint64 // number of the next command
		open     map[uint64]*proposalAttempt
		term     uint64 // the newest term of an applied entry
		restored uint64 // index of the newest snapshot that has replaced log entries
		stopped  error
	}
}

func newAttemptTracker() *attemptTracker {
	as := &attemptTracker{}
	as.mu.open = map[uint64]*proposalAttempt{}
	return as
}

// begin registers a new attempt. The attempt may already have its result when begin returns.
func (as *attemptTracker) begin(term uint64, commands [][]byte, settled func()) *proposalAttempt {
	a := &proposalAttempt{term: term, commands: commands, done: make(chan struct{}), settled: settled}
	as.mu.Lock()
	defer as.mu.Unlock()
	a.first = as.mu.next
	as.mu.next += uint64(max(1, len(commands)))
	switch {
	case as.mu.stopped != nil:
		a.finish(attemptResult{err: as.mu.stopped})
	case as.mu.term > term:
		a.finish(attemptResult{retry: true})
	default:
		as.mu.open[a.first] = a
	}
	return a
}

func (a *proposalAttempt) finish(v attemptResult) {
	a.result = v
	close(a.done)
	if a.settled != nil {
		a.settled()
	}
}

// settle ends an attempt with the result v, unless the attempt has already ended.
func (as *attemptTracker) settle(a *proposalAttempt, v attemptResult) {
	as.mu.Lock()
	defer as.mu.Unlock()
	as.settleLocked(a, v)
}

func (as *attemptTracker) settleLocked(a *proposalAttempt, v attemptResult) {
	if as.mu.open[a.first] == a {
		delete(as.mu.open, a.first)
		a.finish(v)
	}
}

// recordLeaderResponse records that the leader has applied an attempt. The attempt ends when this
// node applies the entry too, unless a snapshot replaced the entry.
func (as *attemptTracker) recordLeaderResponse(a *proposalAttempt, resp ProposalResponse) {
	as.mu.Lock()
	defer as.mu.Unlock()
	a.response = &resp
	if resp.Index <= as.mu.restored {
		as.settleLocked(a, a.resultFromResponse())
	}
}

// resultFromResponse builds an attempt's result from the leader's response, which omits why a
// command was rejected.
func (a *proposalAttempt) resultFromResponse() attemptResult {
	v := attemptResult{errs: make([]error, max(1, len(a.commands)))}
	for _, i := range a.response.Rejected {
		if int(i) < len(v.errs) && i >= 0 {
			v.errs[i] = &metadata.PreconditionError{Reason: "the metadata change was rejected; the reason is not " +
				"available because this broker caught up from a metadata snapshot"}
		}
	}
	return v
}

// appliedProposal is the result of applying one of this node's proposals.
type appliedProposal struct {
	first uint64
	void  bool // the proposal was appended in another term, and had no effect
	errs  []error
}

// settleApplied ends the attempts that a batch of applied entries has decided. It takes the
// outcomes of this node's proposals in the batch, and the batch's newest term.
func (as *attemptTracker) settleApplied(outcomes []appliedProposal, term uint64) {
	as.mu.Lock()
	defer as.mu.Unlock()
	for _, o := range outcomes {
		if a := as.mu.open[o.first]; a != nil {
			as.settleLocked(a, attemptResult{errs: o.errs, retry: o.void})
		}
	}
	if term <= as.mu.term {
		return
	}
	as.mu.term = term
	for _, a := range as.pendingLocked() {
		switch {
		case a.term >= term:
		case a.response != nil:
			as.settleLocked(a, a.resultFromResponse())
		case a.maybeInSnapshot:
			as.settleLocked(a, attemptResult{err: &UnknownOutcomeError{errSnapshot}})
		default:
			as.settleLocked(a, attemptResult{retry: true})
		}
	}
}

var errSnapshot = errors.New("this broker caught up from a metadata snapshot, which does not include the results " +
	"of individual changes")

// recordSnapshotRestore records that a snapshot replaced all entries up to index.
func (as *attemptTracker) recordSnapshotRestore(index uint64) {
	as.mu.Lock()
	defer as.mu.Unlock()
	as.mu.restored = max(as.mu.restored, index)
	for _, a := range as.pendingLocked() {
		a.maybeInSnapshot = true
		if a.response != nil && a.response.Index <= index {
			as.settleLocked(a, a.resultFromResponse())
		}
	}
}

// pendingLocked returns the open attempts in the order of proposing.
func (as *attemptTracker) pendingLocked() []*proposalAttempt {
	return slices.SortedFunc(maps.Values(as.mu.open),
		func(a, b *proposalAttempt) int { return int(a.first) - int(b.first) })
}

// hasPendingBeforeTerm reports whether an attempt from before the given term still awaits its
// outcome.
func (as *attemptTracker) hasPendingBeforeTerm(term uint64) bool {
	as.mu.Lock()
	defer as.mu.Unlock()
	for _, a := range as.mu.open {
		if a.term < term {
			return true
		}
	}
	return false
}

// stop fails all current and future attempts.
func (as *attemptTracker) stop() {
	as.mu.Lock()
	defer as.mu.Unlock()
	as.mu.stopped = &StoppedError{}
	for _, a := range as.pendingLocked() {
		as.settleLocked(a, attemptResult{err: &UnknownOutcomeError{&StoppedError{}}})
	}
}
