package backupstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/files"
)

// fixture is a cluster's image and store, with the topic "t".
type fixture struct {
	t           *testing.T
	store       *objstoretest.MemoryStore
	im          *metadata.Image
	random      uint64
	dataObjects map[int32][]archive.DataObject
	batches     int // in each data object
}

var ours, theirs = uuid.UUID{7}, uuid.UUID{8}

func inT(partition int32) metadata.PartitionID {
	return metadata.PartitionID{Topic: uuid.UUID{1}, Partition: partition}
}

func newFixture(t *testing.T, partitions int, settings map[string]string) *fixture {
	r := &fixture{
		t: t, store: objstoretest.NewMemoryStore(), im: metadata.EmptyImage(),
		dataObjects: map[int32][]archive.DataObject{}, batches: 3,
	}
	r.apply(metadata.SetClusterID{ID: ours})
	r.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{9}}})
	r.must(ClaimEmptyStore(t.Context(), r.store, ours))
	r.apply(metadata.SetStoreOwnership{Next: metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: 1}})
	create := metadata.CreateTopic{ID: uuid.UUID{1}, Name: "t", Configs: settings}
	for range partitions {
		create.Partitions = append(create.Partitions, []metadata.BrokerID{1})
	}
	r.apply(create)
	return r
}

func (r *fixture) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *fixture) apply(c metadata.Command) {
	r.t.Helper()
	var err error
	r.im, _, err = r.im.Apply(r.im.Index()+1, c)
	r.must(err)
}

func (r *fixture) name() metadata.ObjectName {
	r.random++
	return archive.NewObjectName(r.im, r.random)
}

func (r *fixture) pointer(partition int32) metadata.ArchivePointer {
	return metadata.ArchivesOf(r.im).Pointer(uuid.UUID{1}, partition)
}

// upload adds a data object to a partition, and returns its key.
func (r *fixture) upload(partition int32) string {
	id, old := inT(partition), r.pointer(partition)
	var builder archive.DataObjectBuilder
	var object []byte
	for i := range int64(r.batches) {
		b := batch.NewGapFiller(old.End+i, old.End+i+1, 0)
		r.must(builder.Add(b))
		object = append(object, b...)
	}
	obj, index := builder.Finish(id, r.name(), nil)
	r.store.SetRawObject(archive.DataObjectKey(id, obj.Name), append(object, index...))
	r.dataObjects[partition] = append(r.dataObjects[partition], obj)
	c, name := archive.Catalog{End: obj.End, DataObjects: r.dataObjects[partition], Epochs: []files.EpochStart{{}}}, r.name()
	object, next, err := c.Encode(id, name)
	r.must(err)
	r.store.SetRawObject(archive.CatalogKey(id, name), object)
	r.apply(metadata.CommitArchives{Generation: 1, Entries: []metadata.ArchiveCommit{
		{PartitionID: id, Previous: old.Committed, Pointer: next},
	}})
	return archive.DataObjectKey(id, obj.Name)
}

func (r *fixture) backUp(partial bool) *archive.Backup {
	p := &archive.Backup{Image: r.im, Name: r.name(), Cluster: ours, Partial: partial}
	object, err := p.Encode()
	r.must(err)
	r.store.SetRawObject(archive.BackupKey(p.Name), object)
	return p
}

func (r *fixture) flip(key string, at int) {
	object := r.store.RawObject(key)
	object[(at+len(object))%len(object)] ^= 1
	r.store.SetRawObject(key, object)
}

// verify runs Verify to the end, and sums the results of all its steps.
func (r *fixture) verify(deep bool) (sum kctlmsg.VerifyBackupResponse, steps int) {
	r.t.Helper()
	for q := (kctlmsg.VerifyBackupRequest{Deep: deep}); steps == 0 || q.Next != ""; steps++ {
		a, err := Verify(r.t.Context(), r.store, q)
		r.must(err)
		sum.Backup, sum.Objects, sum.Bytes = a.Backup, sum.Objects+a.Objects, sum.Bytes+a.Bytes
		sum.Problems = append(sum.Problems, a.Problems...)
		q.Backup, q.Next = a.Backup.Name, a.Next
	}
	return sum, steps
}

