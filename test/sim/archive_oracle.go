package sim

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// The invariants of a world with an object store:
//
//  1. A committed pointer leads to exactly the committed records, each once. From then on, no fault
//     may lose them: see partitionOracle.archived.
//  2. A replica deletes only records that the archive has, and its log start advances only on
//     request.
//  3. No object name has two contents. The cluster and every backup in the store have all their
//     objects, except for store.lateBackups.
//  4. A complete backup has all records of the transactions that its image commits, and no others.
//  5. In the end, everything is archived. After one more commit, two garbage collections leave no
//     unreferenced object.

func (s *store) partOf(id metadata.PartitionID) part {
	return s.w.parts[slices.IndexFunc(s.w.parts, func(p part) bool { return p.id() == id })]
}

// noteCommand tracks the commits of pointers, and unclean elections.
func (s *store) noteCommand(before, after *metadata.Image, d metadata.Delta, c metadata.Command) {
	for _, id := range d.Archives {
		s.checkCommit(before, after, id)
	}
	if c, ok := c.(metadata.AlterPartitions); ok && c.Changes[0].Kind == metadata.ElectionUnclean {
		x := c.Changes[0]
		s.w.oracleOf(s.partOf(metadata.PartitionID{Topic: x.TopicID, Partition: x.Partition})).unclean = x.LeaderEpoch + 1
	}
}

// checkCommit checks a pointer that a command has changed.
func (s *store) checkCommit(before, after *metadata.Image, id metadata.PartitionID) {
	p, pointer := s.partOf(id), metadata.ArchivesOf(after).Pointer(id.Topic, id.Partition)
	t, known := s.w.oracleOf(p), &archive.Catalog{}
	s.w.logf("    %s-%d: archived from %d to %d, epoch %d", p.name, p.index, pointer.Start, pointer.End, pointer.LastEpoch)
	s.Uploads++
	t.archived, t.durableEnd = pointer.End, max(t.durableEnd, pointer.End)
	if !pointer.Exists() {
		return
	}
	if old := metadata.ArchivesOf(before).Pointer(id.Topic, id.Partition); old.Exists() {
		known = s.catalogs[archive.ObjectKey{Kind: archive.KindCatalog, Partition: id, Name: old.Catalog}]
	}
	c, err := s.catalog(id, pointer.Catalog)
	if err == nil {
		err = errors.Join(s.missing(id, pointer), s.compare(p, c, known))
	}
	if err != nil {
		s.w.fail("%s-%d: the pointer at index %d: %v", p.name, p.index, after.Index(), err)
	}
}

// compare checks a catalog against the committed records. It reads only the data objects that are
// not in known.
func (s *store) compare(p part, c, known *archive.Catalog) error {
	t, compacted := s.w.oracleOf(p), s.w.topicOf(p).Compact
	switch {
	case c.End > int64(len(t.recs)) || c.Start > t.deleted:
		return fmt.Errorf("it has %d to %d, and the committed log %d to %d", c.Start, c.End, t.deleted, len(t.recs))
	case c.Start < c.End && !compacted && files.EpochAt(c.Epochs, c.End-1) != t.recs[c.End-1].epoch:
		return fmt.Errorf("its epochs are %v, and offset %d has %d", c.Epochs, c.End-1, t.recs[c.End-1].epoch)
	}
	next := c.Start
	for i, dataObject := range c.DataObjects {
		if i > 0 && dataObject.Start < next || dataObject.Start > next && !compacted {
			return fmt.Errorf("a piece begins at %d, after %d", dataObject.Start, next)
		}
		next = dataObject.End
		if slices.Contains(known.DataObjects, dataObject) {
			continue
		}
		batches, _, err := s.readDataObject(p.id(), dataObject)
		if err = errors.Join(err, eachBatch(batches, func(b batch.Batch) error {
			return eachRecord(b, func(offset int64, x rec) error {
				if want := t.recs[offset]; x != want && offset >= c.Start {
					return fmt.Errorf("offset %d holds %v, and %v is committed", offset, x, want)
				}
				return nil
			})
		})); err != nil {
			return err
		}
	}
	if next != c.End && !compacted {
		return fmt.Errorf("its pieces end at %d, not at %d", next, c.End)
	}
	return nil
}

// checkStarts checks a replica after retention has run. before is its previous local start offset.
func (s *store) checkStarts(r *replica, before int64) {
	t, local := s.w.oracleOf(r.part), r.log.LocalStart()
	if r.log.Start() > t.deleted || local > max(t.archived, t.deleted) && s.w.exists(r.part) {
		s.w.fail("%s starts at %d and locally at %d; deleted is %d, archived %d",
			r, r.log.Start(), local, t.deleted, t.archived)
	}
	for i := max(before, r.base, t.deleted); i < local; i++ {
		if got, _ := r.at(i); got != t.recs[i] {
			s.w.fail("%s has deleted %v at offset %d, where the archive has %v", r, got, i, t.recs[i])
		}
	}
}

