package repair

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/files"
)

var id = metadata.PartitionID{Topic: uuid.UUID{1}}

// fixture is a controller in a synctest bubble. The topic t has one partition on brokers 1 and 2,
// with data objects of two offsets each.
type fixture struct {
	*Checker
	t           *testing.T
	store       *objstoretest.MemoryStore
	im          atomic.Pointer[metadata.Image]
	random      uint64
	dataObjects []archive.DataObject
	disk        map[string][]byte // the data objects that broker 2 can upload again; broker 1 is down
	stop        func()
}

func withFixture(t *testing.T, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		r := &fixture{t: t, store: objstoretest.NewMemoryStore(), disk: map[string][]byte{}, stop: func() {}}
		r.im.Store(metadata.EmptyImage())
		r.apply(metadata.SetClusterID{ID: uuid.UUID{7}})
		for _, broker := range []metadata.BrokerID{1, 2} {
			r.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: broker, Incarnation: uuid.UUID{byte(broker)}}})
		}
		r.apply(metadata.SetStoreOwnership{Next: metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: 1}})
		r.apply(metadata.CreateTopic{ID: id.Topic, Name: "t", Partitions: [][]metadata.BrokerID{{1, 2}}})
		r.store.SetRawObject(archive.OwnerKey, archive.ExpectedStoreOwner(r.im.Load()).Encode())
		r.elect()
		defer func() { r.stop() }()
		test(r)
	})
}

// elect replaces the controller with a new one that has no state.
func (r *fixture) elect() {
	r.stop()
	r.Checker = New(Options{
		Store: r.store, Repair: r.repair, Now: time.Now, RetryBackoff: time.Second, Logger: slog.New(slog.DiscardHandler),
		Image:     func(context.Context) (*metadata.Image, error) { return r.im.Load(), nil },
		Scan:      func(ctx context.Context) (backupstore.Listing, error) { return backupstore.ScanHeaders(ctx, r.store) },
		Compacted: func(*metadata.Image, string) bool { return false }, OnRepaired: func(int) {},
	})
	ctx, cancel := context.WithCancel(r.t.Context())
	go r.Run(ctx)
	synctest.Wait()
	r.stop = func() {
		cancel()
		synctest.Wait()
	}
}

func (r *fixture) repair(_ context.Context, to metadata.BrokerID, m archive.RepairRequest) (repaired []metadata.ObjectName, _ error) {
	if to == 1 {
		return nil, objstoretest.ErrUnavailable
	}
	for _, name := range m.DataObjects {
		if key := archive.DataObjectKey(id, name); r.disk[key] != nil {
			r.store.SetRawObject(key, r.disk[key])
			repaired = append(repaired, name)
		}
	}
	return repaired, nil
}

func (r *fixture) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *fixture) apply(c metadata.Command) {
	im, _, err := r.im.Load().Apply(r.im.Load().Index()+1, c)
	r.must(err)
	r.im.Store(im)
}

func (r *fixture) name() metadata.ObjectName {
	r.random++
	return archive.NewObjectName(r.im.Load(), r.random)
}

func (r *fixture) pointer() metadata.ArchivePointer {
	return metadata.ArchivesOf(r.im.Load()).Pointer(id.Topic, 0)
}

func (r *fixture) key(obj int) archive.ObjectKey {
	return archive.ObjectKey{Kind: archive.KindDataObject, Partition: id, Name: r.dataObjects[obj].Name}
}

// upload adds n data objects with one catalog.
func (r *fixture) upload(n int) {
	for range n {
		var builder archive.DataObjectBuilder
		b := batch.NewGapFiller(int64(2*len(r.dataObjects)), int64(2*len(r.dataObjects)+2), 0)
		r.must(builder.Add(b))
		obj, index := builder.Finish(id, r.name(), nil)
		r.store.SetRawObject(archive.DataObjectKey(id, obj.Name), append(b, index...))
		r.dataObjects = append(r.dataObjects, obj)
	}
	c, name := archive.Catalog{End: int64(2 * len(r.dataObjects)), DataObjects: r.dataObjects, Epochs: []files.EpochStart{{}}}, r.name()
	object, next, err := c.Encode(id, name)
	r.must(err)
	r.store.SetRawObject(archive.CatalogKey(id, name), object)
	r.apply(metadata.CommitArchives{Generation: 1, Entries: []metadata.ArchiveCommit{
		{PartitionID: id, Previous: r.pointer().Committed, Pointer: next},
	}})
}

