// Package incomplete holds the one fact that says whether a replica's log is whole. It is pure; package
// commitlog stores a Mark as the name of an empty file in the partition's directory.
//
// Whatever may have taken records from a log adds a cause to its mark. A marked log is no proof of
// anything, so its broker leaves the ISR, and an election compares it with all other replicas. The
// causes end in one of two ways:
//
//   - The log catches up with a leader (AfterCatchUp). Nothing was lost.
//   - The log leads, because no better one is left (Lead). The loss is then told to a person, and
//     becomes a LossPoint in the partition's history.
//
// Followers take the LossPoint from their leader. So a replica that returns much later, and to another
// leader, still learns that what it is told to drop may be the last copy.
package incomplete

import (
	"fmt"
	"slices"
	"strings"
)

// Causes is a set of reasons why a log may lack records. Brokers send the bits to each other.
type Causes uint32

// The causes. Each has a row in causes.
const (
	// Suspect is a sign that a kill or a power cut can also leave. It alone is no reason to tell of
	// a loss, and the rules for power cuts apply.
	Suspect Causes = 1 << iota
	NewDisk
	OlderDisk
	JournalSalvaged
	Repaired   // the log has holes, which fetching does not fill
	EndUnknown // with Repaired: nothing says where the log had ended
	Rebuilding
	ElectedOutOfSync // the controller is about to elect the log, although it was not in sync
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

// IndicatesLoss reports whether the causes are more than a suspicion.
func (c Causes) IndicatesLoss() bool { return c&^Suspect != 0 }

// PreservesLogEnd reports whether the log still ends where it did, whatever is missing inside it.
func (c Causes) PreservesLogEnd() bool { return c&^(Suspect|Repaired) == 0 }

// String gives the causes as clauses.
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

// Range is the offsets from From up to To, without To.
type Range struct{ From, To int64 }

// Empty reports whether the range has no offset.
func (r Range) Empty() bool { return r.To <= r.From }

// Span returns the smallest range that has the offsets of both.
func (r Range) Span(o Range) Range {
	switch {
	case o.Empty():
		return r
	case r.Empty():
		return o
	}
	return Range{min(r.From, o.From), max(r.To, o.To)}
}

// LossPoint says that a partition has gone on although it may have lacked committed records. The zero
// LossPoint means that it never has.
type LossPoint struct {
	Epoch  int32 // the last leader epoch that began so
	Offset int64 // the lowest offset at which the log of such a leader ended
	Holes  Range // spans what was missing inside such a log
}

// Merge returns a LossPoint that covers both.
func (b LossPoint) Merge(o LossPoint) LossPoint {
	switch {
	case o.Epoch == 0:
		return b
	case b.Epoch == 0:
		return o
	}
	return LossPoint{max(b.Epoch, o.Epoch), min(b.Offset, o.Offset), b.Holes.Span(o.Holes)}
}

// Mark is what is known about records that a log lacks. The zero Mark is that of a whole log.
type Mark struct {
	Causes    Causes
	Holes     Range // spans what repairs have given up; empty if that is unknown
	LossPoint LossPoint
}

// Merge returns a Mark that says all that both say.
func (m Mark) Merge(o Mark) Mark {
	return Mark{m.Causes | o.Causes, m.Holes.Span(o.Holes), m.LossPoint.Merge(o.LossPoint)}
}

// HasHoles reports whether the log must be copied again before it can follow a leader.
func (m Mark) HasHoles() bool { return m.Causes&Repaired != 0 }

// AllHoles spans what repairs have given up, in this log or in that of a leader.
func (m Mark) AllHoles() Range { return m.Holes.Span(m.LossPoint.Holes) }

// AfterRefill returns the mark of a log that has got the records of r back.
func (m Mark) AfterRefill(r Range) Mark {
	if m.Holes.Empty() || r.From > m.Holes.From {
		return m
	}
	m.Holes.From = max(m.Holes.From, r.To)
	if m.Holes.Empty() {
		m.Causes, m.Holes = m.Causes&^Repaired, Range{}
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

// UnknownOffset stands for an offset of a Loss that nobody knows.
const UnknownOffset = -1

// Loss describes committed records that a partition does not serve any more, or may not.
type Loss struct {
	Range
	Certain bool
	Reason  string // a clause
}

// AfterElection returns the mark of a log that begins to lead with the given end, and the losses that must
// be stored before that mark is. alone says that no other replica is in the ISR or the ELR;
// otherwise a leader has seen this log catch up.
func (m Mark) AfterElection(epoch int32, end int64, alone bool) (Mark, []Loss) {
	if !m.Causes.IndicatesLoss() || !alone && !m.HasHoles() {
		return m.AfterCatchUp(), nil
	}
	var losses []Loss
	if !m.Holes.Empty() {
		losses = append(losses, Loss{m.Holes, true, Repaired.String()})
	} else if m.HasHoles() {
		m.Holes = Range{0, end}
		losses = append(losses, Loss{Range{UnknownOffset, UnknownOffset}, false, Repaired.String()})
	}
	if !m.Causes.PreservesLogEnd() {
		losses = append(losses, Loss{Range{end, UnknownOffset}, false, (m.Causes &^ (Suspect | Repaired)).String()})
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
