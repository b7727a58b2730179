package gc

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/files"
)

const (
	retention = 100 // in milliseconds, of which a step takes one
	interval  = 10
)

var foreign = []string{
	"notes.txt", "points/README", "points/00000001-0000000000000001-0000000000000001.point.bak",
	"topics/AAAAAAAAAAAAAAAAAAAAAA/0/00000001-0000000000000001-0000000000000001.index",
	"topics/AAAAAAAAAAAAAAAAAAAAAA/00/00000001-0000000000000001-0000000000000001.piece", "topics/x/0/1.piece",
}

type world struct {
	t      *testing.T
	seed   uint64
	rand   *rand.Rand
	now    int64
	faults bool
	busy   bool // an event is running, or something else that no event may interrupt

	objects     map[string][]byte
	unreadable  map[string]error
	fresh       map[string]bool // objects that were written under the current controller
	doomed      map[string]bool // objects for which a DELETE was sent
	removed     []string
	lateDeletes [][]string
	dataObjects map[string][]archive.DataObject // the data objects of each catalog whose upload was ever begun
	backups     map[string]*archive.Backup      // all backups that were ever stored

	*cluster
	uploads    []*upload
	inProgress *archive.Backup   // the backup that the current controller is making
	deposed    []*archive.Backup // the backups that earlier controllers are still making
	late       []*archive.Backup // backups whose PUT has failed, and takes effect within an interval
	lateSince  int64
	restored   string // the backup that a restore reads
	operator   bool   // backup delete is running
}

// cluster is the state of one cluster. A takeover replaces it, but the old cluster continues a
// garbage collection that it has begun.
type cluster struct {
	im        *metadata.Image
	history   []*metadata.Image // the metadata images of this generation
	term      int
	collector *Collector
}

type upload struct {
	of        *cluster
	commit    metadata.CommitArchives
	objects   map[string][]byte // not stored yet
	abandoned bool              // the upload was abandoned, but its PUTs still take effect
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{
		t: t, seed: seed, rand: rand.New(rand.NewPCG(seed, 15)), now: 1e6, faults: true,
		objects: map[string][]byte{}, unreadable: map[string]error{}, fresh: map[string]bool{}, doomed: map[string]bool{},
		dataObjects: map[string][]archive.DataObject{}, backups: map[string]*archive.Backup{},
	}
	for _, name := range foreign {
		w.objects[name] = []byte{1}
	}
	w.found(1)
	w.createTopic()
	return w
}

func (w *world) chance(n int) bool { return w.rand.IntN(n) == 0 }

func (w *world) failf(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("seed %d: %s", w.seed, fmt.Sprintf(format, args...))
}

func (w *world) apply(c metadata.Command) (err error) {
	w.im, _, err = w.im.Apply(w.im.Index()+1, c)
	w.history = append(w.history, w.im)
	return err
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.failf("%v", err)
	}
}

func (w *world) newID() (id uuid.UUID) {
	for i := range id {
		id[i] = byte(w.rand.UintN(256))
	}
	return id
}

func (w *world) found(generation uint32) {
	w.cluster, w.restored = &cluster{im: metadata.EmptyImage()}, ""
	w.must(w.apply(metadata.SetClusterID{ID: w.newID()}))
	w.must(w.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{1}}}))
	w.must(w.apply(metadata.SetStoreOwnership{Next: metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: generation}}))
	w.objects[archive.OwnerKey], w.history = archive.ExpectedStoreOwner(w.im).Encode(), nil
	w.elect()
}

