package controller

import (
	"cmp"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/incomplete"
)

// When the metadata names no replica that is sure to have all committed records, the logs decide.
// The members of such an election are the replicas that were last in the ISR or the ELR.

// AbsentReplicaWait is how long an intact replica waits for absent ones, which may have more, before it
// leads in place of members that lack records.
const AbsentReplicaWait = 15 * time.Second

// IncarnationsToRegister returns metadata.RegisterBroker.KnownIncarnations. A broker that names its registered start
// leads again wherever it was alone in the ISR. So if it lacks records that another replica may
// have, it names none, and those partitions compare their logs.
func (v View) IncarnationsToRegister(known []uuid.UUID, missingRecords bool) []uuid.UUID {
	if b, ok := v.Image.Broker(v.Self); missingRecords && ok && slices.Contains(known, b.Incarnation) {
		return nil
	}
	return known
}

// LogEnd is where a replica's log ends.
type LogEnd struct {
	Replica       metadata.Member      // the broker and incarnation that reported it
	Epoch         metadata.LeaderEpoch // the last batch's epoch; -1 for an empty log
	End           int64
	HighWatermark int64
	Causes        incomplete.Causes
	FirstHole     int64 // with incomplete.Repaired
	// Unservable means that the log is damaged or offline. The replica counts as having answered,
	// but cannot be elected. With BeforeCorruption, Epoch and End are those from before the damage.
	Unservable, BeforeCorruption bool
}

func (e LogEnd) isComplete() bool { return !e.Unservable && !e.Causes.IndicatesLoss() }

func (e LogEnd) hasHoles() bool { return e.Causes&incomplete.Repaired != 0 }

func (e LogEnd) mayHideRecords() bool { return e.Unservable && (!e.BeforeCorruption || e.End > 0) }

// outranks compares the last epochs, then the end offsets, then the marks. other may be nil.
func (e LogEnd) outranks(other *LogEnd) bool {
	return other == nil ||
		cmp.Or(cmp.Compare(e.Epoch, other.Epoch), cmp.Compare(e.End, other.End),
			cmp.Compare(other.Causes, e.Causes)) > 0
}

// covers reports whether e has all that a damaged log had.
func (e LogEnd) covers(corrupt LogEnd) bool {
	known := corrupt.BeforeCorruption || !corrupt.Unservable && corrupt.Causes.PreservesLogEnd()
	return known && e.isComplete() && e.End >= corrupt.End && (e.Epoch == corrupt.Epoch || corrupt.Epoch < 0)
}

