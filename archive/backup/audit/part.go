package audit

import (
	"context"
	"errors"
	"slices"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/backup/points"
	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/archive/stored"
	"github.com/karstlog/karst/cluster/metadata"
)

// twice is the size of an object that the listing has both encrypted and plain, with two sizes.
const twice = -1

// part is one partition in one pass.
type part struct {
	*pass
	stored.Partition
	topic   string
	topicIn *metadata.Image // has the topic, which the cluster may have deleted
	uses    []use           // the cluster's comes first

	sizes  map[uint64]int64 // of the listed objects, by the random part of their names
	marked map[metadata.ObjectName]bool
	// suspects are the pieces whose batches are to be read, each with the offset to try first.
	suspects map[metadata.ObjectName]int64
	reported bool
	// keyless has the pieces that are encrypted with a key which this broker lacks.
	keyless map[metadata.ObjectName]bool

	losses []Loss
	// lostPieces has the lost pieces of each catalog that is itself in order.
	lostPieces map[metadata.ObjectName][]archive.Piece
	failure    error // the first that mending has met
}

// use is a pointer of the cluster, or of a backup.
type use struct {
	metadata.Pointer
	backup metadata.ObjectName
}

func (u use) live() bool { return u.backup == metadata.ObjectName{} }

func (p *part) key(piece metadata.ObjectName) archive.Key {
	return archive.Key{Kind: archive.KindPiece, Partition: p.ID, Name: piece}
}

func (p *part) catalogKey(u use) archive.Key {
	return archive.Key{Kind: archive.KindCatalog, Partition: p.ID, Name: u.Catalog}
}

func (p *part) suspect(k archive.Key) {
	p.reported = true
	if _, known := p.suspects[k.Name]; !known && k.Kind == archive.KindPiece {
		p.suspects[k.Name] = 0
	}
}

// note takes an entry of a listing: the object k, or its damage mark.
func (p *part) note(k archive.Key, marks bool, size int64) {
	if p.sizes == nil {
		p.sizes, p.marked = map[uint64]int64{}, map[metadata.ObjectName]bool{}
	}
	switch other, listed := p.sizes[k.Name.Random]; {
	case marks:
		p.marked[k.Name] = true
		p.suspect(k)
	case listed && other != size:
		p.sizes[k.Name.Random] = twice
		p.suspect(k)
	case k.Kind == archive.KindPiece || slices.ContainsFunc(p.uses, func(u use) bool { return u.Catalog == k.Name }):
		p.sizes[k.Name.Random] = size
	}
}

func (p *part) list(ctx context.Context) error {
	p.sizes, p.marked = nil, nil
	return p.o.Store.List(ctx, archive.PartitionPrefix(p.ID), func(o objects.Object) error {
		if k, marks, ok := parse(o.Name); ok {
			p.note(k, marks, o.Size)
		}
		return nil
	})
}

// digest hashes the partition's listing and its needed catalogs, regardless of their order.
func (p *part) digest() (sum uint64) {
	for random, size := range p.sizes {
		sum += random * uint64(2*size+1)
	}
	seen := map[metadata.ObjectName]bool{}
	for _, u := range p.uses {
		if !seen[u.Catalog] {
			seen[u.Catalog], sum = true, sum+2*u.Catalog.Random
		}
	}
	return sum
}

// checkIfChanged finds the partition's losses, unless nothing has changed since it had none.
func (p *part) checkIfChanged(ctx context.Context) error {
	sum, clean := p.clean[p.ID]
	if clean && sum == p.digest() && p.q.depth < Thorough && !p.reported {
		return nil
	}
	if err := p.check(ctx); err != nil || len(p.losses) == 0 {
		return err
	}
	return p.checkAgain(ctx)
}

// checkAgain finds the losses with the newest pointer and a new listing, and without the backups
// that are gone. Garbage collection may rightly have deleted what the pass began with.
func (p *part) checkAgain(ctx context.Context) error {
	im, err := p.o.Image(ctx)
	if err != nil {
		return err
	}
	var uses []use
	if pointer := metadata.ArchivesOf(im).Pointer(p.ID.Topic, p.ID.Partition); pointer.Exists() {
		uses, p.topicIn = []use{{Pointer: pointer}}, im
	}
	for _, u := range slices.DeleteFunc(p.uses, use.live) {
		if _, err := points.ReadHead(ctx, p.o.Store, u.backup); err == nil {
			uses = append(uses, u)
		} else if !stored.Gone(err) {
			return err
		}
	}
	p.uses = uses
	if err := p.list(ctx); err != nil {
		return err
	}
	return p.check(ctx)
}

