package quorum

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// maxForwardBytes bounds one Proposal, except for a single command that is larger.
	maxForwardBytes = maxBatchBytes
	// pollInterval is the polling interval while waiting for a leader.
	pollInterval = 50 * time.Millisecond
	// settleTimeout is how long to wait for the log to show a proposal's outcome after the leader's
	// response has left it unknown.
	settleTimeout = 2 * time.Second
)

// Propose appends commands to the log in the given order, and returns once they are applied to this
// node's image. The result is nil, or the joined errors of metadata.Image.Apply. Any node may
// propose, since followers forward to the leader. While nobody leads, Propose waits.
//
// After *BusyError, *metadata.LevelError, *StoppedError, *NotLeaderError (this node cannot ask the
// leader) or the error of ctx, nothing was proposed. After *UnknownOutcomeError the commands may
// still be applied.
func (q *Quorum) Propose(ctx context.Context, cs ...metadata.Command) error {
	errs := q.ProposeEach(ctx, cs)
	if len(errs) == 1 {
		return errs[0]
	}
	return errors.Join(errs...)
}

// ProposeEach is Propose with one result for each command. The commands are independent: a rejected
// one does not keep the others from being applied.
func (q *Quorum) ProposeEach(ctx context.Context, cs []metadata.Command) []error {
	errs := make([]error, len(cs))
	encoded, of := make([][]byte, 0, len(cs)), make([]int, 0, len(cs))
	for i, cmd := range cs {
		if errs[i] = q.raiseLevelFor(ctx, cmd); errs[i] == nil {
			encoded, of = append(encoded, metadata.EncodeCommands([]metadata.Command{cmd})), append(of, i)
		}
	}
	for at := 0; at < len(encoded); {
		end := at + commandsThatFit(encoded[at:])
		results, err := q.propose(ctx, encoded[at:end])
		if err != nil {
			results = slices.Repeat([]error{err}, end-at)
		}
		for n, resp := range results {
			errs[of[at+n]] = resp
		}
		at = end
	}
	return errs
}

// ProposePair proposes two commands in the same entry, on the leader. The function second builds
// the second command from the image before the entry and the index that the entry is expected to
// get, or returns nil. It must not block. Neither command may need a level above metadata.MinLevel.
//
// ProposePair reports whether the second command was applied, and returns the first one's error
// like Propose. It does not wait for a leader, and returns *NotLeaderError unless this node is the
// leader.
func (q *Quorum) ProposePair(ctx context.Context, first metadata.Command,
	second func(im *metadata.Image, index uint64) metadata.Command,
) (both bool, err error) {
	commands := [][]byte{metadata.EncodeCommands([]metadata.Command{first}), metadata.EncodeCommands([]metadata.Command{metadata.SyncTxns{}})}
	var made atomic.Bool
	v := q.proposeAsLeader(ctx, q.Term(), commands, func(index uint64) {
		if c := second(q.Image(), index); c != nil {
			commands[1] = metadata.EncodeCommands([]metadata.Command{c})
			made.Store(true)
		}
	})
	switch {
	case v.retry:
		leader, _ := q.Leader()
		return false, &NotLeaderError{leader}
	case v.err != nil:
		return false, v.err
	}
	return made.Load() && v.errs[1] == nil, v.errs[0]
}

// raiseLevelFor raises the cluster level if a command needs that.
func (q *Quorum) raiseLevelFor(ctx context.Context, cmd metadata.Command) error {
	raise, err := q.Image().CheckLevel(cmd, q.memberLevels)
	if len(raise) == 0 {
		return err
	}
	return q.Propose(ctx, raise...)
}

// SetSupportedLevels sets the function that returns the cluster level which each member supports. Without
// it, this node counts as the only member.
func (q *Quorum) SetSupportedLevels(f func() metadata.SupportedLevels) { q.support.Store(&f) }

func (q *Quorum) memberLevels() metadata.SupportedLevels {
	if f := q.support.Load(); f != nil {
		return (*f)()
	}
	return nil
}

// commandsThatFit returns how many of the encoded commands fit into one Proposal.
func commandsThatFit(encoded [][]byte) int {
	bytes := 0
	for n, c := range encoded {
		if bytes += len(c); n == maxBatchCommands || n > 0 && bytes > maxForwardBytes {
			return n
		}
	}
	return len(encoded)
}

// Barrier returns when everything that was proposed before, by any node, is applied to this node's image. It is a no-op, so it
// retries after an unknown outcome. Errors as Propose; *UnknownOutcomeError only when ctx ends or the node stops.
func (q *Quorum) Barrier(ctx context.Context) error {
	for {
		_, changed := q.leadership.get()
		results, err := q.propose(ctx, nil)
		switch {
		case err == nil:
			return results[0]
		case ctx.Err() != nil, errors.As(err, new(*StoppedError)), !errors.As(err, new(*UnknownOutcomeError)):
			return err
		}
		if err := q.awaitLeaderChange(ctx, changed); err != nil {
			return err
		}
	}
}