func TestVerifyReportsMissingAndCorruptObjects(t *testing.T) {
	for _, c := range []struct {
		name       string
		corruption func(r *fixture, obj, catalog string) (key string)
		onlyDeep   bool
	}{
		{"a missing piece", func(r *fixture, p, _ string) string { r.store.SetRawObject(p, nil); return p }, false},
		{"a short piece", func(r *fixture, p, _ string) string { r.store.SetRawObject(p, r.store.RawObject(p)[1:]); return p }, false},
		{"a missing catalog", func(r *fixture, _, c string) string { r.store.SetRawObject(c, nil); return c }, false},
		{"a damaged catalog", func(r *fixture, _, c string) string { r.flip(c, -12); return c }, false},
		{"a damaged batch", func(r *fixture, p, _ string) string { r.flip(p, 100); return p }, true},
		{"a damaged index", func(r *fixture, p, _ string) string { r.flip(p, -12); return p }, true},
	} {
		r := newFixture(t, 2, nil)
		r.upload(0)
		obj := r.upload(1)
		r.upload(1)
		r.backUp(false)
		key := c.corruption(r, obj, archive.CatalogKey(inT(1), r.pointer(1).Catalog))
		for _, deep := range []bool{false, true} {
			a, _ := r.verify(deep)
			named := len(a.Problems) == 1 && a.Problems[0].Topic == "t" && strings.Contains(a.Problems[0].Text, key)
			if named != (deep || !c.onlyDeep) || a.Bytes != a.Backup.Bytes {
				t.Errorf("%s, deep %v: %+v", c.name, deep, a)
			}
		}
	}
}

func TestVerifyReadsEverythingOnceInManySteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, 40, nil)
		for i := range int32(100) {
			r.upload(i % 5 * (i % 10))
		}
		r.batches = 40_000 // three blocks
		last := r.upload(39)
		r.backUp(false)
		r.flip(last, 2_400_000)
		r.store.SetFault(objstoretest.Fault{Delay: 700 * time.Millisecond})
		a, steps := r.verify(true)
		if steps < 5 || a.Bytes != a.Backup.Bytes || a.Objects != int64(101+a.Backup.Partitions) || len(a.Problems) != 1 {
			t.Errorf("%d steps gave %+v", steps, a)
		}
	})
}

func TestVerifyFailsWhileStoreIsUnavailable(t *testing.T) {
	r := newFixture(t, 1, nil)
	obj := r.upload(0)
	r.backUp(false)
	r.store.SetFaultFunc(func(q objstoretest.Request) (f objstoretest.Fault) {
		if q.Name == obj {
			f.Err = objstoretest.ErrUnavailable
		}
		return f
	})
	if a, err := Verify(t.Context(), r.store, kctlmsg.VerifyBackupRequest{Deep: true}); !errors.Is(err, objstoretest.ErrUnavailable) {
		t.Errorf("got %+v, %v", a, err)
	}
}

func TestCorruptNewestBackupIsListedAndNotSkipped(t *testing.T) {
	r := newFixture(t, 1, nil)
	if _, err := Verify(t.Context(), r.store, kctlmsg.VerifyBackupRequest{}); !errors.As(err, new(*archive.NotFoundError)) {
		t.Errorf("an empty store gave %v", err)
	}
	good := r.backUp(false)
	r.upload(0)
	r.backUp(true)
	if a, _ := r.verify(false); a.Backup.Name != archive.FormatObjectName(good.Name) {
		t.Errorf("verified %+v, want the complete point", a.Backup)
	}
	key := archive.BackupKey(r.backUp(false).Name)
	r.flip(key, 90)
	list, err := List(t.Context(), r.store)
	if err != nil || len(list) != 3 || list[0].Partial || len(list[1].Lagging) != 1 ||
		!strings.Contains(list[2].Error, key) {
		t.Errorf("listed %+v, %v", list, err)
	}
	if _, err := Verify(t.Context(), r.store, kctlmsg.VerifyBackupRequest{}); err == nil || !strings.Contains(err.Error(), key) {
		t.Errorf("verify gave %v", err)
	}
}

