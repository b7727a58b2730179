package quorum

import (
	"cmp"
	"encoding/binary"
	"fmt"

	"github.com/hashicorp/raft"
)

// Raft assumes that every leader has every entry that any server has applied. A metadata rollback,
// in which a majority of the disks is restored from older snapshots, breaks that assumption. Raft
// would then overwrite applied entries. It could even append to them as if they were the leader's,
// because the restored voters reuse terms.
//
// So each server remembers the last entry that it has applied. It makes the leader send that entry
// before Raft receives anything later, and stops if the leader's entry differs. rollbackDetector
// implements this check.

// LogPosition identifies an entry by its place in the log and its checksum. The zero LogPosition
// identifies no entry.
type LogPosition struct {
	Generation, Index, Term uint64
	Sum                     uint32
}

func positionOf(generation uint64, l *raft.Log) LogPosition {
	return LogPosition{generation, l.Index, l.Term, binary.BigEndian.Uint32(checksum(l))}
}

// Compare orders positions from oldest to newest.
func (p LogPosition) Compare(o LogPosition) int {
	return cmp.Or(cmp.Compare(p.Generation, o.Generation), cmp.Compare(p.Index, o.Index))
}

// excludes reports whether a log with p cannot also have an entry of the given index and term.
func (p LogPosition) excludes(index, term uint64) bool {
	return index <= p.Index && term > p.Term || index >= p.Index && term < p.Term
}

// AppliedPosition returns the last proposal that this server has applied. See Options.Applied.
func (q *Quorum) AppliedPosition() LogPosition { return *q.machine.position.Load() }

// RollbackAdvice is the advice for a cluster whose metadata has been rolled back.
const RollbackAdvice = "stop all brokers, and run `kctl cluster recover --data DIRECTORY` on one of them. Choose a " +
	"broker that has served clients since the metadata reverted. If none has, choose the broker for which --dry-run " +
	"shows the highest metadata log entry number. On every other broker, move raft/ and cluster.json out of the " +
	"--data directory and keep the partition logs. Then start all brokers. See \"Restore disk snapshots\" in " +
	"docs/backup.md"

// rollbackPrefix begins the text of a RollbackError. It must not change: Raft transports only the
// text of an error, so the controller recognizes the error by this prefix.
const rollbackPrefix = "the cluster's metadata has gone back"

// RollbackError means that this broker has evidence of newer metadata than its cluster has.
type RollbackError struct{ Evidence string }

func (e *RollbackError) Error() string {
	return fmt.Sprintf("%s to an earlier state, for example because older disk snapshots were restored: %s. This "+
		"broker is stopping with its data intact, because running it could lose records. To recover, %s",
		rollbackPrefix, e.Evidence, RollbackAdvice)
}

func errMissingEntry(p LogPosition) error {
	return &RollbackError{fmt.Sprintf("this broker had applied entry %d of the metadata log, but the controller does "+
		"not have that entry",
		p.Index)}
}

// isMissing reports whether this server's log definitely does not contain the entry p, which must
// be of the log's own generation.
func (q *Quorum) isMissing(p LogPosition) bool {
	var l raft.Log
	if q.log.GetLog(p.Index, &l) == nil {
		return positionOf(p.Generation, &l) != p
	}
	last, err := q.log.LastIndex()
	return err == nil && p.Index > max(last, q.snapshotIndex())
}

func (q *Quorum) snapshotIndex() uint64 {
	if list, _ := q.snaps.List(); len(list) > 0 { // Open has reported an error
		return list[0].Index
	}
	return 0
}

// CheckForRollback returns a *RollbackError if the metadata log is missing Options.Applied and has
// not been recovered since. Call it after a Barrier. It covers the cases that rollbackDetector
// cannot: this server's own log was rolled back or lost, or this server is the leader.
func (q *Quorum) CheckForRollback() error {
	switch p := q.o.Applied; {
	case p.Generation > q.RecoveryGeneration():
		return &RollbackError{"the controller's metadata predates a cluster recovery that this broker has " +
			"already applied"}
	case p.Generation == q.RecoveryGeneration() && q.isMissing(p):
		return errMissingEntry(p)
	}
	return nil
}