// BestLog returns the end of the best log that is neither damaged nor offline, or nil. That is the
// longest one, unless it has holes and an intact log reaches into them.
func BestLog(ends []LogEnd) (best *LogEnd) {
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

// NeedsRecovery reports whether a partition must elect the replica with the best log, and can do so
// now. That is so if its last in-sync replica may have lost records in a restart (Unproven), and
// all brokers in LastKnown are unfenced. A topic that allows unclean elections waits for nobody.
// The caller then collects the log ends and calls Recover.
func (v View) NeedsRecovery(t *metadata.Topic, p *metadata.Partition) bool {
	if p.Leader != metadata.NoBroker {
		return false
	}
	_, clean := v.Image.Successor(p)
	return v.lastKnownUnfenced(p) || !clean && slices.ContainsFunc(p.Replicas, v.unfenced) && v.allowsUncleanElection(t.Name)
}

func (v View) lastKnownUnfenced(p *metadata.Partition) bool {
	return p.Unverified && !slices.ContainsFunc(p.LastKnown, func(id metadata.BrokerID) bool { return !v.unfenced(id) })
}

// RecoveryElection is an election by the logs.
type RecoveryElection struct {
	metadata.PartitionChange
	// Behind says that the new leader may lack committed records without knowing it. Its log must
	// get incomplete.ElectedOutOfSync before the change is proposed.
	Behind bool
}

// Recover elects the best log of a partition that has been waiting for the given time. It returns
// false if the partition must wait for an answer, a broker or a person.
func (v View) Recover(t *metadata.Topic, partition int32, ends []LogEnd, waited time.Duration) (RecoveryElection, bool) {
	p := &t.Partitions[partition]
	if !v.NeedsRecovery(t, p) {
		return RecoveryElection{}, false
	}
	b := v.newCandidateLogs(p, ends)
	var best *LogEnd
	var complete bool
	if v.lastKnownUnfenced(p) && len(b.members) == len(p.LastKnown) {
		best, complete = b.decide(waited)
		// LastKnown stays while a leader is alone, and it may then have committed more. The
		// current minimum ISR does not rule that out, because the leader may have had a lower one.
		if last := v.reportedLogEnd(p.ISR[0], ends); complete && last != nil && !last.isComplete() {
			complete = best.covers(*last)
		}
	}
	if best == nil && v.allowsUncleanElection(t.Name) && (!b.awaitingResponse || waited >= AbsentReplicaWait) {
		best, complete = BestLog(b.all()), false
	}
	if best == nil {
		return RecoveryElection{}, false
	}
	r := RecoveryElection{v.electAsSoleISR(t, partition, best.Replica), !complete && best.isComplete()}
	if v.lastKnownUnfenced(p) && slices.Contains(p.LastKnown, r.Leader) {
		r.Kind = metadata.ChangeRecovered
	}
	return r, true
}

func (v View) electAsSoleISR(t *metadata.Topic, partition int32, leader metadata.Member) metadata.PartitionChange {
	c := v.stateAsChange(t, partition)
	c.Kind, c.Leader, c.ISR, c.ELR = metadata.ChangeUnclean, leader.Broker, []metadata.Member{leader}, nil
	return c
}

// candidateLogs holds the answers of the replicas that may be elected.
type candidateLogs struct {
	members, others  []LogEnd
	awaitingResponse bool // a live replica has not answered
	unknownLog       bool // some other replica than a member has a log that cannot be compared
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

// decide returns the log that may lead without a person's word, or nil. complete says that it has
// all that the members can be asked to have, which after a power cut is what they had synced.
func (b candidateLogs) decide(waited time.Duration) (best *LogEnd, complete bool) {
	best, member := BestLog(b.all()), BestLog(b.members)
	trusted := slices.ContainsFunc(b.members, LogEnd.isComplete)
	hasRecords := func(e LogEnd) bool { return e.End > 0 }
	switch {
	case best != nil && !trusted && slices.ContainsFunc(b.members, best.covers):
		return best, true
	case member == nil, !trusted && best.End == 0 && slices.ContainsFunc(b.members, LogEnd.mayHideRecords):
		return nil, false // a mount or a repair may bring their records back
	case member.End == 0 && member.Causes&incomplete.NewDisk != 0 &&
		(b.unknownLog || slices.ContainsFunc(b.others, hasRecords)): // the real disk may return
		return nil, false
	case trusted && (best.HighWatermark <= member.End || best.Replica == member.Replica):
		// A later epoch on another replica proves nothing: its records may never have been
		// committed.
		return member, true
	case !trusted && b.unknownLog && (waited < AbsentReplicaWait || !slices.ContainsFunc(b.others, LogEnd.isIntact)):
		return nil, false
	}
	return best, false
}

// isIntact is whole, but for the mark of an election that was not completed.
func (e LogEnd) isIntact() bool {
	return !e.Unservable && !(e.Causes &^ incomplete.ElectedOutOfSync).IndicatesLoss()
}

// reportedLogEnd returns the log end that a broker's current incarnation has reported, or nil.
func (v View) reportedLogEnd(id metadata.BrokerID, ends []LogEnd) *LogEnd {
	if i := slices.IndexFunc(ends, func(e LogEnd) bool { return e.Replica == v.member(id) }); i >= 0 {
		return &ends[i]
	}
	return nil
}