// steppedStore is a store that holds each request until the test lets it proceed.
type steppedStore struct {
	objstore.Store
	turn chan struct{}
}

func (s steppedStore) Put(ctx context.Context, name string, b objstore.Body) error {
	<-s.turn
	return s.Store.Put(ctx, name, b)
}

func (s steppedStore) Get(ctx context.Context, name string) ([]byte, error) {
	<-s.turn
	return s.Store.Get(ctx, name)
}

func (s steppedStore) List(ctx context.Context, dir string, each func(objstore.Object) error) error {
	<-s.turn
	return s.Store.List(ctx, dir, each)
}

func (s steppedStore) Delete(ctx context.Context, names ...string) error {
	<-s.turn
	return s.Store.Delete(ctx, names...)
}

// CompareAndSwapOwner makes up to five requests. Each bit of order determines which of two clusters
// makes the next request.
func TestAtMostOneOfTwoClustersBecomesOwnerInAnyInterleaving(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for order := range 1 << 9 {
			store, clusters := objstoretest.NewMemoryStore(), []uuid.UUID{ours, theirs}
			turn, errs := []chan struct{}{make(chan struct{}), make(chan struct{})}, make([]error, 2)
			for i, id := range clusters {
				go func() {
					errs[i] = CompareAndSwapOwner(t.Context(), steppedStore{store, turn[i]},
						archive.StoreOwner{}, archive.StoreOwner{Cluster: id, Generation: 1})
				}()
			}
			for bit := range 9 {
				synctest.Wait()
				select {
				case turn[order>>bit&1] <- struct{}{}:
				default:
				}
			}
			for _, c := range turn {
				close(c)
				synctest.Wait()
			}
			if errs[0] != nil && errs[1] != nil { // both clusters have failed, so the next try wins
				errs[0] = ClaimEmptyStore(t.Context(), store, ours)
			}
			owner, err := storereader.ReadOwner(t.Context(), store)
			for i, id := range clusters {
				if err != nil || (errs[i] == nil) != (owner.Cluster == id) || len(store.ObjectNames()) != 1 {
					t.Fatalf("order %09b: errors %v, owner %v (%v), objects %v", order, errs, owner, err, store.ObjectNames())
				}
			}
		}
	})
}

func TestUnconfirmedOwnerWriteBlocksOtherClusters(t *testing.T) {
	store := objstoretest.NewMemoryStore()
	store.SetFaultFunc(func(q objstoretest.Request) (f objstoretest.Fault) {
		if q.Op == objstore.OpPut && q.Name == archive.OwnerKey {
			f.Err = objstoretest.ErrUnavailable
		}
		return f
	})
	first := ClaimEmptyStore(t.Context(), store, ours)
	store.SetFaultFunc(nil)
	second := ClaimEmptyStore(t.Context(), store, theirs)
	if again := ClaimEmptyStore(t.Context(), store, ours); first == nil || again != nil || len(store.ObjectNames()) != 1 ||
		!strings.Contains(fmt.Sprint(second), "delete the object claims/") {
		t.Errorf("the claims gave %v, %v and %v, and left %v", first, second, again, store.ObjectNames())
	}
}