func (s *store) checkPut(k archive.ObjectKey, object []byte) {
	var err error
	switch old, ok := s.objects[k.String()]; {
	case ok && !bytes.Equal(old, object):
		err = errors.New("it gets other content")
	case k.Kind == archive.KindCatalog:
		s.catalogs[k], err = archive.DecodeCatalog(k.Partition, k.Name, object)
	case k.Kind == archive.KindBackup:
		s.backupsByName[k.Name], err = archive.DecodeBackup(k.Name, object)
	}
	if err != nil {
		s.w.fail("%s: %v", k, err)
	}
}

// objectsOf lists the objects that a pointer references.
func (s *store) objectsOf(id metadata.PartitionID, pointer metadata.ArchivePointer) []archive.ObjectKey {
	keys := []archive.ObjectKey{{Kind: archive.KindCatalog, Partition: id, Name: pointer.Catalog}}
	for _, p := range s.catalogs[keys[0]].DataObjects {
		keys = append(keys, archive.ObjectKey{Kind: archive.KindDataObject, Partition: id, Name: p.Name})
	}
	return keys
}

func (s *store) missing(id metadata.PartitionID, pointer metadata.ArchivePointer) error {
	for _, k := range s.objectsOf(id, pointer) {
		if _, err := s.get(k.String()); err != nil {
			return err
		}
	}
	return nil
}

// roots returns the current cluster, as a backup with a zero name, and the backups in the store.
func (s *store) roots() []*archive.Backup {
	roots := []*archive.Backup{{Image: s.w.newestImage()}}
	return append(roots, slices.SortedFunc(maps.Values(s.backupsByName), func(a, b *archive.Backup) int {
		return archive.CompareBackups(a.BackupHeader, b.BackupHeader)
	})...)
}

func (s *store) checkObjectsExist() {
	for _, root := range s.roots() {
		if err := s.verify(root); err != nil && !s.lateBackups[root.Name] {
			s.w.fail("the cluster or the point %s is not whole: %v", archive.FormatObjectName(root.Name), err)
		}
	}
}

func (s *store) verify(p *archive.Backup) (err error) {
	for id, pointer := range p.ArchivePointers() {
		err = cmp.Or(err, s.missing(id, pointer))
	}
	return err
}

// abortedIn returns the transactions with records in [from, end) that a catalog has as aborted.
func (s *store) abortedIn(id metadata.PartitionID, c *archive.Catalog, from, end int64) ([]files.AbortedTxn, error) {
	var all []files.AbortedTxn
	for p := range c.ObjectsWithAbortedTxns(from, end) {
		_, index, err := s.readDataObject(id, p)
		if err != nil {
			return nil, err
		}
		for _, a := range index.Aborted {
			if a.Last >= from && a.First < end {
				all = append(all, a)
			}
		}
	}
	return all, nil
}

// archivedPart returns what a replica's consumers get from the store for [from, end).
func (s *store) archivedPart(r *replica, from, end int64) ([]byte, []files.AbortedTxn, error) {
	c, err := s.catalog(r.part.id(), r.pointer.Catalog)
	if err != nil {
		return nil, nil, err
	}
	batches, err := s.batches(r.part.id(), c, from, end)
	aborted, abortedErr := s.abortedIn(r.part.id(), c, from, end)
	aborted = slices.DeleteFunc(aborted, func(a files.AbortedTxn) bool { return a.Last >= end }) // the log has those
	return batches, aborted, errors.Join(err, abortedErr)
}

// checkConsistent restores a backup, and reads it with read_committed.
func (s *store) checkConsistent(backup *archive.Backup) {
	s.Backups++
	s.w.newestImage() // updates the transaction outcomes
	for _, backupRange := range backup.Ranges {
		p := s.partOf(backupRange.PartitionID)
		if s.w.oracleOf(p).undecided || backupRange.Start < backupRange.End && s.missing(p.id(), backupRange.Pointer) != nil {
			continue // checkObjectsExist reports missing objects
		}
		want, keyed, committed := keyValueView{}, s.w.topicOf(p).Compact, s.w.oracleOf(p).recs
		for i := backupRange.Start; i < int64(len(committed)); i++ {
			x, in := committed[i], s.w.transactions[committed[i].value]
			if x.kind == data && (in == nil && i < backupRange.End || in != nil && in.committed && in.decidedAt <= backup.Name.Index) {
				want.put(x.value, keyed)
			}
		}
		got, err := s.restore(backup, backupRange, keyed)
		if err != nil {
			s.w.fail("%s-%d cannot be restored: %v", p.name, p.index, err)
		}
		if err := got.differs(s.w, p, want); err != nil {
			s.w.fail("%s-%d, cut at %d and index %d: %v", p.name, p.index, backupRange.End, backup.Name.Index, err)
		}
	}
}

