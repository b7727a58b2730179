package controller

import (
	"cmp"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/incomplete"
)

// When the metadata names no replica that is certain to have all committed records, the controller
// holds a recovery election: it collects the replicas' log ends and compares them. The "members" of
// such an election are the replicas that were last in the ISR or the ELR
// (metadata.Partition.LastKnown).

// AbsentReplicaWait is how long a recovery election waits for absent replicas, which may have more
// records, before it elects an intact replica in place of members that are missing records.
const AbsentReplicaWait = 15 * time.Second

// IncarnationsToRegister returns the value for metadata.RegisterBroker.KnownIncarnations. A broker
// that lists its registered incarnation becomes the leader again wherever it was the only ISR
// member. So if it is missing records that another replica may have, it lists none, and those
// partitions hold a recovery election.
func (v View) IncarnationsToRegister(known []uuid.UUID, missingRecords bool) []uuid.UUID {
	if b, ok := v.Image.Broker(v.Self); missingRecords && ok && slices.Contains(known, b.Incarnation) {
		return nil
	}
	return known
}

// LogEnd is a replica's report of where its log ends, for a recovery election.
type LogEnd struct {
	Replica       metadata.Member      // the broker and incarnation that reported this log end
	Epoch         metadata.LeaderEpoch // the last batch's epoch; -1 for an empty log
	End           int64
	HighWatermark int64
	Causes        incomplete.Causes
	FirstHole     int64 // valid if Causes includes incomplete.CauseRepaired
	// Unservable means that the log is corrupt or offline. The replica counts as having responded,
	// but cannot be elected. If BeforeCorruption is set, Epoch and End are the values from before
	// the corruption.
	Unservable, BeforeCorruption bool
}

func (e LogEnd) isComplete() bool { return !e.Unservable && !e.Causes.IndicatesLoss() }

func (e LogEnd) hasHoles() bool { return e.Causes&incomplete.CauseRepaired != 0 }

func (e LogEnd) mayHideRecords() bool { return e.Unservable && (!e.BeforeCorruption || e.End > 0) }

// outranks reports whether e is a better log than other, which may be nil. It compares the last
// epochs, then the end offsets, then the marks.
func (e LogEnd) outranks(other *LogEnd) bool {
	return other == nil ||
		cmp.Or(cmp.Compare(e.Epoch, other.Epoch), cmp.Compare(e.End, other.End),
			cmp.Compare(other.Causes, e.Causes)) > 0
}

// covers reports whether e is known to have every record that a corrupt log had.
func (e LogEnd) covers(corrupt LogEnd) bool {
	known := corrupt.BeforeCorruption || !corrupt.Unservable && corrupt.Causes.PreservesLogEnd()
	return known && e.isComplete() && e.End >= corrupt.End && (e.Epoch == corrupt.Epoch || corrupt.Epoch < 0)
}

// BestElectionCandidate returns the end of the best log that is neither corrupt nor offline, or
// nil. That is the longest log, unless it has holes and a log without holes extends past the start
// of the first hole.
func BestElectionCandidate(ends []LogEnd) (best *LogEnd) {
	var intact *LogEnd
	for i, e := range ends {
		if !e.Unservable && e.outranks(best) {
			best = &ends[i]
		}
		if !e.Unservable && !e.hasHoles() && e.outranks(intact) {
			intact = &ends[i]
		}
	}
	if intact != nil && intact.End > best.FirstHole {
		return intact
	}
	return best
}

// NeedsRecoveryElection reports whether a partition needs a recovery election, and can hold it now.
// That is the case if its last in-sync replica may have lost records in a restart
// (metadata.Partition.Unverified), and all brokers in LastKnown are unfenced. A topic that allows
// unclean elections does not wait for any broker. The caller then collects the log ends and calls
// HoldRecoveryElection.
func (v View) NeedsRecoveryElection(t *metadata.Topic, p *metadata.Partition) bool {
	if p.Leader != metadata.NoBroker {
		return false
	}
	_, clean := v.Image.NextLeader(p)
	return v.lastKnownUnfenced(p) || !clean && slices.ContainsFunc(p.Replicas, v.unfenced) && v.allowsUncleanElection(t.Name)
}

func (v View) lastKnownUnfenced(p *metadata.Partition) bool {
	return p.Unverified && !slices.ContainsFunc(p.LastKnown, func(id metadata.BrokerID) bool { return !v.unfenced(id) })
}

// RecoveryElection is the result of an election that compares the replicas' logs.
type RecoveryElection struct {
	metadata.PartitionChange
	// Behind indicates that the new leader may be missing committed records without knowing it. Its
	// log must get incomplete.CauseElectedOutOfSync before the change is proposed.
	Behind bool
}