func (r *fixture) newBackup() *archive.Backup {
	now := time.Now().UnixMilli()
	return &archive.Backup{
		Image: r.im.Load(),
		Name:  r.name(), Cluster: r.im.Load().ClusterID(), TimeMillis: now, ExpiresMillis: now + 1<<30,
	}
}

func (r *fixture) backUp() string {
	p := r.newBackup()
	object, err := p.Encode()
	r.must(err)
	r.store.SetRawObject(archive.BackupKey(p.Name), object)
	return archive.FormatObjectName(p.Name)
}

func (r *fixture) flip(key string, at int) {
	object := r.store.RawObject(key)
	object[at] ^= 1
	r.store.SetRawObject(key, object)
}

func (r *fixture) status() (s kctlmsg.BackupStatus) {
	r.FillBackupStatus(r.im.Load(), &s)
	return s
}

func (r *fixture) runCheck(depth CheckDepth) kctlmsg.BackupStatus {
	<-r.RequestCheck(depth)
	return r.status()
}

func (r *fixture) wantLost(s kctlmsg.BackupStatus, offsets string) {
	r.t.Helper()
	if s.LostPartitions != 1 || !strings.HasPrefix(s.Lost[0].Text, "t-0 is missing offsets "+offsets+":") {
		r.t.Fatalf("the status is %+v, want the offsets %s", s, offsets)
	}
	if notes := r.IncompleteBackupReasons(r.newBackup()); len(notes) != 1 || notes[0] != s.Lost[0].Note {
		r.t.Errorf("a new backup lacks %v", notes)
	}
}

func TestAnyReplicaRepairsAndRemainingLossesAreReported(t *testing.T) {
	withFixture(t, func(r *fixture) {
		r.upload(1)
		first := r.backUp()
		r.upload(5)
		second := r.backUp()
		if s := r.runCheck(CheckDepthListAndSample); s.LastGood != second || s.SampledMs == 0 {
			t.Fatalf("the status is %+v", s)
		}
		kept := map[string][]byte{}
		for _, i := range []int{1, 2, 3, 5} {
			kept[r.key(i).String()] = r.store.RawObject(r.key(i).String())
			r.store.SetRawObject(r.key(i).String(), nil)
		}
		r.disk[r.key(3).String()] = kept[r.key(3).String()]
		s := r.runCheck(CheckDepthListAndSample)
		r.wantLost(s, "2 to 5, 10 to 11")
		if s.LastGood != first || s.CorruptBackups != 1 || s.Lost[0].End != 12 || !s.Lost[0].RepairFailed {
			t.Errorf("the status is %+v", s)
		}
		for key, object := range kept { // as if recovered from the bucket's object versions
			r.store.SetRawObject(key, object)
		}
		time.Sleep(time.Minute)
		if s := r.status(); s.LastGood != second || s.Lost != nil {
			t.Errorf("with the objects back, the status is %+v", s)
		}
	})
}

func TestReportedCorruptionSurvivesControllerChange(t *testing.T) {
	withFixture(t, func(r *fixture) {
		r.upload(20 * sampleObjects)
		name := r.backUp()
		r.runCheck(CheckDepthListAndSample)
		key := r.key(7).String()
		object := r.store.RawObject(key)
		r.flip(key, 30)
		hold := make(chan struct{})
		r.store.SetFault(objstoretest.Fault{Hold: hold})
		r.ReportLostObjects(metadata.ObjectName{}, []archive.ObjectKey{r.key(7), r.key(8)})
		if s := r.status(); s.LastGoodMs != -1 {
			t.Errorf("before the report is looked at, the status is %+v", s)
		}
		close(hold)
		r.wantLost(r.runCheck(CheckDepthSuspectPartitions), "14 to 15")

		r.elect()
		if s := r.status(); s.LastGoodMs != -1 || len(r.IncompleteBackupReasons(r.newBackup())) != 1 {
			t.Errorf("before its first look, a controller reports %+v", s)
		}
		s := r.runCheck(CheckDepthSuspectPartitions)
		r.wantLost(s, "14 to 15")
		if s.LastGoodMs != 0 {
			t.Errorf("the status is %+v", s)
		}
		r.store.SetRawObject(key, object)
		if s := r.runCheck(CheckDepthSuspectPartitions); s.LastGood != name || r.store.RawObject(archive.CorruptionMarkKey(r.key(7))) != nil {
			t.Errorf("with the object back, its mark stays or the status is %+v", s)
		}
	})
}

