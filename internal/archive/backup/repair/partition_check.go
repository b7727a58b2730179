package repair

import (
	"context"
	"errors"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/storereader"
)

// conflictingSizes is recorded as the size of an object that is listed both encrypted and
// unencrypted, with different sizes.
const conflictingSizes = -1

// partitionCheck is the state of one partition in one pass.
type partitionCheck struct {
	*pass
	storereader.PartitionReader
	topic      string
	topicImage *metadata.Image // an image with the topic, even if the topic was deleted since
	refs       []reference     // the cluster's own reference comes first

	sizes  map[uint64]int64 // the sizes of the listed objects, by the random part of each name
	marked map[metadata.ObjectName]bool
	// suspects are the data objects whose batches must be read, each with the offset to try first.
	suspects map[metadata.ObjectName]int64
	reported bool
	// keyMissing has the data objects that are encrypted with a key that this broker does not have.
	keyMissing map[metadata.ObjectName]bool

	losses []LostObject
	// lostObjects has the lost data objects of each catalog that is itself intact.
	lostObjects map[metadata.ObjectName][]archive.DataObject
	failure     error // the first error of a repair
}

// reference is an archive pointer of the cluster, or of a backup.
type reference struct {
	metadata.ArchivePointer
	backup metadata.ObjectName
}

func (u reference) live() bool { return u.backup == metadata.ObjectName{} }

func (p *partitionCheck) key(obj metadata.ObjectName) archive.ObjectKey {
	return archive.ObjectKey{Kind: archive.KindDataObject, Partition: p.ID, Name: obj}
}

func (p *partitionCheck) catalogKey(u reference) archive.ObjectKey {
	return archive.ObjectKey{Kind: archive.KindCatalog, Partition: p.ID, Name: u.Catalog}
}

func (p *partitionCheck) suspect(k archive.ObjectKey) {
	p.reported = true
	if _, known := p.suspects[k.Name]; !known && k.Kind == archive.KindDataObject {
		p.suspects[k.Name] = 0
	}
}

// addListed records an entry of a listing: the object k or, if marks is set, its corruption mark.
func (p *partitionCheck) addListed(k archive.ObjectKey, marks bool, size int64) {
	if p.sizes == nil {
		p.sizes, p.marked = map[uint64]int64{}, map[metadata.ObjectName]bool{}
	}
	switch other, listed := p.sizes[k.Name.Random]; {
	case marks:
		p.marked[k.Name] = true
		p.suspect(k)
	case listed && other != size:
		p.sizes[k.Name.Random] = conflictingSizes
		p.suspect(k)
	case k.Kind == archive.KindDataObject || slices.ContainsFunc(p.refs, func(u reference) bool { return u.Catalog == k.Name }):
		p.sizes[k.Name.Random] = size
	}
}

func (p *partitionCheck) list(ctx context.Context) error {
	p.sizes, p.marked = nil, nil
	return p.o.Store.List(ctx, archive.PartitionPrefix(p.ID), func(o objstore.Object) error {
		if k, marks, ok := parseListedKey(o.Name); ok {
			p.addListed(k, marks, o.Size)
		}
		return nil
	})
}

// digest hashes the partition's listing and its needed catalogs, regardless of their order.
func (p *partitionCheck) digest() (sum uint64) {
	for random, size := range p.sizes {
		sum += random * uint64(2*size+1)
	}
	seen := map[metadata.ObjectName]bool{}
	for _, u := range p.refs {
		if !seen[u.Catalog] {
			seen[u.Catalog], sum = true, sum+2*u.Catalog.Random
		}
	}
	return sum
}

// checkIfChanged finds the partition's losses, unless nothing has changed since a pass that found
// none.
func (p *partitionCheck) checkIfChanged(ctx context.Context) error {
	sum, clean := p.clean[p.ID]
	if clean && sum == p.digest() && p.q.depth < CheckDepthFull && !p.reported {
		return nil
	}
	if err := p.check(ctx); err != nil || len(p.losses) == 0 {
		return err
	}
	return p.checkAgain(ctx)
}

// checkAgain repeats the check with the newest pointer and a new listing, and without the backups
// that have been deleted. Garbage collection may have legitimately deleted objects that were needed
// when the pass began.
func (p *partitionCheck) checkAgain(ctx context.Context) error {
	im, err := p.o.Image(ctx)
	if err != nil {
		return err
	}
	var refs []reference
	if pointer := metadata.ArchivesOf(im).Pointer(p.ID.Topic, p.ID.Partition); pointer.Exists() {
		refs, p.topicImage = []reference{{ArchivePointer: pointer}}, im
	}
	for _, u := range slices.DeleteFunc(p.refs, reference.live) {
		if _, err := backupstore.ReadHeader(ctx, p.o.Store, u.backup); err == nil {
			refs = append(refs, u)
		} else if !storereader.IsMissingOrCorrupt(err) {
			return err
		}
	}
	p.refs = refs
	if err := p.list(ctx); err != nil {
		return err
	}
	return p.check(ctx)
}

