package upload

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/replica/replicatest"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
)

const (
	dataObjectBytes = 16 << 10
	interval        = 5 * time.Second

	tiered    = "remote.storage.enable=true"
	keepsNone = "local.retention.ms=1"
	backedUp  = "karst.backup=true"
	compacted = "cleanup.policy=compact"
	rolling   = "segment.ms=1000" // a write after a pause begins a segment
)

var topicID = uuid.UUID{7}

// fixture is broker 1 with in-memory logs and store, and a fake metadata log. It runs in a synctest
// bubble, and records wait a minute for an upload.
type fixture struct {
	*Uploader
	t      *testing.T
	disk   *vfs.Mem
	dirs   *storage.Dirs
	set    *replica.Set
	store  *objstoretest.MemoryStore
	starts byte
	stop   func()

	minInterval time.Duration // takes effect at the next restart
	recordAge   time.Duration // how old the timestamps of new records are
	suspected   atomic.Int32

	mu        sync.Mutex
	im        *metadata.Image
	proposals []time.Time
	// around, if set, wraps each proposal of the uploader, so that a test can delay or fail it.
	around func(propose func() error) error
}

func withFixture(t *testing.T, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		r := &fixture{t: t, im: metadata.EmptyImage(), disk: vfs.NewMem(1), store: objstoretest.NewMemoryStore()}
		r.start()
		t.Cleanup(func() { r.stop() })
		test(t, r)
	})
}

func (r *fixture) start() {
	quiet := slog.New(slog.DiscardHandler)
	r.dirs = replicatest.OpenDirs(r.t, storage.DirsOptions{
		FS: r.disk, RetentionInterval: interval, Cleaner: storage.CleanerOptions{Threads: 1, DedupeBytes: 1 << 16},
	})
	owner := &StoreOwnerChecker{Store: r.store, Image: r.image, Interval: interval, Logger: quiet}
	r.set = replica.NewSet(replica.Options{
		BrokerID: 1, Dirs: r.dirs, Logger: quiet, OwnsStore: func() bool { return owner.HaltReason() == nil },
		// Only uploads ask for a sync.
		Static: map[string]string{"karst.flush.interval.ms": "0", "karst.durability": "cache"},
	})
	r.elect()
	if r.starts == 1 {
		r.claim(1)
	}
	r.Uploader = New(Options{
		Self: 1, Store: r.store, Owner: owner, Replicas: r.set, Propose: r.propose, Image: r.image,
		Config: config.Archive{
			DataObjectBytes: dataObjectBytes, BlockBytes: 1024, UploadInterval: time.Minute, TaskInterval: interval,
			CopyBytesPerSecond: math.MaxInt64,
		},
		RetentionCheck: r.minInterval, OnLostObject: func(archive.ObjectKey) { r.suspected.Add(1) },
		Memory: memory.New(memory.Options{Cache: 1}), Wall: time.Now, Now: time.Now,
		Logger: quiet, Registry: prometheus.NewRegistry(),
	})
	stops := []func(){testkit.Run(r.t, r.dirs.Run), testkit.Run(r.t, owner.Run), testkit.Run(r.t, r.Run)}
	r.stop = func() {
		for _, stop := range slices.Backward(stops) {
			stop()
		}
		r.must(r.dirs.Close())
	}
	synctest.Wait()
}

func (r *fixture) restart(meanwhile func()) {
	r.stop()
	meanwhile()
	r.start()
}

func (r *fixture) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *fixture) image() *metadata.Image { return r.set.Image() }

// apply fakes the metadata log: it applies a command to the image and to the replicas.
func (r *fixture) apply(c metadata.Command) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	im, delta, applyErr := r.im.Apply(r.im.Index()+1, c)
	r.im = im
	return errors.Join(applyErr, r.set.Apply(context.Background(), im, delta))
}

func (r *fixture) propose(_ context.Context, c metadata.Command) error {
	r.mu.Lock()
	r.proposals = append(r.proposals, time.Now())
	around := r.around
	r.mu.Unlock()
	if around == nil {
		return r.apply(c)
	}
	return around(func() error { return r.apply(c) })
}

func (r *fixture) intercept(around func(propose func() error) error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.around = around
}

func (r *fixture) change(c metadata.Command) { r.t.Helper(); r.must(r.apply(c)) }

func (r *fixture) claim(generation uint32) {
	r.store.SetRawObject(archive.OwnerKey, archive.StoreOwner{Generation: generation}.Encode())
	r.change(metadata.SetStoreOwnership{
		Previous: metadata.ArchivesOf(r.image()).Ownership(),
		Next:     metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: generation},
	})
}

// elect makes broker 1 lead its partitions in a new epoch.
func (r *fixture) elect() {
	r.starts++
	r.change(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{r.starts}}})
}

func settings(pairs []string) map[string]string {
	values := map[string]string{}
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		values[name] = value
	}
	return values
}

// create makes the one topic, t.
func (r *fixture) create(partitions int, pairs ...string) {
	c := metadata.CreateTopic{ID: topicID, Name: "t", Configs: settings(pairs)}
	for range partitions {
		c.Partitions = append(c.Partitions, []metadata.BrokerID{1})
	}
	r.change(c)
}