func TestCheckOfIntactStoreMakesFewRequests(t *testing.T) {
	withFixture(t, func(r *fixture) {
		r.upload(20 * sampleObjects)
		r.backUp()
		r.runCheck(CheckDepthListAndSample)
		gets, lists := r.store.RequestCount(objstore.OpGet), r.store.RequestCount(objstore.OpList)
		r.runCheck(CheckDepthListAndSample)
		time.Sleep(24 * time.Hour)
		gets, lists = r.store.RequestCount(objstore.OpGet)-gets, r.store.RequestCount(objstore.OpList)-lists
		if gets < sampleObjects || gets > sampleObjects+4 || lists != 2 || r.store.RequestCount(objstore.OpPut) > 0 {
			t.Errorf("%d GETs, %d listings and %d PUTs", gets, lists, r.store.RequestCount(objstore.OpPut))
		}
	})
}

func TestCatalogLostWithADataObjectIsRebuiltWithPlaceholder(t *testing.T) {
	withFixture(t, func(r *fixture) {
		r.upload(3)
		r.store.SetRawObject(archive.CatalogKey(id, r.pointer().Catalog), nil)
		r.flip(r.key(1).String(), len(r.store.RawObject(r.key(1).String()))-12)
		r.wantLost(r.runCheck(CheckDepthListAndSample), "2 to 3")
		r.elect()
		r.wantLost(r.runCheck(CheckDepthListAndSample), "2 to 3")

		c, err := storereader.PartitionReader{Store: r.store, ID: id}.ReadCatalog(r.t.Context(), r.pointer().Catalog)
		r.must(err)
		r.upload(0) // any commit makes the corrupt object old enough for garbage collection
		garbage, err := archive.NewGCLiveSet(r.im.Load()).DeletableObjects(id, []archive.ObjectKey{r.key(1)},
			func(metadata.ObjectName) (*archive.Catalog, error) { return c, nil })
		if err != nil || len(garbage) > 0 {
			t.Errorf("what may be the last copy is garbage: %v, %v", garbage, err)
		}
	})
}

func TestOwnerObjectIsRewrittenOnlyIfOwnershipIsVerified(t *testing.T) {
	later := archive.CatalogKey(id, metadata.ObjectName{Generation: 2})
	for name, c := range map[string]struct {
		change   func(*fixture)
		wantText string
	}{
		"it is missing": {change: func(r *fixture) { r.store.SetRawObject(archive.OwnerKey, nil) }},
		"it is damaged": {change: func(r *fixture) { r.flip(archive.OwnerKey, 20) }},
		"another cluster has written there": {func(r *fixture) {
			r.store.SetRawObject(archive.OwnerKey, nil)
			r.store.SetRawObject(later, []byte("x"))
		}, "written by another cluster, or by this cluster before"},
		"the store is empty": {func(r *fixture) {
			r.must(r.store.Delete(r.t.Context(), r.store.ObjectNames()...))
		}, "no recorded owner, and contains none"},
	} {
		withFixture(t, func(r *fixture) {
			r.upload(1)
			r.backUp()
			r.runCheck(CheckDepthListAndSample)
			c.change(r)
			before := r.store.ObjectNames()
			s, err := r.runCheck(CheckDepthSuspectPartitions), storereader.CheckOwner(r.t.Context(), r.store, r.im.Load())
			rejected := s.LastGoodMs == -1 && strings.Contains(s.CheckError, c.wantText) && slices.Equal(r.store.ObjectNames(), before)
			if c.wantText == "" && (err != nil || s.LastGoodMs <= 0) || c.wantText != "" && !rejected {
				t.Errorf("%s: the status is %+v, and the check of the owner gives %v", name, s, err)
			}
		})
	}
}

func TestMissingEncryptionKeyIsReportedAsTheCause(t *testing.T) {
	withFixture(t, func(r *fixture) {
		r.upload(2)
		r.backUp()
		r.store.SetFaultFunc(func(q objstoretest.Request) (f objstoretest.Fault) {
			if q.Op == objstore.OpGet && q.Name == r.key(0).String() {
				f.Err = objstore.ErrWrongEncryptionKey
			}
			return f
		})
		s := r.runCheck(CheckDepthListAndSample)
		r.wantLost(s, "0 to 1")
		if !s.Lost[0].KeyMissing || !strings.Contains(s.Lost[0].Text, "karst.store.key") {
			t.Errorf("the loss is %+v", s.Lost[0])
		}
	})
}
