package points

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/archive/stored"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/private"
)

const (
	// stepTime is the time after which one call of Verify starts no further checks.
	stepTime = 2 * time.Second
	// spanBytes is about how many bytes of archived batches one request reads. Multiplied by the
	// constant parallel, it bounds the memory of a check.
	spanBytes = 1 << 20
	// maxProblems is the number of problems at which Verify returns early, which bounds the size of
	// its answer.
	maxProblems = 100
)

// Verify checks that a backup's objects exist and are intact.
//
// Each catalog must decode and agree with the backup's pointer to it, and its pieces must pass
// CheckPieces. With q.Deep, every batch is read too. A large backup takes longer than one request
// may, so Verify works for a few seconds and returns its position in Next. Call it again with the
// answer's backup and Next, until Next is empty. Nothing is remembered between calls, so any broker
// can continue. Missing or damaged objects are reported in Problems. An error means that the check
// could not be made.
func Verify(ctx context.Context, store objects.Store, q private.VerifyRequest) (private.Verified, error) {
	point, err := findBackup(ctx, store, q.Point)
	if err != nil {
		return private.Verified{}, err
	}
	var parts []*verifiedPartition
	for id, pointer := range point.Pointers() {
		t, _ := point.Image.TopicByID(id.Topic)
		parts = append(parts, &verifiedPartition{
			Store: store, ID: id, topic: t.Name,
			pointer: pointer,
		})
	}
	v := verifier{store: store, deep: q.Deep, parts: parts, damaged: q.Damaged}
	if q.Deep && q.After != "" {
		v.after, _ = findBackup(ctx, store, q.After) // without it, all batches are read
	}
	if q.Next != "" {
		if _, err := fmt.Sscanf(q.Next, "%d/%d", &v.part, &v.span); err != nil || v.part < 0 || v.span < 0 {
			return private.Verified{}, archive.Refusedf(
				"cannot continue the verification: the client sent the invalid continuation token %q", q.Next)
		}
	}
	v.answer.Point = describeWithLagging(point)
	for until := time.Now().Add(stepTime); v.part < len(parts); {
		if err := v.checkNextSpans(ctx); err != nil {
			return private.Verified{}, err
		}
		if v.part < len(parts) && (time.Now().After(until) || len(v.answer.Problems) >= maxProblems) {
			v.answer.Next = fmt.Sprintf("%d/%d", v.part, v.span)
			break
		}
	}
	if len(v.answer.Problems) > 0 {
		// The backup may have expired meanwhile: garbage collection deletes it before its objects.
		if _, err := ReadHead(ctx, store, point.Name); errors.Is(err, objects.ErrNotFound) {
			return private.Verified{}, NoSuch(v.answer.Point.Name)
		}
	}
	return v.answer, nil
}

// findBackup reads the backup that text names. If text is empty, it reads the newest complete
// backup.
func findBackup(ctx context.Context, store objects.Store, text string) (*archive.Point, error) {
	if text == "" {
		l, err := NewestComplete(ctx, store)
		if err != nil {
			return nil, err
		}
		h, ok := archive.ChoosePoint(l.Heads, 0, false)
		if n := len(l.Unreadable) - 1; n >= 0 && l.Unreadable[n].Name.Compare(h.Name.Stamp) >= 0 {
			return nil, l.Unreadable[n].Err // the unreadable backup may be the newest complete one
		} else if !ok {
			return nil, archive.Unknownf("the object store has no complete backup to verify. Backups that " +
				"`kctl backup list` marks as abandoned are skipped unless you specify one")
		}
		text = archive.FormatName(h.Name)
	}
	name, err := ParseName(text)
	if err != nil {
		return nil, err
	}
	point, err := Read(ctx, store, name)
	if errors.Is(err, objects.ErrNotFound) {
		return nil, NoSuch(text)
	}
	return point, err
}

// describeWithLagging is like Describe, and also names the first partitions that lack their newest
// records.
func describeWithLagging(p *archive.Point) private.Point {
	d := Describe(p.PointHead)
	for _, c := range p.Cuts {
		if t, ok := p.Image.TopicByID(c.Topic); ok && c.Lagging && len(d.Lagging) <= maxProblems {
			d.Lagging = append(d.Lagging, private.Note{
				Topic: t.Name, Text: fmt.Sprintf("%s-%d ends at offset %d", t.Name, c.Partition, c.End),
			})
		}
	}
	return d
}

