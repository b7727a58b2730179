package audit

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/backup/points"
	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/archive/objects/objectstest"
	"github.com/karstlog/karst/archive/stored"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/storage/files"
)

var id = metadata.PartitionID{Topic: uuid.UUID{1}}

// rig is a controller in a synctest bubble. The topic t has one partition on brokers 1 and 2, with
// pieces of two offsets each.
type rig struct {
	*Auditor
	t      *testing.T
	store  *objectstest.Memory
	im     atomic.Pointer[metadata.Image]
	random uint64
	pieces []archive.Piece
	disk   map[string][]byte // the pieces that broker 2 can upload again; broker 1 is down
	stop   func()
}

func withRig(t *testing.T, test func(*rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, store: objectstest.NewMemory(), disk: map[string][]byte{}, stop: func() {}}
		r.im.Store(metadata.Empty())
		r.apply(metadata.SetClusterID{ID: uuid.UUID{7}})
		for _, broker := range []metadata.BrokerID{1, 2} {
			r.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: broker, Incarnation: uuid.UUID{byte(broker)}}})
		}
		r.apply(metadata.SetClaim{Claim: metadata.Claim{State: metadata.ClaimHeld, Generation: 1}})
		r.apply(metadata.CreateTopic{ID: id.Topic, Name: "t", Partitions: [][]metadata.BrokerID{{1, 2}}})
		r.store.SetRaw(archive.OwnerKey, archive.OwnerOf(r.im.Load()).Encode())
		r.elect()
		defer func() { r.stop() }()
		test(r)
	})
}

// elect replaces the controller by one that knows nothing.
func (r *rig) elect() {
	r.stop()
	r.Auditor = New(Options{
		Store: r.store, Mend: r.mend, Now: time.Now, RetryPause: time.Second, Logger: slog.New(slog.DiscardHandler),
		Image:     func(context.Context) (*metadata.Image, error) { return r.im.Load(), nil },
		Scan:      func(ctx context.Context) (points.Listing, error) { return points.Scan(ctx, r.store) },
		Compacted: func(*metadata.Image, string) bool { return false }, Mended: func(int) {},
	})
	ctx, cancel := context.WithCancel(r.t.Context())
	go r.Run(ctx)
	synctest.Wait()
	r.stop = func() {
		cancel()
		synctest.Wait()
	}
}

func (r *rig) mend(_ context.Context, to metadata.BrokerID, m archive.Mending) (mended []metadata.ObjectName, _ error) {
	if to == 1 {
		return nil, objectstest.ErrAway
	}
	for _, name := range m.Pieces {
		if key := archive.PieceKey(id, name); r.disk[key] != nil {
			r.store.SetRaw(key, r.disk[key])
			mended = append(mended, name)
		}
	}
	return mended, nil
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) apply(c metadata.Command) {
	im, _, err := r.im.Load().Apply(r.im.Load().Index()+1, c)
	r.must(err)
	r.im.Store(im)
}

func (r *rig) name() metadata.ObjectName {
	r.random++
	return archive.NewName(r.im.Load(), r.random)
}

func (r *rig) pointer() metadata.Pointer {
	return metadata.ArchivesOf(r.im.Load()).Pointer(id.Topic, 0)
}

func (r *rig) key(piece int) archive.Key {
	return archive.Key{Kind: archive.KindPiece, Partition: id, Name: r.pieces[piece].Name}
}

// upload adds n pieces with one catalog.
func (r *rig) upload(n int) {
	for range n {
		var builder archive.PieceBuilder
		b := batch.Empty(int64(2*len(r.pieces)), int64(2*len(r.pieces)+2), 0)
		r.must(builder.Add(b))
		piece, index := builder.Finish(id, r.name(), nil)
		r.store.SetRaw(archive.PieceKey(id, piece.Name), append(b, index...))
		r.pieces = append(r.pieces, piece)
	}
	c, name := archive.Catalog{End: int64(2 * len(r.pieces)), Pieces: r.pieces, Epochs: []files.EpochStart{{}}}, r.name()
	object, next, err := c.Encode(id, name)
	r.must(err)
	r.store.SetRaw(archive.CatalogKey(id, name), object)
	r.apply(metadata.CommitArchives{Generation: 1, Entries: []metadata.ArchiveCommit{
		{PartitionID: id, Previous: r.pointer().Committed, Pointer: next},
	}})
}

