package commitlog

import (
	"encoding/binary"
	"errors"
	"testing"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/producer"
)

// localEpoch is the lowest leader epoch after an ingest whose batches have the epoch 0.
const localEpoch = producer.IngestEpochGap

// firstBatchOf describes the first batch of a producer.
func firstBatchOf(id int64, epoch int16, at int64) fixture.BatchSpec {
	return fixture.BatchSpec{Idempotent: true, PID: id, Epoch: epoch, At: at}
}

// reopenWithOldSnapshot closes a log, and opens it with a snapshot as an earlier release writes it.
func reopenWithOldSnapshot(t *testing.T, disk vfs.FS, l *Log) *Log {
	t.Helper()
	ends := mustClose(t, l)
	path := files.SegmentPath(fixture.PartitionDir, ends.End, files.SuffixSnapshot)
	p, err := files.ReadIfExists(disk, path)
	if err != nil {
		t.Fatal(err)
	}
	p = p[:len(p)-len("EPOCH")-4]
	binary.BigEndian.PutUint32(p[2:], files.Checksum(p[6:]))
	if err := vfs.WriteAtomic(disk, path, p); err != nil {
		t.Fatal(err)
	}
	return openTest(t, disk, afterCleanShutdown(ends))
}

// reopenings are the ways in which a log rebuilds its producer state.
var reopenings = map[string]func(*testing.T, vfs.FS, *Log) *Log{
	"no restart": func(_ *testing.T, _ vfs.FS, l *Log) *Log { return l },
	"snapshot": func(t *testing.T, disk vfs.FS, l *Log) *Log {
		return openTest(t, disk, afterCleanShutdown(mustClose(t, l)))
	},
	"snapshot of an earlier release": reopenWithOldSnapshot,
	"no snapshot": func(t *testing.T, disk vfs.FS, l *Log) *Log {
		l.CloseWithoutSync()
		deleteFiles(t, disk, files.SuffixSnapshot)
		return openTest(t, disk)
	},
	"all records deleted": func(t *testing.T, disk vfs.FS, l *Log) *Log {
		l.SetHighWatermark(l.End())
		if err := errors.Join(l.AdvanceStartOffset(l.End()), l.ApplyRetention(fixture.BaseTime)); err != nil {
			t.Fatal(err)
		}
		return openTest(t, disk, afterCleanShutdown(mustClose(t, l)))
	},
}

func TestLeaderEpochJumpDropsIngestedProducers(t *testing.T) {
	for name, reopen := range reopenings {
		for _, isLeader := range []bool{true, false} {
			disk := fixture.NewDisk(1)
			l := openTest(t, disk)
			mustIngest(t, l, firstBatchOf(1, 0, 0), firstBatchOf(2, 0, 1), firstBatchOf(3, 9, 2))
			l = reopen(t, disk, l)
			local := firstBatchOf(1, 0, 3)
			local.Leader = localEpoch
			if isLeader {
				mustAppend(t, l, local)
			} else if _, err := l.AppendAsFollower(localEpoch, local.Build()); err != nil {
				t.Fatal(err)
			}

			l = reopen(t, disk, l)
			for id := range int64(3) { // a retry, a batch like the ingested one, and one of a lower producer epoch
				a, err := l.Append(firstBatchOf(1+id, 0, 0).Build(), inEpoch(localEpoch+1))
				if err != nil || a.Duplicate != (id == 0) || a.First != 3+id {
					t.Errorf("%s, leads %t: producer %d gets %+v, %v", name, isLeader, 1+id, a, err)
				}
			}
		}
	}
}

func TestTxnGuardIgnoresIngestedProducers(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	mustIngest(t, l, firstBatchOf(1, 9, 0))
	err := l.SetEpoch(localEpoch)
	if guard, guardErr := l.TxnGuard(1); errors.Join(err, guardErr) != nil || guard.Epoch != -1 {
		t.Errorf("the guard is %+v: %v, %v", guard, err, guardErr)
	}
}

// Apache Kafka would use all producers in the snapshot.
func TestSnapshotAfterIngestHasNoIngestedProducers(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk)
	mustIngest(t, l, firstBatchOf(1, 0, 0))
	l = openTest(t, disk, afterCleanShutdown(mustClose(t, l)))
	if err := errors.Join(l.Load(), l.SetEpoch(localEpoch)); err != nil {
		t.Fatal(err)
	}
	if got := openTest(t, disk, afterCleanShutdown(mustClose(t, l))).Producers(); len(got) > 0 {
		t.Errorf("the snapshot has %+v", got)
	}
}