// elect begins the term of another controller.
func (w *world) elect() {
	w.deposed, w.late = append(w.deposed, w.late...), nil
	if w.inProgress != nil {
		w.deposed, w.inProgress = append(w.deposed, w.inProgress), nil
	}
	w.term++
	c, term := w.cluster, w.term
	image := func(context.Context) (*metadata.Image, error) {
		w.interfere()
		if c.term != term {
			return nil, errors.New("deposed")
		}
		return c.im, nil
	}
	w.collector = New(Options{
		Store: store{w}, Image: image, Interval: interval * time.Millisecond, OnDeleted: func(int) {},
		Wall:      func() time.Time { return time.UnixMilli(w.now) },
		Now:       func() time.Time { return time.UnixMilli(w.now) },
		Protected: func(*metadata.Image, []archive.BackupHeader) map[metadata.ObjectName]bool { return nil },
		WriteInterim: func(context.Context) error {
			if c != w.cluster || c.term != term {
				return errors.New("deposed")
			} else if w.faults && w.chance(10) {
				return errUnavailable
			}
			w.writeInterim()
			return nil
		},
	})
	clear(w.fresh)
}

// step makes one random event happen. A garbage collection or a recovery never starts inside
// another event.
func (w *world) step() {
	switch n := w.rand.IntN(100); {
	case n < 8:
		_ = w.collect() // injected faults may make the collection fail
	case n == 8 && w.chance(3):
		w.recover()
	default:
		w.event()
	}
}

func (w *world) collect() error {
	for len(w.deposed) > 0 { // the first collection of a term waits longer than a PUT takes
		w.landDeposed()
	}
	return w.collector.Collect(context.Background())
}

func (w *world) interfere() {
	for w.faults && !w.busy && w.chance(3) {
		w.event()
	}
}

func (w *world) event() {
	w.busy = true
	defer func() { w.busy = false }()
	w.now++
	w.lateSince++
	if len(w.late) == 0 {
		w.lateSince = 0
	} else if w.lateSince >= interval-1 {
		w.landLate()
	}
	events := []struct {
		weight int
		run    func()
	}{
		{200, w.beginUpload},
		{420, w.continueUpload},
		{8, w.createTopic},
		{4, w.deleteTopic},
		{3, w.addPartition},
		{35, w.beginBackup},
		{35, w.finishBackup},
		{6, w.landDeposed},
		{15, w.elect},
		{10, w.jump},
		{10, w.deleteBackup},
		{15, w.landDelete},
		{20, w.corrupt},
		{10, w.restore},
		{4, w.takeOver},
		{10, w.newLeader},
	}
	for n := w.rand.IntN(805); ; events = events[1:] {
		if n -= events[0].weight; n < 0 {
			events[0].run()
			return
		}
	}
}

func (w *world) jump() {
	w.landLate()
	w.now += w.rand.Int64N(5*retention) - 2*retention
}

func (w *world) landLate() {
	for _, p := range w.late {
		w.land(p)
	}
	w.late = nil
}

func (w *world) partitions(im *metadata.Image) (ids []metadata.PartitionID) {
	for t := range im.Topics() {
		for i := range t.Partitions {
			ids = append(ids, metadata.PartitionID{Topic: t.ID, Partition: int32(i)})
		}
	}
	return ids
}

func (w *world) anyPartition() (metadata.PartitionID, *metadata.Topic) {
	ids := w.partitions(w.im)
	if len(ids) == 0 {
		w.createTopic()
		return w.anyPartition()
	}
	id := ids[w.rand.IntN(len(ids))]
	t, _ := w.im.TopicByID(id.Topic)
	return id, t
}

func (w *world) pointer(id metadata.PartitionID) metadata.ArchivePointer {
	return metadata.ArchivesOf(w.im).Pointer(id.Topic, id.Partition)
}

func onBroker(partitions int) [][]metadata.BrokerID {
	return slices.Repeat([][]metadata.BrokerID{{1}}, partitions)
}

func (w *world) createTopic() {
	if w.im.TopicCount() < 3 {
		w.must(w.apply(metadata.CreateTopic{ID: w.newID(), Name: fmt.Sprint("t", w.rand.Uint64()), Partitions: onBroker(1)}))
	}
}

