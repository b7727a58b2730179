package remote

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/storage/files"
)

// The times in these tests are those of a synctest bubble.

// scattered is an archive with gaps everywhere, batches above the block size, and unordered times.
func scattered(r *fixture, random *rand.Rand) *part {
	p := r.part(0, 2<<10)
	for range 12 {
		first := len(p.batches)
		for range 1 + random.IntN(40) {
			if random.IntN(4) == 0 {
				p.next += random.Int64N(50)
			}
			size := 1 + random.IntN(200)
			if random.IntN(30) == 0 {
				size = 20 << 10
			}
			p.batch(size, p.next+random.Int64N(300), p.next+random.Int64N(300))
		}
		p.put(p.batches[first:])
	}
	p.next += 7
	p.commit(p.next)
	return p
}

// Every reader makes progress, even with a cache smaller than one block.
func TestReadersGetEveryBatchOnceWithAnyCacheSize(t *testing.T) {
	for _, cacheBytes := range []int64{1, 64 << 10, 128 << 20} {
		for seed := range uint64(4) {
			t.Run(fmt.Sprintf("%d bytes, seed %d", cacheBytes, seed), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					random := rand.New(rand.NewPCG(seed, 1))
					p := scattered(newFixture(t, cacheBytes), random)
					p.faults.SetFaultFunc(func(r objstoretest.Request) objstoretest.Fault {
						return objstoretest.Fault{Delay: time.Duration(r.Name[len(r.Name)-7]%8) * 10 * time.Millisecond}
					})
					var readers sync.WaitGroup
					for range 8 {
						q, pause := p.request(random.Int64N(p.next), 1<<random.IntN(16)), random.Int64N(50)
						readers.Go(func() { p.consume(q, func() { time.Sleep(time.Duration(pause) * time.Millisecond) }) })
					}
					readers.Wait()
					time.Sleep(2 * idleTime)
					p.mu.Lock()
					defer p.mu.Unlock()
					if used := p.budget.StoreCache.Used(); used != 0 || p.expiry != nil || p.loads.jobs() != 0 {
						t.Errorf("an idle cache has %d bytes, %d loads and the timer %v", used, p.loads.jobs(), p.expiry)
					}
				})
			})
		}
	}
}

func TestReadRespectsItsLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFixture(t, 64<<20).part(0, 0).fill(1, 100, 4<<10)
		size := len(p.batches[0])
		for _, c := range []struct {
			name     string
			maxBytes int
			whole    bool
			before   int64
			want     int
		}{
			{"whole batches only", 3*size - 1, false, 100, 2},
			{"a first batch that is too large", size - 1, false, 100, 0},
			{"the first batch of a response", 1, true, 100, 1},
			{"the stable offset", 1 << 20, true, 15, 5},
		} {
			q := p.request(10, c.maxBytes)
			q.WholeFirst, q.Before = c.whole, c.before
			res, err := p.await(q)
			if err != nil || res.Slice.Len() != c.want*size || res.Slice.HeapBytes() > 2*c.want*size {
				t.Errorf("%s: %d bytes that hold %d, want %d: %v", c.name, res.Slice.Len(), res.Slice.HeapBytes(), c.want*size, err)
			}
		}
	})
}

func TestOnlySmallReadsAreServedWhileResponseMemoryIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFixture(t, 64<<20).part(0, 0).fill(1, 100, 4<<10).fill(1, 1, 100<<10)
		unread := p.budget.Clients.Responses.ForceReserve(int(p.budget.Clients.Responses.Size()))
		if res, err := p.await(p.request(0, 1<<20)); err != nil || res.Slice.Len() == 0 || res.Slice.Len() > smallBytes {
			t.Errorf("%d bytes: %v", res.Slice.Len(), err)
		}
		began := time.Now()
		time.AfterFunc(time.Second, unread.Release)
		if res, err := p.await(p.request(100, 1<<20)); err != nil || res.End != 101 || time.Since(began) < time.Second {
			t.Errorf("the large batch came after %v, up to %d: %v", time.Since(began), res.End, err)
		}
	})
}

// Redpanda's issue 7193, at a sixteenth of the size: 500 readers, and room for 24 blocks.
func TestManyReadersDoNotThrashTheCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const cacheBytes = 2 << 20
		r := newFixture(t, cacheBytes)
		var parts []*part
		for i := range int32(500) {
			parts = append(parts, r.part(i, 64<<10).fill(2, 2, 16<<10))
		}
		r.faults.SetFault(objstoretest.Fault{Delay: 30 * time.Millisecond})
		var readers sync.WaitGroup
		for _, p := range parts {
			readers.Go(func() {
				p.consume(p.request(0, 20<<10), func() {
					if used := r.budget.StoreCache.Used(); used > cacheBytes {
						t.Errorf("the cache has %d bytes", used)
					}
					time.Sleep(300 * time.Millisecond)
				})
			})
		}
		readers.Wait()
		if got, need := r.faults.BytesTransferred(objstore.OpGet), 500*parts[0].bytes(); got > need*11/10 {
			t.Errorf("loaded %d bytes for %d", got, need)
		}
	})
}