func TestNonEmptyPrefixIsNotClaimedAutomatically(t *testing.T) {
	r := newFixture(t, 1, nil)
	r.must(ClaimEmptyStore(t.Context(), r.store, ours)) // as after a crash before the claim's commit
	r.upload(0)
	owner := r.store.RawObject(archive.OwnerKey)
	for _, c := range []struct {
		cluster  uuid.UUID
		owner    []byte
		wantText string
	}{
		{theirs, owner, "belongs to cluster " + ours.String()}, {ours, owner, "kctl store claim"}, {theirs, nil, "no recorded owner"},
	} {
		r.store.SetRawObject(archive.OwnerKey, c.owner)
		err := ClaimEmptyStore(t.Context(), r.store, c.cluster)
		if !strings.Contains(fmt.Sprint(err), c.wantText) || !bytes.Equal(r.store.RawObject(archive.OwnerKey), c.owner) {
			t.Errorf("got %v, want %q and the same owner", err, c.wantText)
		}
	}
}

func TestClaimAdoptsIntactCatalogWithHighestEndOffset(t *testing.T) {
	r := newFixture(t, 2, nil)
	r.upload(0)
	r.upload(1)
	if plan, err := PlanOwnershipClaim(t.Context(), r.store, r.im, false); err != nil || !plan.Held {
		t.Fatalf("the owner got %+v, %v", plan, err)
	}
	old := r.im
	r.upload(0)
	want := r.pointer(0)
	r.store.SetRawObject(r.upload(0), nil) // the catalog was written, but its data object was not
	r.im = old
	r.apply(metadata.ReleaseStoreOwnership{})
	plan, err := PlanOwnershipClaim(t.Context(), r.store, r.im, false)
	want.Committed = (metadata.ArchiveVersion{})
	if err != nil || plan.Next.Generation != 2 || len(plan.Adopt) != 1 ||
		plan.Adopt[0].Pointer != want {
		t.Errorf("planned %+v, %v, want only %+v", plan, err, want)
	}
	r.store.SetRawObject(archive.OwnerKey, archive.StoreOwner{Cluster: theirs, Generation: 2}.Encode())
	if _, err := PlanOwnershipClaim(t.Context(), r.store, r.im, false); !strings.Contains(fmt.Sprint(err), "belongs to cluster") {
		t.Errorf("after a take-over, got %v", err)
	}
}

func TestClaimReportsTopicWhoseTieringMayHaveBeenRolledBack(t *testing.T) {
	for _, tiered := range []bool{false, true} {
		r := newFixture(t, 1, map[string]string{"remote.storage.enable": fmt.Sprint(tiered)})
		old := r.im
		r.upload(0)
		r.im = old
		r.apply(metadata.ReleaseStoreOwnership{})
		plan, err := PlanOwnershipClaim(t.Context(), r.store, r.im, false)
		if err != nil || strings.Contains(fmt.Sprint(plan.Notes), "remote.storage.enable=true") == tiered {
			t.Errorf("tiered %v: planned %+v, %v", tiered, plan, err)
		}
	}
}

func TestClaimOfEmptyStoreDiscardsNoTieredRecords(t *testing.T) {
	for _, tiered := range []bool{false, true} {
		r := newFixture(t, 1, map[string]string{"remote.storage.enable": fmt.Sprint(tiered)})
		r.upload(0)
		plan, err := PlanOwnershipClaim(t.Context(), objstoretest.NewMemoryStore(), r.im, false)
		cleared := len(plan.Adopt) == 1 && !plan.Adopt[0].Pointer.Exists()
		if err != nil || len(plan.Notes) != 1 || tiered && len(plan.Adopt) > 0 || !tiered && !cleared {
			t.Errorf("tiered %v: planned %+v, %v", tiered, plan, err)
		}
		r.apply(metadata.ReleaseStoreOwnership{}) // the pointer may be out of date now, so it cannot show what is lost
		_, err = PlanOwnershipClaim(t.Context(), objstoretest.NewMemoryStore(), r.im, false)
		if tiered != strings.Contains(fmt.Sprint(err), "tiered records of t-0") {
			t.Errorf("tiered %v: after a recovery, got %v", tiered, err)
		}
	}
}