func (w *world) deleteTopic() {
	id, _ := w.anyPartition()
	w.must(w.apply(metadata.DeleteTopic{ID: id.Topic}))
}

func (w *world) addPartition() {
	id, t := w.anyPartition()
	w.must(w.apply(metadata.CreatePartitions{ID: id.Topic, Count: int32(len(t.Partitions)), New: onBroker(1)}))
}

func (w *world) newLeader() {
	id, t := w.anyPartition()
	p := t.Partitions[id.Partition]
	w.must(w.apply(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{{
		TopicID: id.Topic, Partition: id.Partition, LeaderEpoch: p.LeaderEpoch, PartitionEpoch: p.PartitionEpoch,
		Leader: 1, NewEpoch: true, ISR: []metadata.Member{{Broker: 1}}, Replicas: []metadata.BrokerID{1},
	}}}))
}

// commitOf returns the command that replaces a partition's pointer.
func (w *world) commitOf(id metadata.PartitionID, next metadata.ArchivePointer) metadata.CommitArchives {
	t, _ := w.im.TopicByID(id.Topic)
	return metadata.CommitArchives{Generation: metadata.ArchiveVersionOf(w.im).Generation, Entries: []metadata.ArchiveCommit{{
		PartitionID: id, LeaderEpoch: t.Partitions[id.Partition].LeaderEpoch, Previous: w.pointer(id).Committed,
		Pointer: next,
	}}}
}

// beginUpload begins a random change of a partition's archive: it appends, merges or expires data
// objects, or clears the archive.
func (w *world) beginUpload() {
	id, _ := w.anyPartition()
	old := w.pointer(id)
	u := &upload{of: w.cluster, objects: map[string][]byte{}, abandoned: w.chance(10)}
	c := archive.Catalog{Start: old.Start, End: old.End}
	c.DataObjects = slices.Clone(w.dataObjects[archive.CatalogKey(id, old.Catalog)])
	add := func(start int64) {
		p := archive.DataObject{Name: archive.NewObjectName(w.im, w.rand.Uint64()), Start: start, End: c.End, Bytes: 1, IndexBytes: 1}
		c.DataObjects, u.objects[archive.DataObjectKey(id, p.Name)] = append(c.DataObjects, p), []byte{1, 2}
	}
	switch n := w.rand.IntN(30); {
	case n == 0:
		u.commit = w.commitOf(id, metadata.ArchivePointer{})
		w.uploads = append(w.uploads, u)
		return
	case n < 7 && len(c.DataObjects) > 1:
		start := c.DataObjects[len(c.DataObjects)-2].Start
		c.DataObjects = c.DataObjects[:len(c.DataObjects)-2]
		add(start)
	case n < 13 && len(c.DataObjects) > 0:
		c.Start, c.DataObjects = c.DataObjects[0].End, c.DataObjects[1:]
	default:
		c.End += 10
		add(old.End)
	}
	c.Epochs = []files.EpochStart{{}}
	name := archive.NewObjectName(w.im, w.rand.Uint64())
	object, next, err := c.Encode(id, name)
	w.must(err)
	key := archive.CatalogKey(id, name)
	u.objects[key], w.dataObjects[key], u.commit = object, c.DataObjects, w.commitOf(id, next)
	w.uploads = append(w.uploads, u)
}

// continueUpload advances one upload. It prefers the newest, so that some older uploads take very
// long.
func (w *world) continueUpload() {
	if len(w.uploads) == 0 {
		return
	}
	i := len(w.uploads) - 1
	if w.chance(3) {
		i = w.rand.IntN(len(w.uploads))
	}
	u := w.uploads[i]
	if len(u.objects) > 0 {
		maps.Copy(w.objects, u.objects)
		for name := range u.objects {
			w.fresh[name] = true
		}
		u.objects = nil
		return
	}
	w.uploads = slices.Delete(w.uploads, i, i+1)
	e := u.commit.Entries[0]
	if u.of == w.cluster && !u.abandoned && w.apply(u.commit) == nil {
		w.checkWhole("a new pointer", e.PartitionID, e.Pointer)
	}
}

