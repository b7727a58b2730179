package archive

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// An earlier data object has a transaction's record, which compaction has since removed from the
// log. The data object with the marker lists the transaction as aborted, regardless of the log's
// index, and no merge drops that entry.
func TestDataObjectIndexListsAbortOfCompactedTransaction(t *testing.T) {
	o := batch.BuilderOptions{HasProducer: true, ProducerID: 5, Transactional: true, BaseOffset: 15}
	records := batch.NewBuilder(o)
	if err := records.Append(batch.Record{Value: []byte("v")}); err != nil {
		t.Fatal(err)
	}
	archived, err := records.Build()
	if err != nil {
		t.Fatal(err)
	}
	marker := batch.EndTxnMarker(batch.TxnMarker{ProducerID: 5})
	marker.SetBaseOffset(37)
	want := []files.AbortedTxn{{ProducerID: 5, First: 15, Last: 37}}
	for _, ofLog := range [][]files.AbortedTxn{nil, want, {{ProducerID: 5, First: 20, Last: 37}}} {
		var w DataObjectBuilder
		ps := producer.NewState(10)
		ps.Replay(archived, 0)
		w.ApplyToProducerState(ps, marker, 0)
		if err := w.Add(marker); err != nil {
			t.Fatal(err)
		}
		obj, encoded := w.Finish(metadata.PartitionID{}, metadata.ObjectName{}, ofLog)
		index, err := DecodeIndex(metadata.PartitionID{}, obj, encoded)
		if err != nil || !slices.Equal(index.Aborted, want) {
			t.Fatalf("with %v in the log, the piece has %+v: %v", ofLog, index, err)
		}
	}
	for abortedFrom, merges := range map[int64]bool{-1: false, 20: false, 15: true} {
		c := Catalog{DataObjects: slices.Repeat([]DataObject{{AbortedFrom: 15}}, DataObjectsPerMerge)}
		if c.ReplaceWithMerged(0, DataObject{AbortedFrom: abortedFrom}) != merges {
			t.Errorf("a piece that aborts from %d on is merged: %v", abortedFrom, !merges)
		}
	}
}
