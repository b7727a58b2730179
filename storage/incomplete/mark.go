// Package incomplete defines the Mark, which records that a replica's log may be missing records.
// The package performs no I/O.
//
// This comment is also the overview of data loss detection, which spans several packages.
// Replication assumes that a log keeps the records that it has acknowledged. A power loss, a
// corrupt file, or a replaced or restored disk can violate that assumption. If such a replica
// became the leader unnoticed, its followers would truncate the last copies of the missing records.
// Five steps prevent that: evidence, mark, election, report and stray log. Each step makes its
// result durable before the evidence for it is removed, so a crash can repeat a step but cannot
// hide a loss.
//
// # Evidence
//
// A broker looks for evidence at startup, before it registers with the controller.
//
//   - storage/dirstate reads what each log directory has recorded: the ids of the broker's earlier
//     runs, the clean shutdown marker, the checkpoints, the manifest of partitions, and I/O errors.
//     It stores evidence that affects a whole directory as dirstate.SuspectedLosses.
//   - storage/journal adds a suspected loss if corruption of the journal may have destroyed
//     records.
//   - storage compares the recorded runs with the run that the cluster last registered, which
//     reveals a new disk or a restored snapshot. storage.BrokerRunHistory summarizes the result for
//     all directories.
//   - storage/commitlog compares each log with its checkpoints during recovery. A log that is
//     certain to have lost synced records is corrupt, and does not open until it is repaired or
//     rebuilt. Weaker evidence only marks the log.
//
// # Mark
//
// Each event that may have removed records from a log adds one of the Causes to the log's Mark.
// storage/commitlog stores the Mark as the name of an empty file in the partition's directory, so
// it survives restarts and moves between log directories. The causes come from these packages:
//
//   - storage converts the evidence about a directory into a mark on each of its logs:
//     CauseSuspectedLoss, CauseOlderDisk or CauseJournalSalvaged.
//   - storage/commitlog adds CauseSuspectedLoss during recovery.
//   - storage/inspect adds CauseRepaired, and possibly CauseEndUnknown, when a repair discards
//     corrupt records.
//   - cluster/replica requests CauseNewDisk for a log that it has to recreate on a new disk, and
//     CauseRebuilding for one that it replicates again from scratch.
//
// The causes are cleared in one of two ways. Usually the log catches up with a leader, and nothing
// is lost (Mark.AfterCatchUp). Fetching cannot fill the holes that a repair has left, so a follower
// rebuilds such a log first. Otherwise the log becomes the leader because no better one is left
// (Mark.AfterElection), and the loss is reported. replication.PartitionView.ResolveIncompleteMark
// chooses between the two, and cluster/replica stores the result.
//
// # Election
//
// When a broker registers, it states how far its logs can be trusted (metadata.LogCompleteness, which the
// node derives from storage.BrokerRunHistory). If any log is marked or any loss is suspected, none
// of the broker's logs is trusted. cluster/metadata then removes the broker from the ISR and the
// ELR of its partitions, and it rejoins each ISR after catching up. If the broker is the last
// member of a partition's ISR and ELR, the partition is left without a leader
// (metadata.Partition.Unverified), unless there is no other replica to wait for.
//
// The controller (package cluster) then collects the log end and the causes of each replica, and
// controller.View.HoldRecoveryElection elects the best log. It waits instead if an unavailable
// replica or disk might have more records. If the winner looks intact but may be missing committed
// records, its log gets the cause CauseElectedOutOfSync before the election is proposed.
//
// # Report
//
// If a log becomes the leader before it has caught up, and has any cause other than
// CauseSuspectedLoss, Mark.AfterElection returns a Loss for the affected offsets. It also replaces
// the causes with a LossPoint, which records the leader epoch and the offset at which the partition
// continued. cluster/replica stores the Loss as a storage.LossReport before it changes the mark.
// internal/ops/health shows the reports as the finding records-lost.
//
// A report remains until an operator dismisses it, or until it turns out that nothing was lost.
// That is the case if a former ISR member returns and has no additional records (cluster/replica),
// or if a missing disk returns before its partitions have received new writes (storage).
//
// # Stray log
//
// Followers copy the LossPoint from their leader's fetch responses into their own marks. A replica
// that returns much later, even to a different leader, therefore still learns that the records it
// has to truncate may be the last copy. cluster/replication decides which records to save. Before the
// follower truncates them, cluster/replica copies them into a stray log
// (storage.Dirs.QuarantineTail), and reports a loss if they may have been committed. A follower
// that rebuilds its log quarantines the whole old log (storage.Dirs.QuarantineForRebuild).
//
// A stray log is never served. replication.DecideStrayRetention decides how long it is kept, and storage deletes
// it. Once a partition has lost committed records, its stray logs are kept until an operator
// deletes them, unless the topic allows unclean elections.
package incomplete

