package replica

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// scriptedRemote returns the results that the test has configured.
type scriptedRemote struct {
	RemoteStorage
	read   func(RemoteReadRequest) (RemoteReadResult, error)
	search func(RemoteRange) (commitlog.TimestampOffset, bool, error)
}

func (r *scriptedRemote) Read(_ RemoteLog, q RemoteReadRequest) (RemoteReadResult, error) {
	return r.read(q)
}

func (r *scriptedRemote) OffsetForTime(_ context.Context, q RemoteRange, _ int64) (commitlog.TimestampOffset, bool, error) {
	return r.search(q)
}

// tieredPartition has the offsets 0 to 2 only in its archive. Producer 7 began a transaction at 0, and
// has aborted it at 3, in the log.
type tieredPartition struct {
	*testPartition
	t      *testing.T
	remote *scriptedRemote
	first  batch.Batch
}

func newTieredPartition(t *testing.T) *tieredPartition {
	b := &tieredPartition{testPartition: newTestPartition(t, false), t: t, remote: &scriptedRemote{}, first: keyed(t, 0, "k", "v", 7)}
	b.env.remote = b.remote
	open := producer.NewState(10)
	open.ApplyBatch(b.first, 0)
	b.archiveBelow(3, open)
	abort := batch.EndTxnMarker(batch.TxnMarker{ProducerID: 7, Timestamp: testTime.UnixMilli()})
	if _, err := b.AppendTxnMarker(abort, TxnMarkerOptions{Epoch: -1, Now: testTime}); err != nil {
		t.Fatal(err)
	}
	return b
}

// archiveBelow simulates local retention.
func (b *tieredPartition) archiveBelow(end int64, producers *producer.State) {
	err := b.log.RestartAfterArchive(5, commitlog.ArchivedState{
		End: end, Epochs: []files.EpochStart{{Epoch: 5}}, Producers: producer.EncodeSnapshot(producers),
	})
	if err != nil {
		b.t.Fatal(err)
	}
}

// loaded returns the archive's result with the first batch.
func (b *tieredPartition) loaded(through int64, aborted ...files.AbortedTxn) (RemoteReadResult, error) {
	slice := commitlog.MemorySlice(new([]byte(b.first)), 0, len(b.first))
	return RemoteReadResult{Slice: slice, End: 1, AbortedBelow: through, Aborted: aborted}, nil
}

func (b *tieredPartition) readCommitted(from int64) (ReadResult, error) {
	return b.Read(ReadRequest{From: from, MaxBytes: 1000, ReadCommitted: true, CurrentEpoch: -1, FetchedEpoch: -1})
}

func TestArchivedTransactionIsListedAsAbortedWhereverItsMarkerIs(t *testing.T) {
	txn := files.AbortedTxn{ProducerID: 7, First: 0, Last: 3}
	for name, read := range map[string]func(*tieredPartition, RemoteReadRequest) (RemoteReadResult, error){
		"in the log": func(b *tieredPartition, _ RemoteReadRequest) (RemoteReadResult, error) { return b.loaded(3) },
		"in both":    func(b *tieredPartition, _ RemoteReadRequest) (RemoteReadResult, error) { return b.loaded(4, txn) },
		"leaving the log": func(b *tieredPartition, q RemoteReadRequest) (RemoteReadResult, error) {
			if q.LocalStart == 4 {
				return b.loaded(math.MaxInt64, txn)
			}
			b.archiveBelow(4, producer.NewState(10))
			return b.loaded(3)
		},
	} {
		b := newTieredPartition(t)
		b.remote.read = func(q RemoteReadRequest) (RemoteReadResult, error) { return read(b, q) }
		if res, err := b.readCommitted(0); err != nil || len(res.Aborted) != 1 || res.Aborted[0] != txn {
			t.Errorf("%s: aborted %v: %v", name, res.Aborted, err)
		}
	}
}

