// Package remote serves archived records to a broker's readers, through one in-memory cache.
//
// A read never waits for the object store, so a slow store does not delay the local partitions of
// the same fetch. The cache holds spans: runs of a partition's batches, each loaded by one range
// request. A read either finds its span, or starts a load and returns a context that signals when
// to try again. A span has everything that a reader needs, including its aborted transactions. Only
// loads use catalogs and indexes. So a reader makes progress even if the cache holds nothing but
// its span, and however often the partition gets a new catalog.
package remote

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/ratelimit"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

const (
	// Together, the workers for loads and for timestamp searches do not exceed the number of
	// concurrent reads that the store's client allows.
	loadWorkers, searchWorkers = 48, 16
	maxLoads, maxSearches      = 4096, 1 << 16 // how many of each may be queued

	// smallBytes is how many bytes a read may still return while the broker's memory for unsent
	// responses is used up.
	smallBytes = 32 << 10
	// retryDelay is how long a reader waits before it tries again, if the queue of loads is full or
	// memory is short.
	retryDelay = 50 * time.Millisecond
)

// Options configures a Reader.
type Options struct {
	Store objstore.Store
	// Pointer returns a partition's archive pointer from the metadata. The result must be at least
	// as new as the pointer that the partition's log has applied.
	Pointer  func(metadata.PartitionID) metadata.ArchivePointer
	Memory   *memory.Budget // the broker's memory budget, whose StoreCache must be set
	Logger   *slog.Logger
	Failures *taskhealth.Tracker
	// Topic returns a topic's name, for reports of failures. It must not block. It may be nil if
	// Failures is nil.
	Topic func(uuid.UUID) string
	// OnLostObject, if set, is called for an object that is missing or corrupt. It must not block.
	OnLostObject func(archive.ObjectKey)
	Registry     prometheus.Registerer // nil: metrics are not registered
}

// Reader implements replica.RemoteStorage. It has no goroutine or timer while its cache is empty.
type Reader struct {
	o               Options
	metrics         *metrics
	rate            ratelimit.Limiter
	tasks           *tasks.Group
	loads, searches *workers

	mu     sync.Mutex // guards the fields below, both caches and their entries
	spans  map[replica.RemoteLog]spanList
	tables map[tableKey]*table
	// spanCache holds the batches, and tableCache the catalogs and indexes. They are separate so
	// that the batches of many readers do not evict the catalogs and indexes that every load needs.
	spanCache, tableCache *cache
	expiry                *time.Timer // drops idle entries; nil while both caches are empty
	retryWait             context.Context
	warned                time.Time
}

// New makes a Reader, which works until Run ends.
func New(o Options) *Reader {
	r := &Reader{
		o: o, tasks: tasks.NewGroup(), spans: map[replica.RemoteLog]spanList{}, tables: map[tableKey]*table{},
	}
	r.rate.Burst = time.Second
	r.loads, r.searches = newWorkers(r.tasks, loadWorkers, maxLoads), newWorkers(r.tasks, searchWorkers, maxSearches)
	pool := o.Memory.StoreCache
	r.spanCache, r.tableCache = newCache(&r.mu, pool, pool.Size()/4*3), newCache(&r.mu, pool, pool.Size()/4)
	r.metrics = newMetrics(o.Registry, r)
	return r
}

// Run waits for ctx to end, and then ends all loads.
func (r *Reader) Run(ctx context.Context) error {
	err := r.tasks.Run(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.expiry != nil {
		r.expiry.Stop()
	}
	return err
}

// SetFetchRateLimit applies remote.log.manager.fetch.max.bytes.per.second, which limits how fast
// batches are loaded for readers.
func (r *Reader) SetFetchRateLimit(bytesPerSecond int64) { r.rate.SetRate(float64(bytesPerSecond)) }

// Read implements replica.RemoteStorage.
func (r *Reader) Read(id replica.RemoteLog, q replica.RemoteReadRequest) (replica.RemoteReadResult, error) {
	s, pending, err := r.findOrLoadSpan(id, q)
	if s == nil {
		return replica.RemoteReadResult{Pending: pending, Lost: err != nil && storereader.IsMissingOrCorrupt(err)}, err
	}
	lowMemory := r.o.Memory.Clients.Responses.Full() && (q.WholeFirst || q.MaxBytes > smallBytes)
	if lowMemory {
		q.MaxBytes, q.WholeFirst = min(q.MaxBytes, smallBytes), false
	}
	res, last, err := s.serve(q.ReadOptions)
	if err != nil {
		return res, err
	}
	if q.ReadCommitted {
		res.Aborted, res.AbortedBelow = appendOverlappingTxns(nil, s.aborted, q.From, res.End), s.through
	}
	r.metrics.servedBytes.Add(float64(res.Slice.Len()))
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case last:
		r.spanCache.pin(&s.entry, time.Time{})
		r.readAheadLocked(s, res.End, q.LocalStart)
	case res.Slice.Len() > 0:
		r.spanCache.pin(&s.entry, time.Now().Add(shortPinTime))
	case lowMemory:
		return replica.RemoteReadResult{Pending: r.retryDelayLocked()}, nil
	}
	return res, nil
}

