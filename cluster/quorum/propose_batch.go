package quorum

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	maxBatchCommands  = 256
	maxBatchBytes     = 512 << 10
	maxQueuedCommands = 65_536
	enqueueTimeout    = 5 * time.Second
)

// proposal is one item that batchProposals puts into an entry: an attempt of this node, or a
// Proposal forwarded by another node.
type proposal struct {
	header   proposalHeader
	commands [][]byte
	own      *proposalAttempt       // nil if another node forwarded the proposal
	respond  func(ProposalResponse) // responds to the node that forwarded the proposal
	// amend, if set, may replace commands once the entry's index is known; see ProposePair.
	amend func(index uint64)

	sent, cancelled bool // guarded by the queue's mutex
}

// commandCount is how much the proposal counts towards maxBatchCommands and maxQueuedCommands.
func (p *proposal) commandCount() int { return max(1, len(p.commands)) }

func (p *proposal) bytes() int {
	n := 0
	for _, c := range p.commands {
		n += len(c)
	}
	return n
}

// queue holds proposals in order of arrival.
type queue struct {
	mu struct {
		sync.Mutex
		list     []*proposal
		commands int // the number of commands in the queued proposals
		closed   bool
	}
	wake chan struct{} // capacity 1
	stop chan struct{}
}

func newQueue() *queue {
	return &queue{wake: make(chan struct{}, 1), stop: make(chan struct{})}
}

func (q *queue) add(p *proposal) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.closed {
		return &StoppedError{}
	}
	if q.mu.commands >= maxQueuedCommands {
		return &BusyError{q.mu.commands}
	}
	q.mu.commands += p.commandCount()
	q.mu.list = append(q.mu.list, p)
	timeutil.Wake(q.wake)
	return nil
}

// cancel keeps a proposal from being sent; it reports whether it was sent already.
func (q *queue) cancel(p *proposal) (sent bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	p.cancelled = true
	return p.sent
}

// close makes the queue reject new proposals. batchProposals still responds to the queued ones.
func (q *queue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.mu.closed {
		q.mu.closed = true
		close(q.stop)
	}
}

// take dequeues the proposals for the next entry, up to its size limits.
func (q *queue) take() []*proposal {
	q.mu.Lock()
	defer q.mu.Unlock()
	var out []*proposal
	commands, bytes := 0, 0
	for len(q.mu.list) > 0 {
		p := q.mu.list[0]
		if len(out) > 0 && (commands+p.commandCount() > maxBatchCommands || bytes+p.bytes() > maxBatchBytes) {
			break
		}
		q.mu.list[0] = nil
		q.mu.list = q.mu.list[1:]
		q.mu.commands -= p.commandCount()
		if p.cancelled {
			continue
		}
		p.sent = true
		commands += p.commandCount()
		bytes += p.bytes()
		out = append(out, p)
	}
	return out
}

// queuedCommands is the number of commands in the queue.
func (q *queue) queuedCommands() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.commands
}

// HandlePropose appends another node's proposal to the log, if this node is the leader in the
// proposal's term. The callback resp is called once, from any goroutine; HandlePropose does not
// wait for it.
func (q *Quorum) HandlePropose(p Proposal, resp func(ProposalResponse)) {
	out := ProposalResponse{Outcome: OutcomeNotLeader, Term: q.Term()}
	out.Leader, _ = q.Leader()
	switch {
	case !q.IsLeader() || out.Term != p.Term:
	case !allDecodable(p.Commands):
		out.Outcome = OutcomeInvalid
	default:
		err := q.queue.add(&proposal{
			header:   proposalHeader{proposer: p.Proposer, first: p.First, term: p.Term, commands: len(p.Commands)},
			commands: p.Commands, respond: resp,
		})
		if err == nil {
			return
		}
		if errors.As(err, new(*BusyError)) {
			out.Outcome = OutcomeBusy
		}
	}
	resp(out)
}

// allDecodable reports whether all commands can be decoded. An unreadable entry in the log would
// stop every node.
func allDecodable(commands [][]byte) bool {
	if len(commands) > maxBatchCommands {
		return false
	}
	for _, c := range commands {
		if cs, err := metadata.DecodeCommands(c); err != nil || len(cs) != 1 {
			return false
		}
	}
	return true
}