// propose retries with the current leader until an attempt has a final result.
func (q *Quorum) propose(ctx context.Context, commands [][]byte) ([]error, error) {
	for {
		_, changed := q.leadership.get()
		leader, term, err := q.awaitLeader(ctx)
		if err != nil {
			return nil, err
		}
		var v attemptResult
		if leader == q.o.LocalID {
			v = q.proposeAsLeader(ctx, term, commands, nil)
		} else {
			v = q.forwardToLeader(ctx, leader, term, commands)
		}
		if !v.retry {
			return v.errs, v.err
		}
		if err := q.awaitLeaderChange(ctx, changed); err != nil {
			return nil, err
		}
	}
}

// proposeAsLeader makes one attempt to propose commands while this node is the leader.
func (q *Quorum) proposeAsLeader(ctx context.Context, term uint64, commands [][]byte, amend func(index uint64)) attemptResult {
	a := q.machine.attempts.begin(term, commands, nil)
	p := &proposal{header: q.headerOf(a), commands: commands, own: a, amend: amend}
	if err := q.queue.add(p); err != nil {
		q.machine.attempts.settle(a, attemptResult{err: err})
	}
	select {
	case <-a.done:
		return a.result
	case <-ctx.Done():
	}
	sent := q.queue.cancel(p)
	return q.abandonAttempt(a, ctx.Err(), sent)
}

// abandonAttempt ends an attempt with err. If the attempt has received a result in the meantime,
// that result is returned instead.
func (q *Quorum) abandonAttempt(a *proposalAttempt, err error, sent bool) attemptResult {
	if sent {
		err = &UnknownOutcomeError{err}
	}
	q.machine.attempts.settle(a, attemptResult{err: err})
	<-a.done
	return a.result
}

func (q *Quorum) headerOf(a *proposalAttempt) proposalHeader {
	return proposalHeader{proposer: q.machine.proposer, first: a.first, term: a.term, commands: len(a.commands)}
}

// awaitLeader waits until this node knows a leader, and returns the leader and the term.
func (q *Quorum) awaitLeader(ctx context.Context) (metadata.BrokerID, uint64, error) {
	for {
		if err := ctx.Err(); err != nil {
			return 0, 0, err
		}
		leading, changed := q.leadership.get()
		term := q.Term()
		leader, known := q.Leader()
		switch {
		case leading && q.IsLeader():
			return q.o.LocalID, term, nil
		case !known || leader == q.o.LocalID || q.node.Load() == nil:
		case q.o.Network == nil || q.o.Network.Forward == nil:
			return 0, 0, &NotLeaderError{leader}
		default:
			return leader, term, nil
		}
		if err := q.awaitLeaderChange(ctx, changed); err != nil {
			return 0, 0, err
		}
	}
}

// awaitLeaderChange returns when leadership may have changed.
func (q *Quorum) awaitLeaderChange(ctx context.Context, changed <-chan struct{}) error {
	t := time.NewTimer(pollInterval)
	defer t.Stop()
	select {
	case <-changed:
	case <-t.C:
	case <-ctx.Done():
		return ctx.Err()
	case <-q.queue.stop:
		return &StoppedError{}
	}
	return nil
}

// forwardToLeader makes one attempt to propose commands through another node, which is the leader.
func (q *Quorum) forwardToLeader(ctx context.Context, leader metadata.BrokerID, term uint64, commands [][]byte,
) attemptResult {
	asking, settled := context.WithCancel(ctx)
	defer settled()
	a := q.machine.attempts.begin(term, commands, settled)
	q.metrics.forwarded.Inc()
	before := q.AppliedPosition()
	resp, err := q.o.Network.Forward(asking, leader, Proposal{
		Proposer: q.machine.proposer, First: a.first, Term: term, Commands: commands,
	})
	switch {
	case errors.As(err, new(*NotSentError)):
		q.machine.attempts.settle(a, attemptResult{retry: true})
	case err != nil:
		return q.awaitAttempt(ctx, a, err)
	}
	switch resp.Outcome {
	case OutcomeApplied:
		if resp.Index <= before.Index {
			timeutil.Sleep(ctx.Done(), staleLeaderGrace) // give rollbackDetector time to notify the leader too
			q.fail(errMissingEntry(before))
			break
		}
		q.machine.attempts.recordLeaderResponse(a, resp)
		return q.awaitAttempt(ctx, a, nil)
	case OutcomeNotLeader:
		q.machine.attempts.settle(a, attemptResult{retry: true})
	case OutcomeBusy:
		q.machine.attempts.settle(a, attemptResult{err: &BusyError{maxQueuedCommands}})
	case OutcomeInvalid:
		q.machine.attempts.settle(a,
			attemptResult{err: &metadata.CorruptError{Reason: "the controller does not recognize the command"}})
	}
	return q.awaitAttempt(ctx, a, errors.New("the controller did not report whether it has applied the metadata change"))
}

// awaitAttempt waits until the applied log shows an attempt's outcome. After an error that leaves
// the outcome unknown, it waits at most settleTimeout: without a change of leader, no entry of a
// newer term will arrive to decide the outcome.
func (q *Quorum) awaitAttempt(ctx context.Context, a *proposalAttempt, err error) attemptResult {
	var late <-chan time.Time
	if err != nil {
		t := time.NewTimer(settleTimeout)
		defer t.Stop()
		late = t.C
	}
	select {
	case <-a.done:
		return a.result
	case <-ctx.Done():
		err = errors.Join(ctx.Err(), err)
	case <-late:
	}
	return q.abandonAttempt(a, err, true)
}