// A new cluster that has not restored the store's topics cannot claim it, so its backups displace
// none.
func TestNewClusterWithTheOldIDDoesNotClaimTheBackups(t *testing.T) {
	r := newFixture(t, 1, nil)
	r.upload(0)
	r.backUp(false)
	r.im = metadata.EmptyImage()
	r.apply(metadata.SetClusterID{ID: ours})
	_, err := PlanOwnershipClaim(t.Context(), r.store, r.im, false)
	for _, err := range []error{err, ClaimEmptyStore(t.Context(), r.store, ours)} {
		if !strings.Contains(fmt.Sprint(err), "restore --take-over") {
			t.Errorf("got %v", err)
		}
	}
	r.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{9}}})
	r.apply(metadata.CreateTopic{ID: inT(0).Topic, Name: "t", Partitions: [][]metadata.BrokerID{{1}}})
	if plan, err := PlanOwnershipClaim(t.Context(), r.store, r.im, false); err != nil || len(plan.Adopt) != 1 {
		t.Errorf("a copy from before the first claim got %+v, %v", plan, err)
	}
}

// The metadata keeps only the last restore, so it may not show that a takeover was cancelled.
func TestClusterWithUnfinishedTakeoverDoesNotClaimTheBackups(t *testing.T) {
	for _, c := range []struct {
		cluster uuid.UUID
		seized  bool
	}{{ours, false}, {ours, true}, {theirs, false}, {theirs, true}} {
		r := newFixture(t, 1, nil)
		r.upload(0)
		r.backUp(false)
		r.im = metadata.EmptyImage()
		r.apply(metadata.SetClusterID{ID: c.cluster})
		r.apply(metadata.SetStoreOwnership{Next: metadata.StoreOwnership{State: metadata.OwnershipPending, Generation: 2}})
		if c.seized {
			r.store.SetRawObject(archive.OwnerKey, archive.ExpectedStoreOwner(r.im).Encode())
		}
		r.apply(metadata.ReleaseStoreOwnership{})
		if _, err := PlanOwnershipClaim(t.Context(), r.store, r.im, true); !strings.Contains(fmt.Sprint(err), "none of the topics") {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

func TestRecoveredClusterClaimsItsStoreWithoutAnyOfItsTopics(t *testing.T) {
	r := newFixture(t, 1, nil)
	r.upload(0)
	r.backUp(false)
	r.apply(metadata.DeleteTopic{ID: inT(0).Topic})
	r.apply(metadata.ReleaseStoreOwnership{})
	if plan, err := PlanOwnershipClaim(t.Context(), r.store, r.im, false); err != nil || plan.Next.Generation != 2 {
		t.Errorf("planned %+v, %v", plan, err)
	}
}

func TestVerifyDetectsMissingOldEncryptionKey(t *testing.T) {
	r := newFixture(t, 1, nil)
	obj := r.upload(0)
	for range 9 {
		r.upload(0)
	}
	r.backUp(false)
	dropped, err := objstore.ParseEncryptionKeys(strings.Repeat("1", 64))
	r.must(err)
	content := objstore.BytesBody(r.store.RawObject(obj))
	r.store.SetRawObject(obj, nil)
	r.must(objstore.New(r.store.Backend(), objstore.Options{Keys: dropped}).Put(t.Context(), obj, content))
	if a, _ := r.verify(false); len(a.Problems) != 1 || !strings.Contains(a.Problems[0].Text, "karst.store.key") {
		t.Errorf("verify gave %+v", a)
	}
}

func TestBackupDeletedDuringVerifyIsNotReportedCorrupt(t *testing.T) {
	r := newFixture(t, 1, nil)
	obj := r.upload(0)
	backup := archive.BackupKey(r.backUp(false).Name)
	r.store.SetFaultFunc(func(q objstoretest.Request) (none objstoretest.Fault) {
		if q.Name == obj {
			r.store.SetRawObject(backup, nil)
			r.store.SetRawObject(obj, nil)
		}
		return none
	})
	if a, err := Verify(t.Context(), r.store, kctlmsg.VerifyBackupRequest{}); !errors.As(err, new(*archive.NotFoundError)) {
		t.Errorf("got %+v, %v", a, err)
	}
}

func TestOwnerReclaimsStoreWithoutTheOtherClustersRecords(t *testing.T) {
	r := newFixture(t, 1, map[string]string{"remote.storage.enable": "true"})
	obj := r.upload(0)
	own, before := r.pointer(0).Catalog, r.im
	r.upload(0)
	other := metadata.ObjectName{Generation: 2, Index: 1}
	object, _, err := (&archive.Catalog{End: 6, DataObjects: r.dataObjects[0]}).Encode(inT(0), other)
	r.must(err)
	r.store.SetRawObject(archive.CatalogKey(inT(0), r.pointer(0).Catalog), nil)
	r.store.SetRawObject(archive.CatalogKey(inT(0), other), object)
	r.store.SetRawObject(archive.OwnerKey, archive.StoreOwner{Cluster: theirs, Generation: 2}.Encode())
	r.im = before
	if _, err := PlanOwnershipClaim(t.Context(), r.store, r.im, false); !strings.Contains(fmt.Sprint(err), "--other-loses-store") {
		t.Errorf("without the flag, got %v", err)
	}
	for generation := uint32(3); generation < 5; generation++ { // the first try ends after it has written the owner
		plan, err := PlanOwnershipClaim(t.Context(), r.store, r.im, true)
		if err != nil || plan.Next.Generation != generation || len(plan.Adopt) != 1 || plan.Adopt[0].Pointer.Catalog != own {
			t.Fatalf("planned %+v, %v", plan, err)
		}
		pending := metadata.StoreOwnership{State: metadata.OwnershipPending, Generation: generation}
		r.apply(metadata.SetStoreOwnership{Previous: metadata.ArchivesOf(r.im).Ownership(), Next: pending})
		r.must(CompareAndSwapOwner(t.Context(), r.store, plan.Previous, plan.Next))
	}
	r.store.SetRawObject(obj, nil)
	if _, err := PlanOwnershipClaim(t.Context(), r.store, r.im, true); !strings.Contains(fmt.Sprint(err), "tiered records of t-0") {
		t.Errorf("after the other cluster has deleted a piece, got %v", err)
	}
}

func TestDeepVerifySkipsDataObjectsReadForPreviousBackup(t *testing.T) {
	r := newFixture(t, 1, nil)
	r.batches = 1000
	r.upload(0)
	corrupt := r.upload(0)
	r.flip(corrupt, 100)
	first := r.backUp(false)
	r.upload(0)
	second := r.backUp(false)
	q := kctlmsg.VerifyBackupRequest{Backup: archive.FormatObjectName(first.Name), Deep: true}
	a, err := Verify(t.Context(), r.store, q)
	r.must(err)
	before := r.store.BytesTransferred(objstore.OpGet)
	q.Backup, q.After, q.CorruptObjects = archive.FormatObjectName(second.Name), q.Backup, a.CorruptObjects
	a, err = Verify(t.Context(), r.store, q)
	r.must(err)
	dataObjects := (r.store.BytesTransferred(objstore.OpGet) - before) / r.dataObjects[0][0].Bytes
	if dataObjects != 2 || len(a.CorruptObjects) != 1 || a.CorruptObjects[0] != corrupt || a.Bytes != second.Bytes {
		t.Errorf("read %d pieces, want the damaged and the new one: %+v", dataObjects, a)
	}
}

func TestQuickVerifyReadsDataObjectMarkedCorrupt(t *testing.T) {
	r := newFixture(t, 1, nil)
	r.batches = 1000
	obj := r.upload(0)
	r.backUp(false)
	key, _ := archive.ParseObjectKey(obj)
	r.store.SetRawObject(archive.CorruptionMarkKey(key), []byte("a checksum is wrong"))
	for problems := range 2 {
		a, err := Verify(t.Context(), r.store, kctlmsg.VerifyBackupRequest{})
		if err != nil || len(a.Problems) != problems {
			t.Errorf("got %+v and %v, want %d problems", a, err, problems)
		}
		r.flip(obj, 100)
	}
}