import (
	"fmt"
	"slices"
	"strings"
)

// Causes is a set of reasons why a log may be missing records. Brokers send these bits to each
// other, so their values must not change.
type Causes uint32

// The causes. The variable causes has a description of each.
const (
	// CauseSuspectedLoss is evidence that a kill or a power loss can also leave. On its own it does
	// not lead to a data loss report, and the log is treated as it would be after a power loss.
	CauseSuspectedLoss Causes = 1 << iota
	CauseNewDisk
	CauseOlderDisk
	CauseJournalSalvaged
	CauseRepaired   // the log has holes, which fetching does not fill
	CauseEndUnknown // with CauseRepaired: the log's original end offset is unknown
	CauseRebuilding
	CauseElectedOutOfSync // the controller is about to elect the log, although it was not in sync
)

type cause struct{ token, description string }

// newDiskDescription must not change: it is compared with the reasons of stored data loss reports.
const newDiskDescription = "the broker came back without the log"

var causes = []cause{
	{"suspect", "log recovery at startup found signs of missing records"},
	{"new", newDiskDescription},
	{"older", "the broker restarted with an outdated disk, such as a restored snapshot or a disk that it used earlier"},
	{"salvaged", "Karst's journal of recent writes was corrupt"},
	{"repaired", "corrupt records were discarded when the log was repaired"},
	{"shortened", "the end of the log was corrupt"},
	{"recopied", "the replica was being rebuilt from the leader and had not caught up yet"},
	{"behind", "a replica that may have been out of sync was elected leader"},
}

// IndicatesLoss reports whether the set contains any cause other than CauseSuspectedLoss.
func (c Causes) IndicatesLoss() bool { return c&^CauseSuspectedLoss != 0 }

// PreservesLogEnd reports whether the log still has its original end offset, even if records are
// missing inside it.
func (c Causes) PreservesLogEnd() bool { return c&^(CauseSuspectedLoss|CauseRepaired) == 0 }

// String describes the causes in words, for use in a sentence.
func (c Causes) String() string {
	return c.join(", and ", func(x cause) string { return x.description })
}

func (c Causes) join(separator string, text func(cause) string) string {
	var all []string
	for i, x := range causes {
		if c&(1<<i) != 0 {
			all = append(all, text(x))
		}
	}
	return strings.Join(all, separator)
}

// Range is the half-open offset range [From, To).
type Range struct{ From, To int64 }

// Empty reports whether the range has no offset.
func (r Range) Empty() bool { return r.To <= r.From }

// Union returns the smallest range that contains both r and o.
func (r Range) Union(o Range) Range {
	switch {
	case o.Empty():
		return r
	case r.Empty():
		return o
	}
	return Range{min(r.From, o.From), max(r.To, o.To)}
}

// LossPoint records that a partition has continued with a leader that may have been missing
// committed records. The zero value means that this has never happened.
type LossPoint struct {
	Epoch  int32 // the latest leader epoch that began with such a leader
	Offset int64 // the lowest offset at which the log of such a leader ended
	Holes  Range // spans the records that were missing inside such a log
}

// Merge returns a LossPoint that covers both.
func (b LossPoint) Merge(o LossPoint) LossPoint {
	switch {
	case o.Epoch == 0:
		return b
	case b.Epoch == 0:
		return o
	}
	return LossPoint{max(b.Epoch, o.Epoch), min(b.Offset, o.Offset), b.Holes.Union(o.Holes)}
}