// check reads the partition's catalogs, and compares them with the listing.
func (p *part) check(ctx context.Context) error {
	var losses []Loss
	lostPieces, verdicts := map[metadata.ObjectName][]archive.Piece{}, map[metadata.ObjectName]bool{}
	for _, u := range p.uses {
		if _, read := lostPieces[u.Catalog]; !read {
			c, err := p.Catalog(ctx, u.Catalog)
			if stored.Gone(err) {
				losses = append(losses, p.loss(u, p.catalogKey(u), u.Start, u.End))
				continue
			} else if err != nil {
				return err
			}
			if lostPieces[u.Catalog], err = p.findLost(ctx, c.Pieces, verdicts); err != nil {
				return err
			}
		}
		for _, piece := range lostPieces[u.Catalog] {
			losses = append(losses, p.loss(u, p.key(piece.Name), piece.Start, piece.End))
		}
	}
	p.losses, p.lostPieces = losses, lostPieces
	return nil
}

func (p *part) loss(u use, object archive.Key, start, end int64) Loss {
	return Loss{
		Object: object, Topic: p.topic, Start: max(start, u.Start), End: end, Backup: u.backup,
		Failure: p.failure, Keyless: p.keyless[object.Name],
	}
}

// findLost returns those of the pieces that are lost. verdicts remembers the pieces that were read.
func (p *part) findLost(ctx context.Context, pieces []archive.Piece, verdicts map[metadata.ObjectName]bool,
) (all []archive.Piece, err error) {
	for _, piece := range pieces {
		_, suspected := p.suspects[piece.Name]
		size, listed := p.sizes[piece.Name.Random]
		lost, known := verdicts[piece.Name]
		switch {
		case known:
		case piece.StandsIn(), listed && size != piece.ObjectBytes() && size != twice:
			lost = true
		case suspected:
			lost, err = p.isDamaged(ctx, piece)
			verdicts[piece.Name] = lost
		case !listed: // a listing may lack an object that was written recently
			_, err = p.Index(ctx, piece)
			lost, err = verdict(err)
			verdicts[piece.Name] = lost
		}
		if err != nil {
			return nil, err
		} else if lost {
			all = append(all, piece)
		}
	}
	return all, nil
}

// verdict says whether the error of a read means that a piece is lost, and returns any other error.
// A controller that has no key at all cannot tell.
func verdict(err error) (lost bool, _ error) {
	if points.Lost(err) && !errors.Is(err, objects.ErrNoKey) {
		return true, nil
	}
	return false, err
}

// isDamaged reads a suspected piece, and sets or removes its damage mark. It begins with the block
// that was bad before, so a piece that stays damaged is not downloaded again and again.
func (p *part) isDamaged(ctx context.Context, piece archive.Piece) (bool, error) {
	at, cause := p.suspects[piece.Name], error(nil)
	if at > 0 {
		cause = p.readBlock(ctx, piece, at)
	}
	if cause == nil {
		at, cause = p.readAll(ctx, piece)
	}
	lost, err := verdict(cause)
	switch {
	case err != nil:
		return false, err
	case !lost:
		delete(p.suspects, piece.Name)
		if p.marked[piece.Name] {
			p.dropMark(ctx, p.key(piece.Name))
		}
		return false, nil
	}
	p.suspects[piece.Name], p.keyless[piece.Name] = at, errors.Is(cause, objects.ErrWrongKey)
	if !p.marked[piece.Name] && !errors.Is(cause, objects.ErrNotFound) {
		// This controller knows of the damage without the mark, and each pass tries again.
		_ = p.o.Store.Put(ctx, archive.DamageMarkKey(p.key(piece.Name)), objects.Bytes([]byte(cause.Error()+"\n")))
	}
	return true, nil
}

// readBlock reads and verifies a piece's index, and the block that has an offset.
func (p *part) readBlock(ctx context.Context, piece archive.Piece, offset int64) error {
	cursor := p.Open(&archive.Catalog{Pieces: []archive.Piece{piece}}, offset)
	cursor.RangeBytes = 1
	_, err := cursor.Next(ctx)
	return err
}

// readAll reads and verifies a whole piece. With an error, it returns an offset of the block that
// it could not read.
func (p *part) readAll(ctx context.Context, piece archive.Piece) (int64, error) {
	index, err := p.Index(ctx, piece)
	if err != nil {
		return 0, err
	}
	var buffer []byte
	for left := index.Blocks; len(left) > 0; {
		blocks, _ := stored.Leading(left, archive.BlockBytes)
		if buffer, err = p.Blocks(ctx, piece, blocks, buffer); err != nil {
			return blocks[0].Start, err
		}
		left = left[len(blocks):]
	}
	return 0, nil
}