func (s *store) restore(backup *archive.Backup, backupRange archive.BackupRange, keyed bool) (keyValueView, error) {
	if backupRange.Start == backupRange.End {
		return keyValueView{}, nil
	}
	c, err := s.catalog(backupRange.PartitionID, backupRange.Pointer.Catalog)
	if err != nil {
		return nil, err
	}
	batches, err := s.batches(backupRange.PartitionID, c, backupRange.Start, backupRange.End)
	aborted, abortedErr := s.abortedIn(backupRange.PartitionID, c, backupRange.Start, backupRange.End)
	producers, _, ok := producer.DecodeSnapshot(c.Producers, math.MaxInt)
	if !ok || err != nil || abortedErr != nil {
		return nil, errors.Join(errors.New("its catalog is not usable"), err, abortedErr)
	}
	for _, p := range producers.DescribeProducers() {
		if p.TxnFirst >= 0 && !backup.ShouldCommitOpenTxn(backupRange.PartitionID, p.ID, p.Epoch) {
			aborted = append(aborted, files.AbortedTxn{ProducerID: p.ID, First: p.TxnFirst})
		}
	}
	return keyValueViewOf(batches, aborted, backupRange.Start, keyed)
}

// awaitConvergence requires that everything is archived, and that two garbage collections then
// leave no unreferenced object. A late leader change can start another upload, and the procedure is
// then repeated.
func (s *store) awaitConvergence() {
	for range 3 {
		before := leaderEpochs(s.w.newestImage())
		s.archiveAndCollect()
		if slices.Equal(before, leaderEpochs(s.w.newestImage())) {
			break
		}
	}
	s.checkNoGarbage()
}

func leaderEpochs(im *metadata.Image) (epochs []metadata.LeaderEpoch) {
	for t := range im.Topics() {
		for _, m := range t.Partitions {
			epochs = append(epochs, m.LeaderEpoch)
		}
	}
	return epochs
}

func (s *store) archiveAndCollect() {
	w := s.w
	w.await(20*time.Second, "archives of all records", func() bool {
		return s.pending == 0 && !slices.ContainsFunc(w.parts, func(p part) bool {
			t := w.oracleOf(p)
			return w.exists(p) && max(t.archived, t.current.log.Start()) < t.current.log.End()
		})
	})
	w.run(w.now + backupUploadTimeout + backupWindow) // a backup may be in progress, and retention may need a last catalog
	// The objects of abandoned uploads stay until their partition's next commit.
	renew := metadata.CommitArchives{Generation: 1}
	for t := range w.newestImage().Topics() {
		for i, m := range t.Partitions {
			p := metadata.ArchivesOf(w.newestImage()).Pointer(t.ID, int32(i))
			renew.Entries = append(renew.Entries, metadata.ArchiveCommit{
				PartitionID: part{t.ID, t.Name, int32(i)}.id(), LeaderEpoch: m.LeaderEpoch, Previous: p.Committed, Pointer: p,
			})
		}
	}
	w.proposeCommand(renew)
	w.run(w.now + w.o.Store.BackupRetention + 2*time.Second) // all backups expire, by any clock
	for _, p := range s.roots() {
		if s.verify(p) != nil { // it arrived late, and an operator deletes it
			s.remove(w.nodes[0], []archive.ObjectKey{{Kind: archive.KindBackup, Name: p.Name}}, func(error) {})
		}
	}
	w.run(w.now + storeTimeout)
	collections := 0
	w.await(20*time.Second, "two sweeps", func() bool {
		if l := w.raft.leader; l != nil && l.controller != nil && collections < 2 {
			l.controller.backups.collectGarbage(func(ok bool) {
				if ok {
					collections++
				}
			})
		}
		return collections == 2
	})
}

func (s *store) checkNoGarbage() {
	needed := map[archive.ObjectKey]bool{}
	for _, root := range s.roots() {
		for id, pointer := range root.ArchivePointers() {
			for _, k := range s.objectsOf(id, pointer) {
				needed[k] = true
			}
		}
	}
	for _, k := range s.list(archive.TopicsPrefix) {
		if !needed[k] {
			s.w.fail("%s is garbage after two sweeps", k)
		}
	}
}