// check reads the partition's catalogs, and compares them with the listing.
func (p *partitionCheck) check(ctx context.Context) error {
	var losses []LostObject
	lostObjects, results := map[metadata.ObjectName][]archive.DataObject{}, map[metadata.ObjectName]bool{}
	for _, u := range p.refs {
		if _, read := lostObjects[u.Catalog]; !read {
			c, err := p.ReadCatalog(ctx, u.Catalog)
			if storereader.IsMissingOrCorrupt(err) {
				losses = append(losses, p.loss(u, p.catalogKey(u), u.Start, u.End))
				continue
			} else if err != nil {
				return err
			}
			if lostObjects[u.Catalog], err = p.findLost(ctx, c.DataObjects, results); err != nil {
				return err
			}
		}
		for _, obj := range lostObjects[u.Catalog] {
			losses = append(losses, p.loss(u, p.key(obj.Name), obj.Start, obj.End))
		}
	}
	p.losses, p.lostObjects = losses, lostObjects
	return nil
}

func (p *partitionCheck) loss(u reference, object archive.ObjectKey, start, end int64) LostObject {
	return LostObject{
		Object: object, Topic: p.topic, Start: max(start, u.Start), End: end, Backup: u.backup,
		Failure: p.failure, KeyMissing: p.keyMissing[object.Name],
	}
}

// findLost returns those of dataObjects that are lost. results caches the outcome for each object
// that was read.
func (p *partitionCheck) findLost(ctx context.Context, dataObjects []archive.DataObject, results map[metadata.ObjectName]bool,
) (all []archive.DataObject, err error) {
	for _, obj := range dataObjects {
		_, suspected := p.suspects[obj.Name]
		size, listed := p.sizes[obj.Name.Random]
		lost, known := results[obj.Name]
		switch {
		case known:
		case obj.IsPlaceholder(), listed && size != obj.ObjectBytes() && size != conflictingSizes:
			lost = true
		case suspected:
			lost, err = p.isCorrupt(ctx, obj)
			results[obj.Name] = lost
		case !listed: // a recently written object may be missing from a listing
			_, err = p.ReadIndex(ctx, obj)
			lost, err = classifyReadError(err)
			results[obj.Name] = lost
		}
		if err != nil {
			return nil, err
		} else if lost {
			all = append(all, obj)
		}
	}
	return all, nil
}

// classifyReadError reports whether the error of a read means that a data object is lost, and
// returns any other error. A controller that has no encryption key at all cannot determine that.
func classifyReadError(err error) (lost bool, _ error) {
	if backupstore.IsPermanentlyUnreadable(err) && !errors.Is(err, objstore.ErrNoEncryptionKey) {
		return true, nil
	}
	return false, err
}

// isCorrupt reads a suspect data object, and writes or removes its corruption mark. It begins with
// the block that was corrupt before, so an object that stays corrupt is not downloaded repeatedly.
func (p *partitionCheck) isCorrupt(ctx context.Context, obj archive.DataObject) (bool, error) {
	at, cause := p.suspects[obj.Name], error(nil)
	if at > 0 {
		cause = p.readBlock(ctx, obj, at)
	}
	if cause == nil {
		at, cause = p.readAll(ctx, obj)
	}
	lost, err := classifyReadError(cause)
	switch {
	case err != nil:
		return false, err
	case !lost:
		delete(p.suspects, obj.Name)
		if p.marked[obj.Name] {
			p.dropMark(ctx, p.key(obj.Name))
		}
		return false, nil
	}
	p.suspects[obj.Name], p.keyMissing[obj.Name] = at, errors.Is(cause, objstore.ErrWrongEncryptionKey)
	if !p.marked[obj.Name] && !errors.Is(cause, objstore.ErrNotFound) {
		// The error can be ignored: this controller knows of the corruption without the mark, and
		// each pass tries again.
		_ = p.o.Store.Put(ctx, archive.CorruptionMarkKey(p.key(obj.Name)), objstore.BytesBody([]byte(cause.Error()+"\n")))
	}
	return true, nil
}

// readBlock reads and verifies a data object's index, and the block that contains offset.
func (p *partitionCheck) readBlock(ctx context.Context, obj archive.DataObject, offset int64) error {
	cursor := p.OpenCursor(&archive.Catalog{DataObjects: []archive.DataObject{obj}}, offset)
	cursor.RangeBytes = 1
	_, err := cursor.Next(ctx)
	return err
}

// readAll reads and verifies a whole data object. With an error, it returns an offset in the block
// that it could not read.
func (p *partitionCheck) readAll(ctx context.Context, obj archive.DataObject) (int64, error) {
	index, err := p.ReadIndex(ctx, obj)
	if err != nil {
		return 0, err
	}
	var buffer []byte
	for left := index.Blocks; len(left) > 0; {
		blocks, _ := storereader.LeadingBlocks(left, archive.MaxBlockBytes)
		if buffer, err = p.ReadBlocks(ctx, obj, blocks, buffer); err != nil {
			return blocks[0].Start, err
		}
		left = left[len(blocks):]
	}
	return 0, nil
}