func TestDepartedReadersPinTheCacheForAtMostTenSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, 1)
		gone, next := r.part(0, 0).fill(1, 2, 10), r.part(1, 0).fill(1, 1, 10)
		_, _ = r.Read(gone.log(), gone.request(0, 1))
		synctest.Wait()
		began := time.Now()
		next.consume(next.request(0, 1), func() {})
		if took := time.Since(began); took != pinTime {
			t.Errorf("the next reader waited %v", took)
		}
	})
}

func TestAReaderThatNeverWaitsMakesProgressWhileThePointerChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFixture(t, 1).part(0, 256).fill(3, 2, 200)
		p.faults.SetFault(objstoretest.Fault{Delay: 2 * time.Second}, objstore.OpGet)
		for from, polls := int64(0), 0; from < 6; polls++ {
			res, err := p.Read(p.log(), p.request(from, 1<<20))
			from = max(from, res.End)
			if err != nil || polls > 100 {
				t.Fatalf("at offset %d after %d polls: %v", from, polls, err)
			}
			time.Sleep(time.Second)
			p.fill(1, 1, 10)
		}
	})
}

func TestReadAheadHidesTheStoresLatency(t *testing.T) {
	for name, c := range map[string]struct{ dataObjects, batches int }{"large pieces": {3, 256}, "small pieces": {96, 8}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newFixture(t, 128<<20).part(0, 0).fill(c.dataObjects, c.batches, 63<<10)
				p.faults.SetFault(objstoretest.Fault{Delay: 30 * time.Millisecond})
				q := p.request(0, 1<<20)
				q.LocalStart = 200
				for q.From < 200 { // read-ahead has reached its full window by then
					res, err := p.await(q)
					p.must(err)
					q.From = res.End
				}
				if ahead := p.faults.BytesTransferred(objstore.OpGet) - q.From*int64(len(p.batches[0])); ahead > rangeBytes {
					t.Errorf("loaded %d bytes that the log has", ahead)
				}
				res, err := p.await(p.request(q.From, rangeBytes))
				p.must(err)
				time.Sleep(time.Second)
				if ahead := p.faults.BytesTransferred(objstore.OpGet) - res.End*int64(len(p.batches[0])); ahead > aheadBytes {
					t.Errorf("loaded %d bytes ahead", ahead)
				}
				time.Sleep(2 * idleTime)
				began := time.Now()
				p.consume(p.request(0, 1<<20), func() {})
				if rate := float64(p.bytes()) / time.Since(began).Seconds(); rate < 100e6 {
					t.Errorf("%.0f MB/s", rate/1e6)
				}
			})
		})
	}
}

func TestRateLimitThrottlesLoads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFixture(t, 1<<20).part(0, 10<<10).fill(20, 10, 1<<10)
		p.SetFetchRateLimit(p.bytes() / 20)
		began := time.Now()
		p.consume(p.request(0, 1<<20), func() {})
		if took := time.Since(began); took < 17*time.Second || took > 21*time.Second {
			t.Errorf("20 seconds' worth took %v", took)
		}
	})
}

// KAFKA-16780.
func TestAnAbortFarAheadIsFoundWithFewRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFixture(t, 1<<20).part(0, 0)
		long := files.AbortedTxn{ProducerID: 7, First: 1, Last: 201}
		for i := range int64(101) {
			p.batch(10, 1)
			p.batch(10, 1)
			aborted := files.AbortedTxn{ProducerID: 8, First: 2 * i, Last: 2*i + 1}
			if i == 100 {
				aborted = long
			}
			p.put(p.batches[2*i:], aborted)
		}
		p.commit(p.next)
		q := p.request(10, 1)
		q.ReadCommitted = true
		res, err := p.await(q)
		want := []files.AbortedTxn{{ProducerID: 8, First: 10, Last: 11}, long}
		if err != nil || !slices.Equal(res.Aborted, want) || res.AbortedBelow != math.MaxInt64 {
			t.Errorf("aborted %v through %d: %v", res.Aborted, res.AbortedBelow, err)
		}
		if n := p.faults.RequestCount(objstore.OpGet); n != 4 { // the catalog, two indexes, the records
			t.Errorf("%d requests", n)
		}
	})
}