func TestScanWaitsForArchiveAndSkipsTrailingGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newTieredPartition(t)
		loading, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		b.remote.read = func(q RemoteReadRequest) (RemoteReadResult, error) {
			switch {
			case loading.Err() == nil:
				return RemoteReadResult{Pending: loading}, nil
			case q.From == 0:
				return b.loaded(3)
			}
			return RemoteReadResult{End: 3}, nil
		}
		var got []int64
		err := b.ScanCommitted(t.Context(), -1, 0, 4, 1000, func(b batch.Batch) error {
			got = append(got, b.BaseOffset())
			return nil
		})
		if err != nil || fmt.Sprint(got) != "[0 3]" {
			t.Errorf("batches at %v: %v", got, err)
		}
	})
}

func TestUnreadableArchiveIsNeitherOutOfRangeNorCorruption(t *testing.T) {
	b := newTieredPartition(t)
	b.remote.read = func(RemoteReadRequest) (RemoteReadResult, error) { return RemoteReadResult{}, &files.CorruptError{} }
	for _, remote := range []RemoteStorage{b.remote, nil} {
		b.env.remote = remote
		if _, err := b.readCommitted(0); !is[*RemoteError](err) {
			t.Errorf("with the archive %v: %v", remote, err)
		}
		if res, err := b.readCommitted(3); err != nil || res.Slice.Len() == 0 {
			t.Errorf("the log has %d bytes: %v", res.Slice.Len(), err)
		} else {
			res.Slice.Release()
		}
	}
	if _, _, err := b.OffsetForTime(t.Context(), 0, 4, nil); !is[*RemoteError](err) {
		t.Errorf("a search without a store: %v", err)
	}
}

func TestTimestampSearchFindsRecordDeletedLocallyDuringSearch(t *testing.T) {
	b := newTieredPartition(t)
	b.remote.search = func(q RemoteRange) (commitlog.TimestampOffset, bool, error) {
		if q.LocalStart == 3 {
			b.archiveBelow(4, producer.NewState(10))
		}
		return commitlog.TimestampOffset{Offset: 3}, q.LocalStart == 4, nil
	}
	if at, found, err := b.OffsetForTime(t.Context(), 1, 4, nil); err != nil || !found || at.Offset != 3 {
		t.Errorf("%+v, %v: %v", at, found, err)
	}
}

func TestReplicasCompareOnlyLeadersLocalRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newArchiveBroker(t, []metadata.BrokerID{1}, tieredTopic)
		p := s.elect("", "1:a 1:b")
		if _, err := p.Append(keyed(t, 0, "k", "v", 0), AppendOptions{Now: testTime}); err != nil {
			t.Fatal(err)
		}
		_, epoch := p.Leader()
		for from, local := range []bool{false, false, true} {
			sum, err := s.RangeChecksum(t.Context(), ChecksumRequest{s.id, 0, epoch, int64(from), 3})
			if (err == nil && sum.Comparable) != local {
				t.Errorf("from offset %d: %+v, %v", from, sum, err)
			}
		}
	})
}

func TestLocalReadDoesNotAllocate(t *testing.T) {
	b := newTestPartition(t, false)
	b.append(t, 2)
	// The race detector empties pools at random. Over many runs that stays below one allocation.
	if n := testing.AllocsPerRun(2000, func() {
		res, _ := b.Read(ReadRequest{MaxBytes: 1000, CurrentEpoch: -1, FetchedEpoch: -1})
		res.Slice.Release()
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestGapAtTheEndOfTheLogIsCrossedWithAnEmptyBatch(t *testing.T) {
	b := newTieredPartition(t)
	b.archiveBelow(9, producer.NewState(10))
	b.remote.read = func(RemoteReadRequest) (RemoteReadResult, error) { return RemoteReadResult{End: 9}, nil }
	res, err := b.readCommitted(4)
	if err != nil {
		t.Fatal(err)
	}
	got, _ := res.Slice.Append(nil)
	if want := batch.NewGapFiller(4, 9, -1); !bytes.Equal(got, want) {
		t.Errorf("got %x, want %x", got, want)
	}
}