// batchProposals moves proposals from the queue to Raft, with one entry in flight at a time.
// Proposals that arrive meanwhile form the next entry and share one disk sync.
func (q *Quorum) batchProposals() {
	var opened uint64 // the term whose first entry was proposed
	for {
		_, changed := q.leadership.get()
		leading := q.IsLeader()
		if term := q.Term(); leading && term != opened && q.needsEmptyEntry(term) {
			opened = term
			q.appendAsOneEntry(nil)
		}
		items := q.queue.take()
		switch {
		case len(items) > 0 && leading:
			q.appendAsOneEntry(items)
		case len(items) > 0:
			q.rejectProposals(items)
		default:
			select {
			case <-q.queue.wake:
			case <-changed:
			case <-q.queue.stop:
				q.rejectProposals(q.queue.take())
				return
			}
		}
		select {
		case <-q.queue.stop:
			for items := q.queue.take(); len(items) > 0; items = q.queue.take() {
				q.rejectProposals(items)
			}
			return
		default:
		}
	}
}

// needsEmptyEntry reports whether a new term needs an empty first entry, from which all nodes learn
// the outcomes of their proposals of older terms.
func (q *Quorum) needsEmptyEntry(term uint64) bool {
	return q.o.Network != nil || q.machine.attempts.hasPendingBeforeTerm(term)
}

// rejectProposals responds to proposals that were not appended to the log.
func (q *Quorum) rejectProposals(items []*proposal) {
	resp := ProposalResponse{Outcome: OutcomeNotLeader, Term: q.Term()}
	resp.Leader, _ = q.Leader()
	for _, p := range items {
		q.respondToProposer(p, resp, nil)
	}
}

// respondToProposer responds to the proposer. If a proposal of this node was applied, the state
// machine reports the result instead.
func (q *Quorum) respondToProposer(p *proposal, a ProposalResponse, err error) {
	switch {
	case p.own == nil:
		p.respond(a)
	case a.Outcome == OutcomeNotLeader:
		q.machine.attempts.settle(p.own, attemptResult{retry: true})
	case a.Outcome == OutcomeUnknown && err != nil:
		q.machine.attempts.settle(p.own, attemptResult{err: &UnknownOutcomeError{err}})
	}
}

// appendAsOneEntry puts proposals into one entry, waits until it is applied, and responds to their
// proposers.
func (q *Quorum) appendAsOneEntry(items []*proposal) {
	begin := time.Now()
	headers := make([]proposalHeader, 0, len(items))
	var commands [][]byte
	size := 0
	for _, p := range items {
		if p.amend != nil {
			p.amend(q.node.Load().LastIndex() + 1)
		}
		headers = append(headers, p.header)
		commands = append(commands, p.commands...)
		size += p.bytes()
	}
	halted := *q.halted.Load() // loaded first, so it never belongs to a newer Raft instance
	future := q.node.Load().Apply(appendEntry(make([]byte, 0, size+32*len(items)+8), headers, commands...), enqueueTimeout)
	err := awaitFuture(future, halted)
	if wasNotAppended(err) {
		q.rejectProposals(items)
		return
	}
	resp := ProposalResponse{Outcome: OutcomeUnknown, Term: q.Term(), Leader: q.o.LocalID}
	if err == nil {
		q.metrics.observeEntry(len(commands), size, time.Since(begin))
		if r, ok := future.Response().(*entryResult); ok && r.err == nil {
			q.respondApplied(items, r, ProposalResponse{Outcome: OutcomeApplied, Term: resp.Term, Leader: resp.Leader, Index: future.Index()})
			return
		}
		err = fmt.Errorf(
			"unexpected result from applying %d commands to the metadata log: %v", len(commands), future.Response())
	}
	if errors.Is(err, raft.ErrLeadershipLost) {
		err = nil // the first entry of the next term decides the outcome
	} else if errors.Is(err, raft.ErrRaftShutdown) {
		err = &StoppedError{}
	}
	for _, p := range items {
		q.respondToProposer(p, resp, err)
	}
}

// awaitFuture waits for a Raft future, or until Raft has stopped. Raft never completes a future
// whose entry was on its way to the state machine when it stopped.
func awaitFuture(future raft.ApplyFuture, halted <-chan struct{}) error {
	done := make(chan error, 1)
	go func() { done <- future.Error() }()
	select {
	case err := <-done:
		return err
	case <-halted:
	}
	select {
	case err := <-done:
		return err
	case <-time.After(pollInterval):
		return raft.ErrRaftShutdown
	}
}

func (q *Quorum) respondApplied(items []*proposal, r *entryResult, resp ProposalResponse) {
	at := 0
	for n, p := range items {
		a := resp
		if r.void[n] {
			a.Outcome = OutcomeNotLeader
		}
		for i := range p.commands {
			if r.errs[at+i] != nil {
				a.Rejected = append(a.Rejected, int32(i))
			}
		}
		at += len(p.commands)
		q.respondToProposer(p, a, nil)
	}
}

// wasNotAppended reports whether err guarantees that the entry is in no log.
func wasNotAppended(err error) bool {
	return errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrEnqueueTimeout) ||
		errors.Is(err, raft.ErrLeadershipTransferInProgress)
}