func TestAbortMarkerDeletedLocallyIsFoundInTheArchive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFixture(t, 1<<20).part(0, 0).fill(1, 2, 10)
		p.commit(1) // a transaction is open
		q := p.request(0, 1<<20)
		q.ReadCommitted = true
		if res, err := p.await(q); err != nil || res.AbortedBelow != 2 {
			t.Fatalf("aborted transactions are known through %d: %v", res.AbortedBelow, err)
		}
		p.batch(10, 1)
		txn := files.AbortedTxn{ProducerID: 7, First: 1, Last: 2}
		p.put(p.batches[2:], txn)
		p.commit(3)
		q.LocalStart = 3
		if res, err := p.await(q); err != nil || !slices.Equal(res.Aborted, []files.AbortedTxn{txn}) {
			t.Errorf("aborted %v: %v", res.Aborted, err)
		}
	})
}

func TestMissingDataObjectIsLookedUpInTheCurrentCatalog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFixture(t, 1<<20).part(0, 0).fill(3, 2, 10)
		_, err := p.await(p.request(0, 1))
		p.must(err)
		for _, obj := range p.catalog.DataObjects { // as if the objects were merged and then deleted
			p.faults.SetRawObject(p.key(obj), nil)
		}
		p.catalog.DataObjects = nil
		p.put(p.batches)
		p.commit(p.next)
		p.consume(p.request(0, 1), func() {})
	})
}

func TestReplacedLogIsNotServedFromStaleCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, 1<<20)
		old := r.part(0, 0).fill(2, 2, 10)
		old.consume(old.request(0, 1), func() {})
		replaced := r.part(0, 0).fill(2, 2, 20)
		replaced.epoch++
		replaced.consume(replaced.request(0, 1), func() {})
	})
}

func TestFailedReadReturnsAnErrorOncePerSecondAndSkipsNothing(t *testing.T) {
	flip := func(key func(*part) string, at int) func(*part) {
		return func(p *part) {
			object := p.faults.RawObject(key(p))
			object[(at+len(object))%len(object)] ^= 1
			p.faults.SetRawObject(key(p), object)
		}
	}
	obj := func(p *part) string { return p.key(p.catalog.DataObjects[1]) }
	catalog := func(p *part) string { return archive.CatalogKey(p.id, p.pointers[p.id].Catalog) }
	for name, c := range map[string]struct {
		harm     func(*part)
		wantText string
	}{
		"an outage":         {func(p *part) { p.faults.SetFault(objstoretest.Fault{Err: objstoretest.ErrUnavailable}) }, "away"},
		"a missing piece":   {func(p *part) { p.faults.SetRawObject(obj(p), nil) }, ".piece: no such object"},
		"a missing catalog": {func(p *part) { p.faults.SetRawObject(catalog(p), nil) }, ".catalog: no such object"},
		"a changed offset":  {flip(obj, 7), ".piece cannot be used"},
		"a changed index":   {flip(obj, -9), ".piece cannot be used"},
		"a changed catalog": {flip(catalog, -9), ".catalog cannot be used"},
		"a later start": {func(p *part) {
			p.catalog.Start, p.catalog.DataObjects = 4, p.catalog.DataObjects[2:]
			p.commit(6)
		}, "but not offset 2"},
		"a cleared pointer":  {func(p *part) { delete(p.pointers, p.id) }, "does not contain the location"},
		"an earlier pointer": {func(p *part) { p.catalog.DataObjects, p.next = p.catalog.DataObjects[:1], 2; p.commit(2) }, "but not offset 2"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newFixture(t, 1<<20).part(0, 0).fill(3, 2, 10)
				q, pointer, saved := p.request(2, 1<<20), p.pointers[p.id], map[string][]byte{}
				for _, name := range p.faults.ObjectNames() {
					saved[name] = p.faults.RawObject(name)
				}
				c.harm(p)
				for range 3 {
					began := time.Now()
					res, err := p.await(q)
					if err == nil || !strings.Contains(err.Error(), c.wantText) || time.Since(began) < time.Second {
						t.Fatalf("after %v: up to offset %d, %v", time.Since(began), res.End, err)
					}
				}
				p.faults.SetFaultFunc(nil)
				for name, object := range saved {
					p.faults.SetRawObject(name, object)
				}
				p.pointers[p.id] = pointer
				p.consume(q, func() {})
			})
		})
	}
}

func TestEachWaitingReaderGetsLostObjectError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFixture(t, 1<<20).part(0, 0).fill(3, 2, 10)
		q := p.request(2, 1<<20)
		p.faults.SetFault(objstoretest.Fault{Err: objstoretest.ErrUnavailable})
		if res, err := p.await(q); err == nil || res.Lost {
			t.Errorf("an outage gives %+v, %v", res, err)
		}
		p.faults.SetFaultFunc(nil)
		p.faults.SetRawObject(p.key(p.catalog.DataObjects[1]), nil)
		_, _ = p.await(q)
		for q.Reader = 1; q.Reader < 4; q.Reader++ {
			if res, err := p.Read(p.log(), q); err == nil || !res.Lost {
				t.Errorf("reader %d gets %+v, %v", q.Reader, res, err)
			}
		}
		time.Sleep(2 * errorInterval)
		if _, err := p.Read(p.log(), q); err != nil {
			t.Errorf("a later reader gets the old error: %v", err)
		}
	})
}

