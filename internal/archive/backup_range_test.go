package archive

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// txnFixture is an image with the topic "t" of two partitions, and the transactional id "x" of producer
// 7.
type txnFixture struct {
	t  *testing.T
	im *metadata.Image
}

func inT(partition int32) metadata.PartitionID {
	return metadata.PartitionID{Topic: uuid.UUID{1}, Partition: partition}
}

func newTxnFixture(t *testing.T) *txnFixture {
	r := &txnFixture{t, metadata.EmptyImage()}
	r.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{9}}})
	r.apply(metadata.CreateTopic{ID: uuid.UUID{1}, Name: "t", Partitions: [][]metadata.BrokerID{{1}, {1}}})
	r.apply(metadata.InitTxn{ID: "x", ProducerID: 7, Epoch: 3, TimeoutMillis: 1})
	return r
}

func (r *txnFixture) apply(c metadata.Command) {
	r.t.Helper()
	var err error
	if r.im, _, err = r.im.Apply(r.im.Index()+1, c); err != nil {
		r.t.Fatal(err)
	}
}

func (r *txnFixture) revision() uint64 {
	t, _ := r.im.Txn("x")
	return t.Revision
}

func (r *txnFixture) begin() {
	r.apply(metadata.AddToTxn{ID: "x", Revision: r.revision(), Partitions: []metadata.TxnPartition{{Topic: uuid.UUID{1}}}})
}

func (r *txnFixture) prepare(commit bool, epoch int16) {
	r.apply(metadata.PrepareTxn{ID: "x", Revision: r.revision(), Commit: commit, Epoch: epoch, NextProducerID: -1})
}

func (r *txnFixture) complete() { r.apply(metadata.CompleteTxn{ID: "x", Revision: r.revision()}) }

func TestNoTxnEndedBetweenDetectsEachTransactionEnd(t *testing.T) {
	r := newTxnFixture(t)
	for _, c := range []struct {
		name     string
		do       func()
		disturbs bool
	}{
		{"a transaction begins", r.begin, false},
		{"a whole one passes", func() { r.prepare(true, 3); r.complete(); r.begin() }, true},
		{"it is decided", func() { r.prepare(false, 3) }, true},
		{"it is completed", r.complete, true},
	} {
		before := r.im
		c.do()
		if NoTxnEndedBetween(before, r.im) == c.disturbs {
			t.Errorf("%s: undisturbed is %v", c.name, c.disturbs)
		}
	}
}

func TestBackupEndsAtHighWatermarkUnlessItMayLag(t *testing.T) {
	for at, want := range map[LeaderLogPosition]int64{
		{HighWatermark: 5, End: 9}:                            5,
		{HighWatermark: 5, End: 9, HighWatermarkMayLag: true}: 9,
		{HighWatermark: 5, End: 9, HasTxnOutcome: true}:       9,
	} {
		if got := at.BackupEndOffset(); got != want {
			t.Errorf("%+v is cut at %d, want %d", at, got, want)
		}
	}
}

func TestRestoreCommitsOnlyPreparedCommits(t *testing.T) {
	for _, c := range []struct {
		name  string
		end   func(*txnFixture)
		cut   BackupRange
		epoch int16
		want  bool
	}{
		{"ongoing", func(*txnFixture) {}, BackupRange{PartitionID: inT(0)}, 3, false},
		{"prepared, old protocol", func(r *txnFixture) { r.prepare(true, 3) }, BackupRange{PartitionID: inT(0)}, 3, true},
		{"prepared, new protocol", func(r *txnFixture) { r.prepare(true, 4) }, BackupRange{PartitionID: inT(0)}, 3, true},
		{"prepared to abort", func(r *txnFixture) { r.prepare(false, 4) }, BackupRange{PartitionID: inT(0)}, 3, false},
		{"the one after a commit", func(r *txnFixture) { r.prepare(true, 3); r.complete() }, BackupRange{PartitionID: inT(0)}, 3, false},
		{"a hanging older one", func(r *txnFixture) { r.prepare(true, 3) }, BackupRange{PartitionID: inT(0)}, 2, false},
		{"another partition", func(r *txnFixture) { r.prepare(true, 3) }, BackupRange{PartitionID: inT(1)}, 3, false},
		{"a lagging partition", func(r *txnFixture) { r.prepare(true, 3) }, BackupRange{PartitionID: inT(0), Lagging: true}, 3, false},
	} {
		r := newTxnFixture(t)
		r.begin()
		c.end(r)
		p := Backup{Image: r.im, Ranges: []BackupRange{c.cut}}
		if got := p.ShouldCommitOpenTxn(c.cut.PartitionID, 7, c.epoch); got != c.want || p.ShouldCommitOpenTxn(c.cut.PartitionID, 8, c.epoch) {
			t.Errorf("%s: commits is %v, or another producer's transaction is committed", c.name, got)
		}
	}
}

func TestRangeIsLaggingUnlessArchiveReachesBackupEnd(t *testing.T) {
	im := newTxnFixture(t).im
	pointer := func(start, end int64) metadata.ArchivePointer {
		return metadata.ArchivePointer{Start: start, End: end, Committed: metadata.ArchiveVersion{Generation: 1}}
	}
	at := UploadTarget{PartitionID: inT(0), End: 20}
	for _, c := range []struct {
		name       string
		report     UploadReport
		start, end int64
		reason     string
	}{
		{"exact", UploadReport{UploadTarget: at, Start: 5, Pointer: pointer(0, 20)}, 5, 20, ""},
		{"empty", UploadReport{UploadTarget: at, Start: 20}, 20, 20, ""},
		{"retention took some", UploadReport{UploadTarget: at, Start: 5, Pointer: pointer(10, 20)}, 10, 20, ""},
		{"retention took all", UploadReport{UploadTarget: at, Start: 5, Pointer: pointer(30, 30)}, 20, 20, ""},
		{"short", UploadReport{UploadTarget: at, Pointer: pointer(0, 10)}, 0, 10, "end at offset 10"},
		{"beyond", UploadReport{UploadTarget: at, Pointer: pointer(0, 30)}, 0, 30, "end at offset 30"},
		{"failed", UploadReport{UploadTarget: at, Pointer: pointer(0, 20), Failure: "no store"}, 0, 20, "no store"},
		{"deposed", UploadReport{UploadTarget: UploadTarget{inT(0), 1, 20}, Pointer: pointer(0, 20)}, 0, 20, "leader changed"},
	} {
		got, reason := c.report.ToBackupRange(im)
		if got.Start != c.start || got.End != c.end || got.Lagging != (c.reason != "") ||
			!strings.Contains(reason, c.reason) {
			t.Errorf("%s: %+v because %q", c.name, got, reason)
		}
	}
}

func TestChooseBackup(t *testing.T) {
	head := func(index uint64, millis int64, partial bool) BackupHeader {
		name := metadata.ObjectName{Generation: 1, Index: index}
		return BackupHeader{Name: name, TimeMillis: millis, Partial: partial}
	}
	// The clock was set back before the third backup.
	heads := []BackupHeader{head(4, 40, true), head(1, 10, false), head(2, 30, false), head(3, 20, false)}
	for _, c := range []struct {
		at      int64
		partial bool
		want    uint64
	}{{0, false, 3}, {0, true, 4}, {19, true, 1}, {20, false, 3}, {35, false, 3}, {9, true, 0}} {
		if got, ok := ChooseBackup(heads, c.at, c.partial); got.Name.Index != c.want || ok != (c.want != 0) {
			t.Errorf("%+v: chose %d", c, got.Name.Index)
		}
	}
}