func (w *world) newBackup() *archive.Backup {
	return &archive.Backup{
		Image: w.im,
		Name:  archive.NewObjectName(w.im, w.rand.Uint64()), Cluster: w.im.ClusterID(), TimeMillis: w.now,
		ExpiresMillis: w.now + 1 + w.rand.Int64N(retention),
	}
}

// beginBackup begins a backup, or lets a leader report to the backup that is under way.
func (w *world) beginBackup() {
	if w.inProgress == nil {
		w.inProgress = w.newBackup()
		if w.chance(12) {
			w.inProgress.ExpiresMillis = 0
		}
		w.inProgress.Partial = w.chance(3)
	}
	w.report(w.inProgress)
}

// report adds partitions to a backup with their current pointers, which may be newer than those in
// the backup's metadata image.
func (w *world) report(p *archive.Backup) {
	for _, id := range w.partitions(p.Image) {
		_, cut := p.PartitionRange(id)
		if _, exists := w.im.TopicByID(id.Topic); exists && !cut && w.chance(2) {
			p.Ranges = append(p.Ranges, archive.BackupRange{PartitionID: id, Pointer: w.pointer(id)})
			slices.SortFunc(p.Ranges, func(a, b archive.BackupRange) int { return a.Compare(b.PartitionID) })
		}
	}
}

func (w *world) finishBackup() {
	if p := w.inProgress; p != nil {
		w.report(p)
		w.inProgress = nil
		if !w.faults || !w.chance(6) {
			w.write(p)
			return
		}
		w.collector.RecordUnconfirmedBackup(p)
		w.late = append(w.late, p)
	}
}

func (w *world) write(p *archive.Backup) {
	w.land(p)
	w.fresh[archive.BackupKey(p.Name)] = true
	w.collector.RecordBackup(p.Name)
}

func (w *world) writeInterim() {
	w.finishBackup()
	p := w.newBackup()
	p.Partial, p.Interim = true, true
	w.write(p)
}

// landDeposed stores the backup of an earlier controller, whose leaders may have reported only now.
func (w *world) landDeposed() {
	if len(w.deposed) == 0 {
		return
	}
	p := w.deposed[0]
	w.deposed = w.deposed[1:]
	if p.Name.Generation == metadata.ArchiveVersionOf(w.im).Generation {
		w.report(p)
	}
	w.land(p)
}

func (w *world) land(p *archive.Backup) {
	object, err := p.Encode()
	w.must(err)
	key := archive.BackupKey(p.Name)
	w.objects[key], w.backups[key] = object, p
	w.checkBackup(p)
}

// stored returns the backups in the store, oldest first.
func (w *world) stored() (all []*archive.Backup) {
	for key, p := range w.backups {
		if w.objects[key] != nil {
			all = append(all, p)
		}
	}
	slices.SortFunc(all, func(a, b *archive.Backup) int { return archive.CompareBackups(a.BackupHeader, b.BackupHeader) })
	return all
}

// anyBackup returns a backup for which no DELETE is pending, or nil.
func (w *world) anyBackup() *archive.Backup {
	all := slices.DeleteFunc(w.stored(), func(p *archive.Backup) bool { return w.doomed[archive.BackupKey(p.Name)] })
	if len(all) == 0 {
		return nil
	}
	return all[w.rand.IntN(len(all))]
}

func (w *world) deleteBackup() {
	if p := w.anyBackup(); p != nil && len(w.collector.removing) == 0 {
		w.operator = true
		_, _ = w.collector.DeleteBackup(context.Background(), kctlmsg.DeleteBackupRequest{Backup: archive.FormatObjectName(p.Name)})
		w.operator = false
	}
}

func (w *world) landDelete() {
	if len(w.lateDeletes) > 0 {
		w.remove(w.lateDeletes[0])
		w.lateDeletes = w.lateDeletes[1:]
	}
}