func TestFailedReadLogsTopicIDAsText(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFixture(t, 1<<20).part(0, 0).fill(3, 2, 10)
		var log strings.Builder
		p.o.Logger = slog.New(slog.NewJSONHandler(&log, nil))
		p.faults.SetFault(objstoretest.Fault{Err: objstoretest.ErrUnavailable})
		_, err := p.await(p.request(2, 1<<20))
		synctest.Wait()
		if want := `"topic_id":"` + p.id.Topic.String(); err == nil || !strings.Contains(log.String(), want) {
			t.Errorf("after %v, the log has %s, want %s", err, log.String(), want)
		}
	})
}

func TestTimestampSearchesMatchTheRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(1, 2))
		p := scattered(newFixture(t, 32<<10), random)
		var offsets, times []int64
		for _, b := range p.batches {
			first, last := b.BaseTimestamp(), secondTimestamp(t, b)
			offsets, times = append(offsets, b.BaseOffset(), b.LastOffset()), append(times, first, last)
		}
		for range 300 {
			q := replica.RemoteRange{
				RemoteLog: p.log(), Start: p.batches[random.IntN(len(p.batches))].BaseOffset(), LocalStart: p.next,
				Before: random.Int64N(2 * p.next),
			}
			from, _ := slices.BinarySearch(offsets, q.Start)
			if got, err := p.MaxTimestamp(t.Context(), q, -1); err != nil || got != slices.Max(times[from:]) {
				t.Fatalf("from %d: largest time %d, want %d: %v", q.Start, got, slices.Max(times[from:]), err)
			}
			ts, want := random.Int64N(p.next+400), int64(-1)
			if i := slices.IndexFunc(times[from:], func(x int64) bool { return x >= ts }); i >= 0 && offsets[from+i] < q.Before {
				want = offsets[from+i]
			}
			at, found, err := p.OffsetForTime(t.Context(), q, ts)
			if err != nil || found != (want >= 0) || found && at.Offset != want {
				t.Fatalf("time %d in %+v: %+v, want offset %d: %v", ts, q, at, want, err)
			}
		}
	})
}

func TestOnlySearchesThatNeedTheStoreFailDuringAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFixture(t, 1<<20).part(0, 0).fill(2, 5, 10)
		p.faults.SetFault(objstoretest.Fault{Err: objstoretest.ErrUnavailable})
		q := replica.RemoteRange{RemoteLog: p.log(), LocalStart: 10, Before: 20}
		if _, found, err := p.OffsetForTime(t.Context(), q, 10); found || err != nil {
			t.Errorf("a time after the archive: %v, %v", found, err)
		}
		if _, _, err := p.OffsetForTime(t.Context(), q, 9); !errors.Is(err, objstoretest.ErrUnavailable) {
			t.Errorf("a time in the archive: %v", err)
		}
		q.LocalStart = 11
		if _, _, err := p.OffsetForTime(t.Context(), q, 10); err == nil {
			t.Error("the search passed over offsets that are nowhere")
		}
	})
}

// BenchmarkOneReader reads 128 MiB from a directory, as a consumer with default settings does.
func BenchmarkOneReader(b *testing.B) {
	store := objstore.New(objstore.NewDirBackend(b.TempDir()), objstore.Options{})
	p := newFixtureWithStore(b, store, 32<<20).part(0, 0).fill(2, 4096, 16<<10)
	b.SetBytes(p.bytes())
	p.batches = nil
	b.ReportAllocs()
	for b.Loop() {
		for from := int64(0); from < p.next; {
			res, err := p.await(p.request(from, 1<<20))
			p.must(err)
			from = res.End
		}
	}
}

func TestNewerFindsOnlyCatalogsWrittenSincePointerCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, 1<<20)
		p, other := r.part(1, 1024).fill(1, 1, 10), r.part(10, 1024)
		for index, want := range []bool{true, false} { // the catalog's stamp has index 0
			than := metadata.ArchivePointer{Committed: metadata.ArchiveVersion{Generation: 1, Index: uint64(index)}}
			newer, err := r.HasNewerCatalog(t.Context(), p.id, than)
			elsewhere, _ := r.HasNewerCatalog(t.Context(), other.id, than)
			if newer != want || elsewhere || err != nil {
				t.Errorf("since index %d: %t, in another partition %t, %v", index, newer, elsewhere, err)
			}
		}
	})
}