// Mark describes the records that a log may be missing. The zero Mark is that of a complete log.
type Mark struct {
	Causes    Causes
	Holes     Range // spans the records that repairs have discarded; empty if unknown
	LossPoint LossPoint
}

// Merge returns a Mark that combines the information of m and o.
func (m Mark) Merge(o Mark) Mark {
	return Mark{m.Causes | o.Causes, m.Holes.Union(o.Holes), m.LossPoint.Merge(o.LossPoint)}
}

// HasHoles reports whether a repair has left holes in the log, so that it must be rebuilt before it
// can follow a leader.
func (m Mark) HasHoles() bool { return m.Causes&CauseRepaired != 0 }

// HoleRange returns a range that spans the records that repairs have discarded, in this log or in
// that of a leader.
func (m Mark) HoleRange() Range { return m.Holes.Union(m.LossPoint.Holes) }

// AfterRangeRestored returns the mark of a log in which the records of r have been restored.
func (m Mark) AfterRangeRestored(r Range) Mark {
	if m.Holes.Empty() || r.From > m.Holes.From {
		return m
	}
	m.Holes.From = max(m.Holes.From, r.To)
	if m.Holes.Empty() {
		m.Causes, m.Holes = m.Causes&^CauseRepaired, Range{}
	}
	return m
}

// AfterCatchUp returns the mark of a log that has reached its leader's end.
func (m Mark) AfterCatchUp() Mark {
	if m.HasHoles() {
		return m
	}
	return Mark{LossPoint: m.LossPoint}
}

// UnknownOffset is the value of an offset in a Loss that is not known.
const UnknownOffset = -1

// Loss describes committed records that a partition has lost, or may have lost.
type Loss struct {
	Range
	Certain bool
	Reason  string // the cause in words, for use in a sentence
}

// AfterElection returns the mark of a log that becomes the leader with the given end offset, and
// the losses that the caller must store before it stores that mark. alone indicates that no other
// replica is in the ISR or the ELR. Otherwise an earlier leader has seen this log catch up.
func (m Mark) AfterElection(epoch int32, end int64, alone bool) (Mark, []Loss) {
	if !m.Causes.IndicatesLoss() || !alone && !m.HasHoles() {
		return m.AfterCatchUp(), nil
	}
	var losses []Loss
	if !m.Holes.Empty() {
		losses = append(losses, Loss{m.Holes, true, CauseRepaired.String()})
	} else if m.HasHoles() {
		m.Holes = Range{0, end}
		losses = append(losses, Loss{Range{UnknownOffset, UnknownOffset}, false, CauseRepaired.String()})
	}
	if !m.Causes.PreservesLogEnd() {
		losses = append(losses, Loss{Range{end, UnknownOffset}, false, (m.Causes &^ (CauseSuspectedLoss | CauseRepaired)).String()})
	}
	return Mark{LossPoint: m.LossPoint.Merge(LossPoint{max(1, epoch), end, m.Holes})}, losses
}

const (
	filePrefix  = "karst.incomplete-"
	fileNumbers = "%d-%d-%d-%d-%d-%d"
)

// FileName returns the name of the file that stores m, or "" for the zero Mark.
func (m Mark) FileName() string {
	if m == (Mark{}) {
		return ""
	}
	b := m.LossPoint
	return filePrefix + m.Causes.join("+", func(x cause) string { return x.token }) +
		fmt.Sprintf("-"+fileNumbers, m.Holes.From, m.Holes.To, b.Epoch, b.Offset, b.Holes.From, b.Holes.To)
}

// ParseFileName is the reverse of FileName. It returns false for any other name.
func ParseFileName(name string) (Mark, bool) {
	rest, ok := strings.CutPrefix(name, filePrefix)
	if !ok {
		return Mark{}, false
	}
	var m Mark
	words, numbers, _ := strings.Cut(rest, "-")
	for i, x := range causes {
		if slices.Contains(strings.Split(words, "+"), x.token) {
			m.Causes |= 1 << i
		}
	}
	b := &m.LossPoint
	_, err := fmt.Sscanf(numbers, fileNumbers,
		&m.Holes.From, &m.Holes.To, &b.Epoch, &b.Offset, &b.Holes.From, &b.Holes.To)
	return m, err == nil && m.FileName() == name
}