// verifier is the state of one call of Verify. The fields part and span are its position: the index
// of a partition, and of a span in that partition.
type verifier struct {
	store      objects.Store
	deep       bool
	parts      []*verifiedPartition
	part, span int
	// after is a backup whose batches were just read, or nil. damaged are its objects that were not in
	// order.
	after   *archive.Point
	damaged []string
	answer  private.Verified
}

// verifiedPartition is one partition of the backup that is being verified.
type verifiedPartition struct {
	stored.Partition
	topic   string
	pointer metadata.Pointer
	spans   []span // nil until the partition's catalog is read; then never empty
}

// span is a unit of verification: the blocks of a piece that begin at the bytes [from,
// from+spanBytes). The first span of each partition is special. It has no piece, and carries the
// problems that were found in the catalog and by CheckPieces.
type span struct {
	part           *verifiedPartition
	piece          archive.Piece
	from           int64
	objects, bytes int64
	problems       []problem
	read           bool // the piece's batches were read for an earlier backup
}

type problem struct {
	object archive.Key
	err    error
}

// checkNextSpans checks the next spans in parallel.
func (v *verifier) checkNextSpans(ctx context.Context) error {
	if ahead := v.parts[v.part:min(v.part+parallel, len(v.parts))]; ahead[0].spans == nil {
		if err := Each(len(ahead), func(i int) error { return v.loadCatalog(ctx, ahead[i]) }); err != nil {
			return err
		}
	}
	var spans []span
	for v.part < len(v.parts) && v.parts[v.part].spans != nil && len(spans) < parallel {
		all := v.parts[v.part].spans
		if v.span < len(all) {
			spans = append(spans, all[v.span])
		}
		if v.span++; v.span >= len(all) {
			v.parts[v.part], v.part, v.span = nil, v.part+1, 0
		}
	}
	if err := Each(len(spans), func(i int) error { return spans[i].check(ctx) }); err != nil {
		return err
	}
	for _, s := range spans {
		v.answer.Objects, v.answer.Bytes = v.answer.Objects+s.objects, v.answer.Bytes+s.bytes
		for i, p := range s.problems {
			if key := p.object.String(); !slices.Contains(v.answer.Damaged, key) && len(v.answer.Damaged) < private.MaxDamaged {
				v.answer.Damaged = append(v.answer.Damaged, key)
			}
			n := private.Note{Topic: s.part.topic, Text: fmt.Sprintf("%s-%d: %v", s.part.topic, s.part.ID.Partition, p.err)}
			// Several spans of one piece may report the same damaged index.
			if i < maxProblems && !slices.Contains(v.answer.Problems, n) {
				v.answer.Problems = append(v.answer.Problems, n)
			}
		}
	}
	return nil
}

// loadCatalog reads a partition's catalog, compares it with the backup's pointer and with the
// objects in the store, and divides the remaining work into spans.
func (v *verifier) loadCatalog(ctx context.Context, p *verifiedPartition) error {
	first := span{part: p, objects: 1, bytes: p.pointer.Bytes}
	c, err := p.Catalog(ctx, p.pointer.Catalog)
	if err == nil {
		err = p.checkCatalog(c)
	}
	if err != nil {
		first.problems = []problem{{p.key(archive.KindCatalog, p.pointer.Catalog), err}}
		p.spans = []span{first}
		return ignoreLostObject(err)
	}
	problems, err := CheckPieces(ctx, v.store, p.ID, c.Pieces)
	if err != nil {
		return err
	}
	var rest []span
	read := v.alreadyRead(ctx, p)
	for i, piece := range c.Pieces {
		first.objects++
		if problems[i] != nil {
			first.problems = append(first.problems, problem{p.key(archive.KindPiece, piece.Name), problems[i]})
		} else if v.deep {
			first.bytes -= piece.Bytes
			for from := int64(0); from < piece.Bytes; from += spanBytes {
				bytes := min(spanBytes, piece.Bytes-from)
				rest = append(rest, span{part: p, piece: piece, from: from, bytes: bytes, read: read[piece.Name]})
			}
		}
	}
	p.spans = append([]span{first}, rest...)
	return nil
}

// alreadyRead returns the pieces of a partition whose batches the check of the earlier backup has
// found intact.
func (v *verifier) alreadyRead(ctx context.Context, p *verifiedPartition) map[metadata.ObjectName]bool {
	if v.after == nil || !v.after.Pointer(p.ID).Exists() {
		return nil
	}
	name := v.after.Pointer(p.ID).Catalog
	c, err := p.Catalog(ctx, name)
	if err != nil || slices.Contains(v.damaged, archive.CatalogKey(p.ID, name)) {
		return nil // all batches are read
	}
	read := map[metadata.ObjectName]bool{}
	for _, piece := range c.Pieces {
		read[piece.Name] = !slices.Contains(v.damaged, archive.PieceKey(p.ID, piece.Name))
	}
	return read
}

