package remote

import (
	"bytes"
	"context"
	"log/slog"
	"math"
	"sync"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// fixture is a Reader over a store into which the test writes archives.
type fixture struct {
	*Reader
	t      testing.TB
	store  objstore.Store
	faults *objstoretest.MemoryStore // nil if the test uses another kind of store
	budget *memory.Budget

	guard    sync.Mutex
	pointers map[metadata.PartitionID]metadata.ArchivePointer
	names    uint64
}

func newFixture(t testing.TB, cacheBytes int64) *fixture {
	m := objstoretest.NewMemoryStore()
	r := newFixtureWithStore(t, m, cacheBytes)
	r.faults = m
	return r
}

func newFixtureWithStore(t testing.TB, store objstore.Store, cacheBytes int64) *fixture {
	r := &fixture{
		t: t, store: store, budget: memory.New(memory.Options{Cache: cacheBytes}),
		pointers: map[metadata.PartitionID]metadata.ArchivePointer{},
	}
	r.Reader = New(Options{
		Store: store, Memory: r.budget, Logger: slog.New(slog.DiscardHandler),
		Pointer: func(id metadata.PartitionID) metadata.ArchivePointer {
			r.guard.Lock()
			defer r.guard.Unlock()
			return r.pointers[id]
		},
	})
	var running sync.WaitGroup
	running.Go(func() { _ = r.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return r
}

func (r *fixture) name() metadata.ObjectName {
	r.guard.Lock()
	defer r.guard.Unlock()
	r.names++
	return metadata.ObjectName{Generation: 1, Random: r.names}
}

func (r *fixture) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// part is the archive of one partition, and what was written to it.
type part struct {
	*fixture
	id         metadata.PartitionID
	epoch      metadata.LeaderEpoch
	blockBytes int64
	catalog    archive.Catalog
	batches    []batch.Batch
	next       int64
}

func (r *fixture) part(index int32, blockBytes int64) *part {
	return &part{fixture: r, id: metadata.PartitionID{Partition: index}, blockBytes: blockBytes}
}

// batch makes the next batch, with a record of valueBytes for each timestamp.
func (p *part) batch(valueBytes int, timestamps ...int64) batch.Batch {
	w := batch.NewBuilder(batch.BuilderOptions{BaseOffset: p.next})
	for _, ts := range timestamps {
		p.must(w.Append(batch.Record{Timestamp: ts, Value: bytes.Repeat([]byte{byte(p.next)}, valueBytes)}))
	}
	b, err := w.Build()
	p.must(err)
	p.batches, p.next = append(p.batches, b), b.NextOffset()
	return b
}

// put writes a data object, and adds it to the catalog.
func (p *part) put(batches []batch.Batch, aborted ...files.AbortedTxn) {
	w := archive.DataObjectBuilder{BlockBytes: p.blockBytes}
	var object []byte
	for _, b := range batches {
		p.must(w.Add(b))
		object = append(object, b...)
	}
	obj, index := w.Finish(p.id, p.name(), aborted)
	p.must(p.store.Put(context.Background(), p.key(obj), objstore.BytesBody(append(object, index...))))
	p.catalog.DataObjects = append(p.catalog.DataObjects, obj)
}

func (p *part) log() replica.RemoteLog { return replica.RemoteLog{PartitionID: p.id, Epoch: p.epoch} }

func (p *part) key(obj archive.DataObject) string { return archive.DataObjectKey(p.id, obj.Name) }

// fill writes and commits data objects of equal batches, whose timestamp is their offset.
func (p *part) fill(dataObjects, batches, valueBytes int) *part {
	for range dataObjects {
		for range batches {
			p.batch(valueBytes, p.next)
		}
		p.put(p.batches[len(p.batches)-batches:])
	}
	p.commit(p.next)
	return p
}

func (p *part) commit(stable int64) {
	p.catalog.End, p.catalog.StableOffset = p.next, stable
	name := p.name()
	object, pointer, err := p.catalog.Encode(p.id, name)
	p.must(err)
	p.must(p.store.Put(context.Background(), archive.CatalogKey(p.id, name), objstore.BytesBody(object)))
	p.guard.Lock()
	defer p.guard.Unlock()
	p.pointers[p.id] = pointer
}

// request returns a consumer's read of a partition whose records are all in the object store.
func (p *part) request(from int64, maxBytes int) replica.RemoteReadRequest {
	return replica.RemoteReadRequest{
		From: from, Before: math.MaxInt64, MaxBytes: maxBytes, WholeFirst: true,
		LocalStart: p.catalog.End,
	}
}

// await repeats a read until it is not pending.
func (p *part) await(q replica.RemoteReadRequest) (replica.RemoteReadResult, error) {
	for {
		res, err := p.Read(p.log(), q)
		if res.Pending == nil {
			return res, err
		}
		<-res.Pending.Done()
	}
}

// consume reads from an offset to the end, and compares each byte. between runs after each read.
func (p *part) consume(q replica.RemoteReadRequest, between func()) {
	want := p.batches
	for len(want) > 0 && want[0].NextOffset() <= q.From {
		want = want[1:]
	}
	var got []byte
	for q.From < q.LocalStart {
		res, err := p.await(q)
		if err != nil || res.End <= q.From {
			p.t.Errorf("read at %d ends at %d: %v", q.From, res.End, err)
			return
		}
		got, _ = res.Slice.Append(got[:0])
		if len(got) > 0 && len(got) > max(q.MaxBytes, len(want[0])) {
			p.t.Errorf("read at %d has %d bytes, asked for %d", q.From, len(got), q.MaxBytes)
		}
		for rest := got; len(rest) > 0; rest, want = rest[len(want[0]):], want[1:] {
			if !bytes.HasPrefix(rest, want[0]) {
				p.t.Errorf("read at %d lacks the batch at %d", q.From, want[0].BaseOffset())
				return
			}
		}
		q.From = res.End
		between()
	}
	if len(want) > 0 {
		p.t.Errorf("the batches from %d on were skipped", want[0].BaseOffset())
	}
}

func (p *part) bytes() (n int64) {
	for _, b := range p.batches {
		n += int64(len(b))
	}
	return n
}

func secondTimestamp(t *testing.T, b batch.Batch) int64 {
	r := batch.NewReader(0)
	defer r.Close()
	if err := r.Reset(b); err != nil || !r.Next() || !r.Next() {
		t.Fatal("no second record", err)
	}
	return r.Record().Timestamp
}