// findOrLoadSpan returns one of three things: the loaded span that has the offset q.From, a context
// that is done when the caller should try again, or the error of the span's load. It starts the
// load if necessary.
func (r *Reader) findOrLoadSpan(id replica.RemoteLog, q replica.RemoteReadRequest) (*span, context.Context, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.spans[id].at(q.From)
	if s != nil && s.batches != nil && q.ReadCommitted && s.through < q.LocalStart {
		// The span knows the aborted transactions only below s.through, and relied on the local log
		// for later ones. The local log no longer reaches back that far, so load the span again.
		r.dropLocked(s)
		s = nil
	}
	if s != nil && s.notified != nil && (s.notified[q.Reader] || time.Since(s.notifiedAt) > errorInterval) {
		r.dropLocked(s)
		s = nil
	}
	if s == nil {
		if s = r.startLoadLocked(&span{id: id, from: q.From, localStart: q.LocalStart}); s == nil {
			return nil, r.retryDelayLocked(), nil
		}
	}
	s.wanted, s.used = true, time.Now()
	switch {
	case s.err != nil:
		// Each waiting reader gets the error once. Its next read starts a new load, so it gets at most
		// one error in each errorInterval.
		if s.notified == nil {
			s.notified, s.notifiedAt = map[uint64]bool{}, time.Now()
		}
		s.notified[q.Reader] = true
		return nil, nil, s.err
	case s.batches == nil:
		r.metrics.misses.Inc()
		return nil, s.ended, nil
	}
	r.spanCache.touch(&s.entry)
	return s, nil, nil
}

// serve returns the whole batches of a loaded span that a read asks for. last reports that the span
// has no batches after them.
func (s *span) serve(o commitlog.ReadOptions) (res replica.RemoteReadResult, last bool, err error) {
	all, err := storereader.BatchesFromOffset(*s.batches, o.From)
	if err != nil || len(all) == 0 {
		return replica.RemoteReadResult{End: s.end}, true, err
	}
	n := 0
	for n < len(all) {
		b, _, err := batch.SplitFirst(all[n:])
		if err != nil {
			return res, false, err
		}
		if b.NextOffset() > o.Before || n+len(b) > o.MaxBytes && (n > 0 || !o.WholeFirst) {
			break
		}
		n, res.End = n+len(b), b.NextOffset()
	}
	switch {
	case n > cap(*s.batches)/4:
		res.Slice = commitlog.MemorySlice(s.batches, len(*s.batches)-len(all), n)
	case n > 0: // Copy a small response, so that it does not keep the whole span in memory.
		res.Slice = commitlog.MemorySlice(new(bytes.Clone(all[:n])), 0, n)
	}
	return res, n == len(all), nil
}

// retryDelayLocked returns a context that ends within retryDelay. Readers share it.
func (r *Reader) retryDelayLocked() context.Context {
	if r.retryWait == nil || r.retryWait.Err() != nil {
		ctx, end := context.WithCancel(context.Background())
		r.retryWait = ctx
		time.AfterFunc(retryDelay, end)
	}
	return r.retryWait
}

func (r *Reader) partition(id metadata.PartitionID) storereader.PartitionReader {
	return storereader.PartitionReader{Store: r.o.Store, ID: id}
}

// reportIfLost reports the object on which a read has failed, if err means that the object is lost,
// and returns err. A report of a catalog covers any of its data objects.
func (r *Reader) reportIfLost(kind archive.ObjectKind, id metadata.PartitionID, name metadata.ObjectName, err error) error {
	k := archive.ObjectKey{Kind: kind, Partition: id, Name: name}
	if corruption, ok := errors.AsType[*archive.CorruptionError](err); ok {
		k, _ = archive.ParseObjectKey(corruption.Key)
	}
	if r.o.OnLostObject != nil && (storereader.IsMissingOrCorrupt(err) || errors.Is(err, objstore.ErrWrongEncryptionKey)) {
		r.o.OnLostObject(k)
	}
	return err
}

// State implements replica.RemoteStorage.
func (r *Reader) State(ctx context.Context, id metadata.PartitionID, at metadata.ArchivePointer) (replica.RemoteState, error) {
	c, err := r.partition(id).ReadCatalog(ctx, at.Catalog)
	if err != nil {
		return replica.RemoteState{}, r.reportIfLost(archive.KindCatalog, id, at.Catalog, err)
	}
	return replica.RemoteState{Epochs: c.Epochs, Producers: c.Producers}, nil
}

// HasNewerCatalog implements replica.RemoteStorage.
func (r *Reader) HasNewerCatalog(ctx context.Context, id metadata.PartitionID, than metadata.ArchivePointer) (found bool, err error) {
	err = r.o.Store.List(ctx, archive.PartitionPrefix(id), func(o objstore.Object) error {
		k, ok := archive.ParseObjectKey(o.Name)
		found = found || ok && k.Kind == archive.KindCatalog && k.Name.Compare(than.Committed) >= 0
		return nil
	})
	return found, err
}

// Batches implements replica.RemoteStorage. It bypasses the cache and the rate limit, because the
// new leader that calls it serves no clients until it returns.
func (r *Reader) Batches(ctx context.Context, id metadata.PartitionID, at metadata.ArchivePointer, from int64,
	f func([]byte) error,
) error {
	c, err := r.partition(id).ReadCatalog(ctx, at.Catalog)
	if err != nil {
		return r.reportIfLost(archive.KindCatalog, id, at.Catalog, err)
	}
	cursor := r.partition(id).OpenCursor(c, from)
	cursor.RangeBytes = rangeBytes
	for {
		batches, err := cursor.Next(ctx)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = f(batches)
		}
		if err != nil {
			return r.reportIfLost(archive.KindCatalog, id, at.Catalog, err)
		}
	}
}