func (r *rig) point() *archive.Point {
	now := time.Now().UnixMilli()
	return &archive.Point{
		Image: r.im.Load(),
		Name:  r.name(), Cluster: r.im.Load().ClusterID(), TimeMillis: now, ExpiresMillis: now + 1<<30,
	}
}

func (r *rig) backUp() string {
	p := r.point()
	object, err := p.Encode()
	r.must(err)
	r.store.SetRaw(archive.PointKey(p.Name), object)
	return archive.FormatName(p.Name)
}

func (r *rig) flip(key string, at int) {
	object := r.store.Raw(key)
	object[at] ^= 1
	r.store.SetRaw(key, object)
}

func (r *rig) status() (s private.BackupStatus) {
	r.Describe(r.im.Load(), &s)
	return s
}

func (r *rig) audit(depth Depth) private.BackupStatus {
	<-r.Request(depth)
	return r.status()
}

func (r *rig) wantLost(s private.BackupStatus, offsets string) {
	r.t.Helper()
	if s.LostPartitions != 1 || !strings.HasPrefix(s.Lost[0].Text, "t-0 is missing offsets "+offsets+":") {
		r.t.Fatalf("the status is %+v, want the offsets %s", s, offsets)
	}
	if notes := r.Lacks(r.point()); len(notes) != 1 || notes[0] != s.Lost[0].Note {
		r.t.Errorf("a new backup lacks %v", notes)
	}
}

func TestAnyReplicaMendsAndTheRestIsNamed(t *testing.T) {
	withRig(t, func(r *rig) {
		r.upload(1)
		first := r.backUp()
		r.upload(5)
		second := r.backUp()
		if s := r.audit(Listed); s.LastGood != second || s.SampledMs == 0 {
			t.Fatalf("the status is %+v", s)
		}
		kept := map[string][]byte{}
		for _, i := range []int{1, 2, 3, 5} {
			kept[r.key(i).String()] = r.store.Raw(r.key(i).String())
			r.store.SetRaw(r.key(i).String(), nil)
		}
		r.disk[r.key(3).String()] = kept[r.key(3).String()]
		s := r.audit(Listed)
		r.wantLost(s, "2 to 5, 10 to 11")
		if s.LastGood != first || s.DamagedBackups != 1 || s.Lost[0].End != 12 || !s.Lost[0].Retried {
			t.Errorf("the status is %+v", s)
		}
		for key, object := range kept { // from the bucket's versions
			r.store.SetRaw(key, object)
		}
		time.Sleep(time.Minute)
		if s := r.status(); s.LastGood != second || s.Lost != nil {
			t.Errorf("with the objects back, the status is %+v", s)
		}
	})
}

func TestReportedDamageOutlastsTheController(t *testing.T) {
	withRig(t, func(r *rig) {
		r.upload(20 * samplePieces)
		name := r.backUp()
		r.audit(Listed)
		key := r.key(7).String()
		object := r.store.Raw(key)
		r.flip(key, 30)
		hold := make(chan struct{})
		r.store.SetFault(objectstest.Fault{Hold: hold})
		r.Suspect(metadata.ObjectName{}, []archive.Key{r.key(7), r.key(8)})
		if s := r.status(); s.LastGoodMs != -1 {
			t.Errorf("before the report is looked at, the status is %+v", s)
		}
		close(hold)
		r.wantLost(r.audit(Known), "14 to 15")

		r.elect()
		if s := r.status(); s.LastGoodMs != -1 || len(r.Lacks(r.point())) != 1 {
			t.Errorf("before its first look, a controller reports %+v", s)
		}
		s := r.audit(Known)
		r.wantLost(s, "14 to 15")
		if s.LastGoodMs != 0 {
			t.Errorf("the status is %+v", s)
		}
		r.store.SetRaw(key, object)
		if s := r.audit(Known); s.LastGood != name || r.store.Raw(archive.DamageMarkKey(r.key(7))) != nil {
			t.Errorf("with the object back, its mark stays or the status is %+v", s)
		}
	})
}

