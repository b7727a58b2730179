package coordinator

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

// put appends records to the offsets topic as another broker would have.
func (r *fixture) put(o batch.BuilderOptions, recs ...batch.Record) {
	r.t.Helper()
	w := batch.NewBuilder(o)
	for _, rec := range recs {
		if err := w.Append(rec); err != nil {
			r.t.Fatal(err)
		}
	}
	b, err := w.Build()
	if err != nil {
		r.t.Fatal(err)
	}
	p, err := r.set.Get(OffsetsTopic, 0)
	if err != nil {
		r.t.Fatal(err)
	}
	if _, err := p.Append(b, replica.AppendOptions{Acks: -1, Now: time.UnixMilli(r.wall.Load()), Records: 1}); err != nil {
		r.t.Fatal(err)
	}
}

// record is the commit of t-partition by group g.
func record(partition int32, offset int64) batch.Record {
	o := &group.OffsetRecord{Group: "g", Topic: "t", Partition: partition, Offset: &group.Offset{Offset: offset, LeaderEpoch: -1, ExpireTime: -1}}
	return batch.Record{Key: group.AppendKey(nil, o), Value: group.AppendValue(nil, o)}
}

func TestLoadAppliesOnlyCommittedAndReadableRecords(t *testing.T) {
	r := newFixture(t, fixtureOptions{})
	r.waitActive()
	r.put(batch.BuilderOptions{}, record(0, 1), record(1, 1), record(2, 1), record(3, 1))
	txn := func(pid int64, recs ...batch.Record) {
		r.put(batch.BuilderOptions{HasProducer: true, ProducerID: pid, Transactional: true}, recs...)
	}
	end := func(pid int64, commit bool) {
		b := batch.EndTxnMarker(batch.TxnMarker{ProducerID: pid, Commit: commit, CoordinatorEpoch: 1})
		_, epoch := (*r.shards.Load())[0].part.Leader()
		how := commitlog.AppendOptions{Epoch: int32(epoch), Now: time.UnixMilli(r.wall.Load()), Marker: true}
		if _, err := r.log().Append(b, how); err != nil {
			t.Fatal(err)
		}
	}
	txn(10, record(0, 20), record(4, 20))       // committed later
	txn(11, record(1, 20))                      // aborted
	txn(12, record(2, 20))                      // never ended
	r.put(batch.BuilderOptions{}, record(0, 2)) // before the marker: it is later in the log and wins
	end(10, true)
	end(11, false)
	r.put(batch.BuilderOptions{Codec: batch.Zstd}, record(3, 4))
	r.put(batch.BuilderOptions{},
		batch.Record{Key: []byte("\x00\x03\x00\x01g"), Value: []byte{0, 0, 0, 0, 0, 1, 0}}, // a consumer group's epoch
		batch.Record{Key: []byte("\x7f\xff?"), Value: []byte("from the future")},
		batch.Record{Key: []byte{0, 1, 0}, Value: []byte("cut")},
		batch.Record{Key: []byte{}})
	r.register()
	r.waitActive()
	got := map[int32]int64{}
	if err := r.WithGroup("g", func(g *group.Group) {
		for _, o := range g.Offsets() {
			got[o.Partition] = o.Offset.Offset
		}
	}); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(map[int32]int64{0: 2, 1: 1, 2: 1, 3: 4, 4: 20}, got); d != "" {
		t.Error(d)
	}
}

func TestLoadSkipsMarkersThatCompactionHasEmptied(t *testing.T) {
	r := newFixture(t, fixtureOptions{})
	r.waitActive()
	r.put(batch.BuilderOptions{}, record(0, 1))
	for _, commit := range []bool{true, false} {
		emptied := batch.WithoutRecords(batch.EndTxnMarker(batch.TxnMarker{ProducerID: 10, Commit: commit}))
		epoch := int32((*r.shards.Load())[0].epoch)
		emptied.SetBaseOffset(r.log().End())
		emptied.SetLeaderEpoch(epoch)
		if _, err := r.log().AppendAsFollower(epoch, emptied); err != nil {
			t.Fatal(err)
		}
	}
	r.put(batch.BuilderOptions{}, record(0, 2))
	r.register()
	r.waitActive()
	if got := r.offset("g"); got != 2 {
		t.Errorf("offset %d, want 2", got)
	}
}

func TestLoadReadsBatchesLargerThanItsBuffer(t *testing.T) {
	r := newFixture(t, fixtureOptions{}) // reads 200 bytes at a time
	r.waitActive()
	var recs []batch.Record
	for i := range 1000 {
		recs = append(recs, record(int32(i), int64(i)))
	}
	r.put(batch.BuilderOptions{}, recs...)
	r.put(batch.BuilderOptions{}, record(0, 77))
	r.register()
	r.waitActive()
	n := 0
	if err := r.WithGroup("g", func(g *group.Group) { n = len(g.Offsets()) }); err != nil || n != 1000 {
		t.Errorf("%d offsets, %v", n, err)
	}
	if got := r.offset("g"); got != 77 {
		t.Errorf("offset %d, want 77", got)
	}
}