// corrupt makes a backup or a catalog unreadable for a while.
func (w *world) corrupt() {
	clear(w.unreadable)
	if w.chance(2) {
		return
	}
	err := []error{errUnavailable, objstore.ErrCorrupt, objstore.ErrWrongEncryptionKey}[w.rand.IntN(3)]
	if p := w.anyBackup(); p != nil && w.chance(2) {
		w.unreadable[archive.BackupKey(p.Name)] = err
	} else if p != nil {
		for id, pointer := range p.ArchivePointers() {
			w.unreadable[archive.CatalogKey(id, pointer.Catalog)] = err
		}
	}
}

// restore begins a restore, or ends the one that is under way.
func (w *world) restore() {
	r := metadata.Restore{ID: "r", Phase: metadata.RestorePhaseDone}
	if last := metadata.RestoreOf(w.im); last != nil {
		r.Version = last.Version
	}
	p := w.anyBackup()
	if w.restored != "" || p == nil || w.chance(2) {
		w.restored = ""
	} else {
		w.restored, r.Phase = archive.BackupKey(p.Name), metadata.RestorePhaseIngesting
	}
	w.must(w.apply(metadata.AlterRestore{Restore: r}))
}

// takeOver restores a new cluster from a random backup, with most of the backup's topics.
func (w *world) takeOver() {
	p := w.anyBackup()
	if p == nil {
		return
	}
	generation := metadata.ArchiveVersionOf(w.im).Generation + 1
	w.found(generation)
	for t := range p.Image.Topics() {
		if w.chance(6) {
			continue
		}
		w.must(w.apply(metadata.CreateTopic{ID: t.ID, Name: t.Name, Partitions: onBroker(len(t.Partitions))}))
		adopt := metadata.AdoptArchives{Generation: generation}
		for id, pointer := range p.ArchivePointers() {
			if id.Topic == t.ID {
				adopt.Entries = append(adopt.Entries, metadata.ImportedArchivePointer{PartitionID: id, Pointer: pointer})
			}
		}
		w.must(w.apply(adopt))
	}
	w.history = nil
	w.writeInterim()
}

// recover rolls back to an earlier image, and claims the store again. No archived record may be
// lost.
func (w *world) recover() {
	if len(w.history) == 0 || w.restored != "" {
		return
	}
	w.faults = false
	defer func() { w.faults = true }()
	w.elect()
	w.settle()
	lost := w.im
	w.im = w.history[w.rand.IntN(len(w.history))]
	w.must(w.apply(metadata.ReleaseStoreOwnership{}))
	plan, err := backupstore.PlanOwnershipClaim(context.Background(), store{w}, w.im, false)
	w.must(err)
	w.must(backupstore.CompareAndSwapOwner(context.Background(), store{w}, plan.Previous, plan.Next))
	held := metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: plan.Next.Generation}
	w.must(w.apply(metadata.SetStoreOwnership{Previous: metadata.ArchivesOf(w.im).Ownership(), Next: held}))
	w.must(w.apply(metadata.AdoptArchives{Generation: held.Generation, Entries: plan.Adopt}))
	for _, id := range w.partitions(w.im) {
		w.checkWhole("an adopted pointer", id, w.pointer(id))
		if had := metadata.ArchivesOf(lost).Pointer(id.Topic, id.Partition); had.End > w.pointer(id).End {
			w.failf("the claim adopted %+v, but %+v was committed", w.pointer(id), had)
		}
	}
	if metadata.RestoreOf(w.im).InProgress() {
		w.restored = "none"
		w.restore()
	}
	w.history = nil
}

// settle makes the delayed PUTs of backups and the delayed DELETEs take effect.
func (w *world) settle() {
	for clear(w.unreadable); len(w.deposed)+len(w.lateDeletes) > 0; w.landDelete() {
		w.landDeposed()
	}
}