func TestAuditOfAnIntactStoreIsCheap(t *testing.T) {
	withRig(t, func(r *rig) {
		r.upload(20 * samplePieces)
		r.backUp()
		r.audit(Listed)
		gets, lists := r.store.Requests(objects.Get), r.store.Requests(objects.List)
		r.audit(Listed)
		time.Sleep(24 * time.Hour)
		gets, lists = r.store.Requests(objects.Get)-gets, r.store.Requests(objects.List)-lists
		if gets < samplePieces || gets > samplePieces+4 || lists != 2 || r.store.Requests(objects.Put) > 0 {
			t.Errorf("%d GETs, %d listings and %d PUTs", gets, lists, r.store.Requests(objects.Put))
		}
	})
}

func TestCatalogThatIsLostWithAPieceGetsAStandIn(t *testing.T) {
	withRig(t, func(r *rig) {
		r.upload(3)
		r.store.SetRaw(archive.CatalogKey(id, r.pointer().Catalog), nil)
		r.flip(r.key(1).String(), len(r.store.Raw(r.key(1).String()))-12)
		r.wantLost(r.audit(Listed), "2 to 3")
		r.elect()
		r.wantLost(r.audit(Listed), "2 to 3")

		c, err := stored.Partition{Store: r.store, ID: id}.Catalog(r.t.Context(), r.pointer().Catalog)
		r.must(err)
		r.upload(0) // any commit makes the damaged piece old enough for garbage collection
		garbage, err := archive.NeededBy(r.im.Load()).Garbage(id, []archive.Key{r.key(1)},
			func(metadata.ObjectName) (*archive.Catalog, error) { return c, nil })
		if err != nil || len(garbage) > 0 {
			t.Errorf("what may be the last copy is garbage: %v, %v", garbage, err)
		}
	})
}

func TestOwnerIsWrittenAgainOnlyIfTheStoreIsProvablyOurs(t *testing.T) {
	later := archive.CatalogKey(id, metadata.ObjectName{Generation: 2})
	for name, c := range map[string]struct {
		change func(*rig)
		says   string
	}{
		"it is missing": {change: func(r *rig) { r.store.SetRaw(archive.OwnerKey, nil) }},
		"it is damaged": {change: func(r *rig) { r.flip(archive.OwnerKey, 20) }},
		"another cluster has written there": {func(r *rig) {
			r.store.SetRaw(archive.OwnerKey, nil)
			r.store.SetRaw(later, []byte("x"))
		}, "written by another cluster, or by this cluster before"},
		"the store is empty": {func(r *rig) {
			r.must(r.store.Delete(r.t.Context(), r.store.Names()...))
		}, "no recorded owner, and contains none"},
	} {
		withRig(t, func(r *rig) {
			r.upload(1)
			r.backUp()
			r.audit(Listed)
			c.change(r)
			before := r.store.Names()
			s, err := r.audit(Known), stored.CheckOwner(r.t.Context(), r.store, r.im.Load())
			refused := s.LastGoodMs == -1 && strings.Contains(s.CheckError, c.says) && slices.Equal(r.store.Names(), before)
			if c.says == "" && (err != nil || s.LastGoodMs <= 0) || c.says != "" && !refused {
				t.Errorf("%s: the status is %+v, and the check of the owner gives %v", name, s, err)
			}
		})
	}
}

func TestKeyThatIsGoneIsNamedAsTheCause(t *testing.T) {
	withRig(t, func(r *rig) {
		r.upload(2)
		r.backUp()
		r.store.SetFaults(func(q objectstest.Request) (f objectstest.Fault) {
			if q.Op == objects.Get && q.Name == r.key(0).String() {
				f.Err = objects.ErrWrongKey
			}
			return f
		})
		s := r.audit(Listed)
		r.wantLost(s, "0 to 1")
		if !s.Lost[0].Keyless || !strings.Contains(s.Lost[0].Text, "karst.store.key") {
			t.Errorf("the loss is %+v", s.Lost[0])
		}
	})
}
