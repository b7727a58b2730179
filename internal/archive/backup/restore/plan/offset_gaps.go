package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// A lost data object may contain transaction markers. A transaction without its marker would end
// together with its producer's next transaction, so an aborted transaction could be committed. Each
// transaction that is open where a gap begins therefore gets a marker in the gap, unless it is
// known to continue after the gap.
//
// The outcome is usually known: the catalog records the offset from which each data object has
// aborted transactions, and which transactions are open at the end. A transaction that is neither
// was committed. If the outcome is unknown, the transaction is aborted, and a note reports that.

// OffsetGap is a range of offsets whose data object cannot be read.
type OffsetGap struct {
	archive.OffsetRange
	AbortedFrom int64 // as in archive.DataObject; 0 if unknown
	Cause       error
}

// GapFromLostObject returns the gap that a lost data object leaves, starting at the offset from.
func GapFromLostObject(p archive.DataObject, from int64, cause error) OffsetGap {
	return OffsetGap{archive.OffsetRange{Start: max(from, p.Start), End: p.End}, p.AbortedFrom, cause}
}

// TxnStateAfterGap is what the rest of a partition reveals about the transactions that are open
// before a gap. The zero value means that nothing is known.
type TxnStateAfterGap struct {
	Aborted   []files.AbortedTxn // aborted transactions whose marker follows the gap
	Producers []producer.Info    // at the end of the catalog
	// UnknownFrom is the lowest first offset of a transaction that may be missing from Aborted.
	UnknownFrom int64
}

// GapWithTxnMarkers is a gap with the transaction markers that occupy its last offsets.
type GapWithTxnMarkers struct {
	OffsetGap
	Markers []batch.Batch
	Aborted []files.AbortedTxn // the transactions that Markers abort
	Unknown []int64            // the first offsets of the transactions whose outcome is unknown
}

// EndTxnsInGap returns the markers for the transactions in open, which are open where g begins.
func EndTxnsInGap(g OffsetGap, open []producer.Info, after TxnStateAfterGap) (GapWithTxnMarkers, error) {
	var aborts, commits []producer.Info
	c := GapWithTxnMarkers{OffsetGap: g}
	for _, p := range open {
		switch {
		case after.continues(p):
		case g.AbortedFrom == p.TxnFirst && p.TxnFirst > 0:
			aborts = append(aborts, p)
		case 0 <= g.AbortedFrom && g.AbortedFrom <= p.TxnFirst || after.UnknownFrom <= p.TxnFirst:
			aborts, c.Unknown = append(aborts, p), append(c.Unknown, p.TxnFirst)
		default:
			commits = append(commits, p)
		}
	}
	room := g.End - g.Start - int64(len(aborts))
	if room < 0 {
		return c, archive.Rejectedf("offsets %v are lost, and the range is too small to hold abort markers for the %d "+
			"transactions that may have been aborted in it: %v", g.OffsetRange, len(aborts), g.Cause)
	}
	for ; int64(len(commits)) > room; commits = commits[1:] { // most of them continue after the gap
		c.Unknown = append(c.Unknown, commits[0].TxnFirst)
	}
	for i, p := range slices.Concat(aborts, commits) {
		if i < len(aborts) {
			last := g.End - int64(len(aborts)+len(commits)-i)
			c.Aborted = append(c.Aborted, files.AbortedTxn{ProducerID: p.ID, First: p.TxnFirst, Last: last})
		}
		c.Markers = append(c.Markers, batch.EndTxnMarker(batch.TxnMarker{
			ProducerID: p.ID, ProducerEpoch: p.Epoch, Commit: i >= len(aborts),
			CoordinatorEpoch: max(p.CoordinatorEpoch, 0), Timestamp: p.LastTimestamp,
		}))
	}
	return c, nil
}

func (a TxnStateAfterGap) continues(p producer.Info) bool {
	return slices.ContainsFunc(a.Aborted, func(t files.AbortedTxn) bool {
		return t.ProducerID == p.ID && t.First <= p.TxnFirst
	}) || slices.ContainsFunc(a.Producers, func(end producer.Info) bool {
		return end.ID == p.ID && 0 <= end.TxnFirst && end.TxnFirst <= p.TxnFirst
	})
}

// EncodeMarkers gives the markers their offsets and a leader epoch, and concatenates them.
func (c GapWithTxnMarkers) EncodeMarkers(epoch metadata.LeaderEpoch) []byte {
	return AssignMarkerOffsets(c.Markers, c.End-int64(len(c.Markers)), epoch)
}

// FillerBatches returns the batches that advance a log past the gap.
func (c GapWithTxnMarkers) FillerBatches(epoch metadata.LeaderEpoch) []byte {
	if len(c.Markers) == 0 {
		return batch.NewGapFiller(c.Start, c.End, int32(epoch))
	}
	return c.EncodeMarkers(epoch)
}

// RecordLostOffsets records a gap in r, which must be a copy. It joins ranges that touch or
// overlap, so a gap may be recorded again.
func RecordLostOffsets(r *metadata.Restore, topic string, partition int32, c GapWithTxnMarkers) {
	for _, first := range c.Unknown {
		AddNote(r, topic, fmt.Sprintf("Partition %s-%d may have lost the commit or abort marker of the transaction "+
			"that begins at offset %d. Consumers with isolation.level=read_committed may not receive that "+
			"transaction's records.", topic, partition, first))
	}
	all := append(slices.Clone(r.Lost), metadata.RestoreLostRange{
		Topic: topic, Partition: partition, Start: c.Start, End: c.End, Cause: strings.ToValidUTF8(c.Cause.Error(), "?"),
	})
	slices.SortStableFunc(all, func(a, b metadata.RestoreLostRange) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Start, b.Start))
	})
	r.Lost = all[:1]
	for _, l := range all[1:] {
		if last := &r.Lost[len(r.Lost)-1]; last.Topic == l.Topic && last.Partition == l.Partition && l.Start <= last.End {
			last.End = max(last.End, l.End)
		} else {
			r.Lost = append(r.Lost, l)
		}
	}
}