// HoldRecoveryElection elects the best log of a partition that has been waiting for the given time.
// It returns false if the partition must keep waiting for a response, a broker or an operator.
func (v View) HoldRecoveryElection(t *metadata.Topic, partition int32, ends []LogEnd, waited time.Duration) (RecoveryElection, bool) {
	p := &t.Partitions[partition]
	if !v.NeedsRecoveryElection(t, p) {
		return RecoveryElection{}, false
	}
	b := v.newCandidateLogs(p, ends)
	var best *LogEnd
	var complete bool
	if v.lastKnownUnfenced(p) && len(b.members) == len(p.LastKnown) {
		best, complete = b.decide(waited)
		// LastKnown is not cleared while a leader is the only ISR member, and that leader may have
		// committed more records. The current minimum ISR does not rule that out, because the
		// minimum may have been lower at the time.
		if last := v.reportedLogEnd(p.ISR[0], ends); complete && last != nil && !last.isComplete() {
			complete = best.covers(*last)
		}
	}
	if best == nil && v.allowsUncleanElection(t.Name) && (!b.awaitingResponse || waited >= AbsentReplicaWait) {
		best, complete = BestElectionCandidate(b.all()), false
	}
	if best == nil {
		return RecoveryElection{}, false
	}
	r := RecoveryElection{v.electAsSoleISR(t, partition, best.Replica), !complete && best.isComplete()}
	if v.lastKnownUnfenced(p) && slices.Contains(p.LastKnown, r.Leader) {
		r.Kind = metadata.ElectionRecovery
	}
	return r, true
}

func (v View) electAsSoleISR(t *metadata.Topic, partition int32, leader metadata.Member) metadata.PartitionChange {
	c := v.stateAsChange(t, partition)
	c.Kind, c.Leader, c.ISR, c.ELR = metadata.ElectionUnclean, leader.Broker, []metadata.Member{leader}, nil
	return c
}

// candidateLogs holds the log ends that the replicas have reported for a recovery election.
type candidateLogs struct {
	members, others  []LogEnd
	awaitingResponse bool // a live replica has not responded
	unknownLog       bool // a replica that is not a member has a log that cannot be compared
}

func (v View) newCandidateLogs(p *metadata.Partition, ends []LogEnd) (b candidateLogs) {
	for _, id := range p.Replicas {
		switch e := v.reportedLogEnd(id, ends); {
		case e == nil || !v.unfenced(id):
			b.awaitingResponse, b.unknownLog = b.awaitingResponse || v.unfenced(id), true
		case slices.Contains(p.LastKnown, id):
			b.members = append(b.members, *e)
		default:
			b.others, b.unknownLog = append(b.others, *e), b.unknownLog || e.Unservable
		}
	}
	return b
}

func (b candidateLogs) all() []LogEnd { return slices.Concat(b.members, b.others) }

// decide returns the log that may be elected without an operator's confirmation, or nil. complete
// indicates that the log has everything that the members can be expected to have, which after a
// power loss is what they had synced.
func (b candidateLogs) decide(waited time.Duration) (best *LogEnd, complete bool) {
	best, member := BestElectionCandidate(b.all()), BestElectionCandidate(b.members)
	trusted := slices.ContainsFunc(b.members, LogEnd.isComplete)
	hasRecords := func(e LogEnd) bool { return e.End > 0 }
	switch {
	case best != nil && !trusted && slices.ContainsFunc(b.members, best.covers):
		return best, true
	case member == nil, !trusted && best.End == 0 && slices.ContainsFunc(b.members, LogEnd.mayHideRecords):
		return nil, false // mounting a disk or repairing a log may restore the missing records
	case member.End == 0 && member.Causes&incomplete.CauseNewDisk != 0 &&
		(b.unknownLog || slices.ContainsFunc(b.others, hasRecords)): // the real disk may return
		return nil, false
	case trusted && (best.HighWatermark <= member.End || best.Replica == member.Replica):
		// A later epoch on another replica is no evidence of a loss: its records may never have
		// been committed.
		return member, true
	case !trusted && b.unknownLog && (waited < AbsentReplicaWait || !slices.ContainsFunc(b.others, LogEnd.isIntact)):
		return nil, false
	}
	return best, false
}

// isIntact is like isComplete, but ignores the mark left by an election that was not completed.
func (e LogEnd) isIntact() bool {
	return !e.Unservable && !(e.Causes &^ incomplete.CauseElectedOutOfSync).IndicatesLoss()
}

// reportedLogEnd returns the log end that a broker's current incarnation has reported, or nil.
func (v View) reportedLogEnd(id metadata.BrokerID, ends []LogEnd) *LogEnd {
	if i := slices.IndexFunc(ends, func(e LogEnd) bool { return e.Replica == v.member(id) }); i >= 0 {
		return &ends[i]
	}
	return nil
}