func (r *fixture) alter(pairs ...string) {
	topic := metadata.Resource{Type: metadata.ResourceTopic, Name: "t"}
	r.change(metadata.SetConfigs{Resource: topic, Set: settings(pairs)})
}

// part is a partition of t, and all that was appended to it.
type part struct {
	*fixture
	*replica.Partition
	id      metadata.PartitionID
	written []byte
}

func (r *fixture) part(index int32) *part {
	p, err := r.set.ByID(topicID, index)
	r.must(err)
	return &part{fixture: r, Partition: p, id: metadata.PartitionID{Topic: topicID, Partition: index}}
}

func (p *part) epoch() metadata.LeaderEpoch {
	_, epoch := p.Leader()
	return epoch
}

func (p *part) log() commitlog.UploadSource {
	log, err := p.LeaderLog(p.epoch())
	p.must(err)
	return log
}

// append writes a batch of one record, and returns its offset. A nil value is a tombstone.
func (p *part) append(o batch.BuilderOptions, key string, value []byte) int64 {
	p.t.Helper()
	w := batch.NewBuilder(o)
	p.must(w.Append(batch.Record{Key: []byte(key), Value: value, Timestamp: time.Now().Add(-p.recordAge).UnixMilli()}))
	b, err := w.Build()
	p.must(err)
	a, err := p.Append(b, replica.AppendOptions{Acks: -1, Now: time.Now(), Records: 1})
	p.must(err)
	p.written = append(p.written, b...) // the log has stamped it
	return a.First
}

// write appends n batches of about 1 KiB, so that 16 fill a data object.
func (p *part) write(n int) {
	p.t.Helper()
	for range n {
		p.append(batch.BuilderOptions{}, "k", make([]byte, 960))
	}
}

func (p *part) pointer() metadata.ArchivePointer {
	return metadata.ArchivesOf(p.image()).Pointer(topicID, p.id.Partition)
}

func (p *part) stored() storereader.PartitionReader {
	return storereader.PartitionReader{Store: p.store.Client, ID: p.id}
}

func (p *part) catalog() *archive.Catalog {
	p.t.Helper()
	c, err := p.stored().ReadCatalog(p.t.Context(), p.pointer().Catalog)
	p.must(err)
	return c
}

// archived returns the batches of all data objects.
func (p *part) archived() (all []byte) {
	p.t.Helper()
	cursor := p.stored().OpenCursor(p.catalog(), 0)
	for {
		batches, err := cursor.Next(p.t.Context())
		if err == io.EOF {
			return all
		}
		p.must(err)
		all = append(all, batches...)
	}
}

// checkArchived checks that the archive is exactly what was written, and that garbage collection
// may delete all other objects of the partition.
func (p *part) checkArchived() {
	p.t.Helper()
	if !p.pointer().Exists() {
		p.t.Fatalf("nothing is archived: %+v", p.state())
	}
	if got := p.archived(); string(got) != string(p.written) {
		p.t.Fatalf("the archive has %d bytes that differ from the %d written: %+v", len(got), len(p.written), p.state())
	}
	if synced := p.log().SyncedEnd(); p.pointer().End > synced {
		p.t.Errorf("a power cut would take the log back to offset %d, below the pointer %+v", synced, p.pointer())
	}
	if strays := p.uncollectable(); len(strays) > 0 {
		p.t.Errorf("no sweep would delete %v", strays)
	}
}

// uncollectable returns the objects that the current catalog does not need, but that are too new for
// garbage collection to delete.
func (p *part) uncollectable() (names []string) {
	pointer := p.pointer()
	needed := map[metadata.ObjectName]bool{pointer.Catalog: true}
	if pointer.Exists() {
		for _, obj := range p.catalog().DataObjects {
			needed[obj.Name] = true
		}
	}
	for _, name := range p.store.ObjectNames() {
		key, _ := archive.ParseObjectKey(name)
		if strings.HasPrefix(name, archive.PartitionPrefix(p.id)) && !needed[key.Name] &&
			key.Name.Compare(pointer.Committed) >= 0 {
			names = append(names, name)
		}
	}
	return names
}

func (p *part) state() kctlmsg.ArchivedPartition {
	return p.Status(kctlmsg.DescribeArchiveRequest{Topic: "t"}).Topics[0].Partitions[p.id.Partition]
}

// pass lets at least d of the bubble's time pass, and returns between two scans of the uploader.
func pass(d time.Duration) {
	time.Sleep(d)
	time.Sleep(interval*3/2 - time.Duration(time.Now().UnixNano())%interval)
	synctest.Wait()
}

// fillDisk makes the disk so small that the given bytes reach into its reserve.
func (r *fixture) fillDisk(used int64) {
	r.dirs.SetLimits(storage.DirsLimits{Reserve: storage.DiskReserve{MaxBytes: used * 5 / 4}})
	r.disk.SetCapacity(2 * used)
}