func (p *verifiedPartition) key(kind archive.Kind, name metadata.ObjectName) archive.Key {
	return archive.Key{Kind: kind, Partition: p.ID, Name: name}
}

// samples limits from how many of a partition's archived objects (pieces) CheckPieces reads a byte.
const samples = 4

// CheckPieces returns for each piece nil, or why it cannot be read. It compares the names and sizes
// of all pieces with a listing of the store. It also reads a byte of the oldest piece and of a few
// more, to test their encryption keys: the catalog has the newest key, so reading the catalog does
// not show that an older key is gone. A piece that was found damaged before is read whole.
func CheckPieces(ctx context.Context, store objects.Store, id metadata.PartitionID, pieces []archive.Piece,
) (problems []error, _ error) {
	sizes, marked := map[archive.Key]int64{}, map[archive.Key]bool{}
	if err := store.List(ctx, archive.PartitionPrefix(id), func(o objects.Object) error {
		if k, ok := archive.ParseKey(o.Name); ok {
			sizes[k] = o.Size
		} else if k, ok := archive.ParseDamageMark(o.Name); ok {
			marked[k] = true
		}
		return nil
	}); err != nil {
		return nil, err
	}
	problems = make([]error, len(pieces))
	for i, piece := range pieces {
		key := archive.Key{Kind: archive.KindPiece, Partition: id, Name: piece.Name}
		switch size, listed := sizes[key]; {
		case !listed:
			problems[i] = fmt.Errorf("%s with offsets %d to %d: %w", key, piece.Start, piece.End-1, objects.ErrNotFound)
		case size != piece.ObjectBytes():
			problems[i] = &archive.DamageError{
				Key: key.String(), Reason: fmt.Sprintf("its size is %d bytes, expected %d", size, piece.ObjectBytes()),
			}
		case marked[key]: // somebody may have brought the object back since
			problems[i] = stored.Partition{Store: store, ID: id}.Check(ctx, piece)
		case i%(len(pieces)/samples+1) == 0:
			problems[i] = store.GetRange(ctx, key.String(), size-1, make([]byte, 1))
		}
		if err := ignoreLostObject(problems[i]); err != nil {
			return nil, err
		}
	}
	return problems, nil
}

func (p *verifiedPartition) checkCatalog(c *archive.Catalog) error {
	have, want := c.Pointer(p.pointer.Catalog, 0), p.pointer
	// A catalog that was rebuilt does not know the size of the pieces that its stand-ins are for.
	sizeFits := have.Bytes == want.Bytes || slices.ContainsFunc(c.Pieces, archive.Piece.StandsIn)
	if have.End == want.End && sizeFits && have.LastEpoch == want.LastEpoch {
		return nil
	}
	return &archive.DamageError{
		Key:    archive.CatalogKey(p.ID, want.Catalog),
		Reason: "its end offset, size or leader epoch differs from the values recorded in the backup",
	}
}

// check reads and verifies a span's batches. It records damage in s.problems, and returns other
// errors.
func (s *span) check(ctx context.Context) error {
	if s.piece.Bytes == 0 || s.read {
		return nil
	}
	err := s.readBatches(ctx)
	if Lost(err) {
		s.problems = []problem{{s.part.key(archive.KindPiece, s.piece.Name), err}}
	}
	return ignoreLostObject(err)
}

func (s *span) readBatches(ctx context.Context) error {
	index, err := s.part.Index(ctx, s.piece)
	if err != nil {
		return err
	}
	blocks := slices.DeleteFunc(index.Blocks, func(b archive.Block) bool {
		return b.Position < s.from || b.Position >= s.from+spanBytes
	})
	if len(blocks) == 0 {
		return nil
	}
	batches, err := s.part.Blocks(ctx, s.piece, blocks, nil)
	if err != nil {
		return err
	}
	// A PieceBuilder is used only for its checks: of each batch's checksum, and that the offsets
	// rise.
	var builder archive.PieceBuilder
	for len(batches) > 0 && err == nil {
		var b batch.Batch
		if b, batches, err = batch.Next(batches); err == nil {
			err = builder.Add(b)
		}
	}
	if err != nil {
		return &archive.DamageError{Key: archive.PieceKey(s.part.ID, s.piece.Name), Reason: err.Error()}
	}
	return nil
}
