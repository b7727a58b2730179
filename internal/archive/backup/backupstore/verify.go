package backupstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// verifyStepTime is the time after which one call of Verify starts no further checks.
	verifyStepTime = 2 * time.Second
	// spanBytes is about how many bytes of archived batches one request reads. Multiplied by the
	// constant parallel, it bounds the memory of a check.
	spanBytes = 1 << 20
	// maxProblems is the number of problems at which Verify returns early, which limits the size of
	// its response.
	maxProblems = 100
)

// Verify checks that a backup's objects exist and are intact.
//
// Each catalog must decode and match the backup's pointer to it, and its data objects must pass
// CheckDataObjects. With q.Deep, every batch is read too. A large backup takes longer than one
// request may, so Verify works for a few seconds and returns its position in Next. Call it again
// with the response's backup and Next, until Next is empty. It keeps no state between calls, so any
// broker can continue. Missing or corrupt objects are reported in Problems. An error means that the
// check could not be made.
func Verify(ctx context.Context, store objstore.Store, q kctlmsg.VerifyBackupRequest) (kctlmsg.VerifyBackupResponse, error) {
	backup, err := findBackup(ctx, store, q.Backup)
	if err != nil {
		return kctlmsg.VerifyBackupResponse{}, err
	}
	var parts []*verifiedPartition
	for id, pointer := range backup.ArchivePointers() {
		t, _ := backup.Image.TopicByID(id.Topic)
		parts = append(parts, &verifiedPartition{
			Store: store, ID: id, topic: t.Name,
			pointer: pointer,
		})
	}
	v := verifier{store: store, deep: q.Deep, parts: parts, corrupt: q.CorruptObjects}
	if q.Deep && q.After != "" {
		v.after, _ = findBackup(ctx, store, q.After) // without it, all batches are read
	}
	if q.Next != "" {
		if _, err := fmt.Sscanf(q.Next, "%d/%d", &v.part, &v.span); err != nil || v.part < 0 || v.span < 0 {
			return kctlmsg.VerifyBackupResponse{}, archive.Rejectedf(
				"cannot continue the verification: the client sent the invalid continuation token %q", q.Next)
		}
	}
	v.resp.Backup = describeWithLagging(backup)
	for until := time.Now().Add(verifyStepTime); v.part < len(parts); {
		if err := v.checkNextSpans(ctx); err != nil {
			return kctlmsg.VerifyBackupResponse{}, err
		}
		if v.part < len(parts) && (time.Now().After(until) || len(v.resp.Problems) >= maxProblems) {
			v.resp.Next = fmt.Sprintf("%d/%d", v.part, v.span)
			break
		}
	}
	if len(v.resp.Problems) > 0 {
		// The backup may have expired meanwhile: garbage collection deletes it before its objects.
		if _, err := ReadHeader(ctx, store, backup.Name); errors.Is(err, objstore.ErrNotFound) {
			return kctlmsg.VerifyBackupResponse{}, BackupNotFoundError(v.resp.Backup.Name)
		}
	}
	return v.resp, nil
}

// findBackup reads the backup that text names. If text is empty, it reads the newest complete
// backup.
func findBackup(ctx context.Context, store objstore.Store, text string) (*archive.Backup, error) {
	if text == "" {
		l, err := ListFromNewestComplete(ctx, store)
		if err != nil {
			return nil, err
		}
		h, ok := archive.ChooseBackup(l.Headers, 0, false)
		if n := len(l.Unreadable) - 1; n >= 0 && l.Unreadable[n].Name.Compare(h.Name.ArchiveVersion) >= 0 {
			return nil, l.Unreadable[n].Err // the unreadable backup may be the newest complete one
		} else if !ok {
			return nil, archive.NotFoundf("the object store has no complete backup to verify. Backups that " +
				"`kctl backup list` marks as abandoned are skipped unless you specify one")
		}
		text = archive.FormatObjectName(h.Name)
	}
	name, err := ParseBackupName(text)
	if err != nil {
		return nil, err
	}
	backup, err := Read(ctx, store, name)
	if errors.Is(err, objstore.ErrNotFound) {
		return nil, BackupNotFoundError(text)
	}
	return backup, err
}

// describeWithLagging is like HeaderToMessage, and also lists the first partitions that are missing
// their newest records.
func describeWithLagging(p *archive.Backup) kctlmsg.Backup {
	d := HeaderToMessage(p.BackupHeader)
	for _, c := range p.Ranges {
		if t, ok := p.Image.TopicByID(c.Topic); ok && c.Lagging && len(d.Lagging) <= maxProblems {
			d.Lagging = append(d.Lagging, kctlmsg.Note{
				Topic: t.Name, Text: fmt.Sprintf("%s-%d ends at offset %d", t.Name, c.Partition, c.End),
			})
		}
	}
	return d
}

// verifier is the state of one call of Verify. The fields part and span are its position: the index
// of a partition, and of a span in that partition.
type verifier struct {
	store      objstore.Store
	deep       bool
	parts      []*verifiedPartition
	part, span int
	// after is a backup whose batches were just verified, or nil. corrupt lists its objects that
	// failed the verification.
	after   *archive.Backup
	corrupt []string
	resp    kctlmsg.VerifyBackupResponse
}

// verifiedPartition is one partition of the backup that is being verified.
type verifiedPartition struct {
	storereader.PartitionReader
	topic   string
	pointer metadata.ArchivePointer
	spans   []span // nil until the partition's catalog is read; then never empty
}

// span is a unit of verification: the blocks of a data object that begin at the bytes [from,
// from+spanBytes). The first span of each partition is special. It has no data object, and carries
// the problems that were found in the catalog and by CheckDataObjects.
type span struct {
	part           *verifiedPartition
	obj            archive.DataObject
	from           int64
	objects, bytes int64
	problems       []problem
	read           bool // the object's batches were read for an earlier backup
}

type problem struct {
	object archive.ObjectKey
	err    error
}

// checkNextSpans checks the next spans in parallel.
func (v *verifier) checkNextSpans(ctx context.Context) error {
	if ahead := v.parts[v.part:min(v.part+parallel, len(v.parts))]; ahead[0].spans == nil {
		if err := ForEachParallel(len(ahead), func(i int) error { return v.loadCatalog(ctx, ahead[i]) }); err != nil {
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
	if err := ForEachParallel(len(spans), func(i int) error { return spans[i].check(ctx) }); err != nil {
		return err
	}
	for _, s := range spans {
		v.resp.Objects, v.resp.Bytes = v.resp.Objects+s.objects, v.resp.Bytes+s.bytes
		for i, p := range s.problems {
			if key := p.object.String(); !slices.Contains(v.resp.CorruptObjects, key) && len(v.resp.CorruptObjects) < kctlmsg.MaxCorruptObjects {
				v.resp.CorruptObjects = append(v.resp.CorruptObjects, key)
			}
			n := kctlmsg.Note{Topic: s.part.topic, Text: fmt.Sprintf("%s-%d: %v", s.part.topic, s.part.ID.Partition, p.err)}
			// Several spans of one data object may report the same corrupt index.
			if i < maxProblems && !slices.Contains(v.resp.Problems, n) {
				v.resp.Problems = append(v.resp.Problems, n)
			}
		}
	}
	return nil
}

// loadCatalog reads a partition's catalog, compares it with the backup's pointer and with the
// objects in the store, and divides the remaining work into spans.
func (v *verifier) loadCatalog(ctx context.Context, p *verifiedPartition) error {
	first := span{part: p, objects: 1, bytes: p.pointer.Bytes}
	c, err := p.ReadCatalog(ctx, p.pointer.Catalog)
	if err == nil {
		err = p.checkCatalog(c)
	}
	if err != nil {
		first.problems = []problem{{p.key(archive.KindCatalog, p.pointer.Catalog), err}}
		p.spans = []span{first}
		return ignoreLostObject(err)
	}
	problems, err := CheckDataObjects(ctx, v.store, p.ID, c.DataObjects)
	if err != nil {
		return err
	}
	var rest []span
	read := v.alreadyRead(ctx, p)
	for i, obj := range c.DataObjects {
		first.objects++
		if problems[i] != nil {
			first.problems = append(first.problems, problem{p.key(archive.KindDataObject, obj.Name), problems[i]})
		} else if v.deep {
			first.bytes -= obj.Bytes
			for from := int64(0); from < obj.Bytes; from += spanBytes {
				bytes := min(spanBytes, obj.Bytes-from)
				rest = append(rest, span{part: p, obj: obj, from: from, bytes: bytes, read: read[obj.Name]})
			}
		}
	}
	p.spans = append([]span{first}, rest...)
	return nil
}

// alreadyRead returns the data objects of a partition whose batches were found intact in the
// verification of the earlier backup.
func (v *verifier) alreadyRead(ctx context.Context, p *verifiedPartition) map[metadata.ObjectName]bool {
	if v.after == nil || !v.after.ArchivePointer(p.ID).Exists() {
		return nil
	}
	name := v.after.ArchivePointer(p.ID).Catalog
	c, err := p.ReadCatalog(ctx, name)
	if err != nil || slices.Contains(v.corrupt, archive.CatalogKey(p.ID, name)) {
		return nil // all batches are read
	}
	read := map[metadata.ObjectName]bool{}
	for _, obj := range c.DataObjects {
		read[obj.Name] = !slices.Contains(v.corrupt, archive.DataObjectKey(p.ID, obj.Name))
	}
	return read
}

func (p *verifiedPartition) key(kind archive.ObjectKind, name metadata.ObjectName) archive.ObjectKey {
	return archive.ObjectKey{Kind: kind, Partition: p.ID, Name: name}
}

// samples limits the number of a partition's data objects from which CheckDataObjects reads a byte.
const samples = 4

// CheckDataObjects returns, for each data object, nil or the reason why it cannot be read. It
// compares the names and sizes of all objects with a listing of the store. It also reads a byte of
// the oldest object and of a few more, to test their encryption keys: the catalog uses the newest
// key, so reading the catalog does not reveal that an older key is missing. An object that was
// found corrupt before is read completely.
func CheckDataObjects(ctx context.Context, store objstore.Store, id metadata.PartitionID, dataObjects []archive.DataObject,
) (problems []error, _ error) {
	sizes, marked := map[archive.ObjectKey]int64{}, map[archive.ObjectKey]bool{}
	if err := store.List(ctx, archive.PartitionPrefix(id), func(o objstore.Object) error {
		if k, ok := archive.ParseObjectKey(o.Name); ok {
			sizes[k] = o.Size
		} else if k, ok := archive.ParseCorruptionMark(o.Name); ok {
			marked[k] = true
		}
		return nil
	}); err != nil {
		return nil, err
	}
	problems = make([]error, len(dataObjects))
	for i, obj := range dataObjects {
		key := archive.ObjectKey{Kind: archive.KindDataObject, Partition: id, Name: obj.Name}
		switch size, listed := sizes[key]; {
		case !listed:
			problems[i] = fmt.Errorf("%s with offsets %d to %d: %w", key, obj.Start, obj.End-1, objstore.ErrNotFound)
		case size != obj.ObjectBytes():
			problems[i] = &archive.CorruptionError{
				Key: key.String(), Reason: fmt.Sprintf("its size is %d bytes, expected %d", size, obj.ObjectBytes()),
			}
		case marked[key]: // an operator may have recovered the object since
			problems[i] = storereader.PartitionReader{Store: store, ID: id}.VerifyDataObject(ctx, obj)
		case i%(len(dataObjects)/samples+1) == 0:
			problems[i] = store.GetRange(ctx, key.String(), size-1, make([]byte, 1))
		}
		if err := ignoreLostObject(problems[i]); err != nil {
			return nil, err
		}
	}
	return problems, nil
}

func (p *verifiedPartition) checkCatalog(c *archive.Catalog) error {
	have, want := c.ArchivePointer(p.pointer.Catalog, 0), p.pointer
	// A rebuilt catalog does not know the size of the data objects that its placeholders represent.
	sizeFits := have.Bytes == want.Bytes || slices.ContainsFunc(c.DataObjects, archive.DataObject.IsPlaceholder)
	if have.End == want.End && sizeFits && have.LastEpoch == want.LastEpoch {
		return nil
	}
	return &archive.CorruptionError{
		Key:    archive.CatalogKey(p.ID, want.Catalog),
		Reason: "its end offset, size or leader epoch differs from the values recorded in the backup",
	}
}

// check reads and verifies a span's batches. It records corruption in s.problems, and returns other
// errors.
func (s *span) check(ctx context.Context) error {
	if s.obj.Bytes == 0 || s.read {
		return nil
	}
	err := s.readBatches(ctx)
	if IsPermanentlyUnreadable(err) {
		s.problems = []problem{{s.part.key(archive.KindDataObject, s.obj.Name), err}}
	}
	return ignoreLostObject(err)
}

func (s *span) readBatches(ctx context.Context) error {
	index, err := s.part.ReadIndex(ctx, s.obj)
	if err != nil {
		return err
	}
	blocks := slices.DeleteFunc(index.Blocks, func(b archive.Block) bool {
		return b.Position < s.from || b.Position >= s.from+spanBytes
	})
	if len(blocks) == 0 {
		return nil
	}
	batches, err := s.part.ReadBlocks(ctx, s.obj, blocks, nil)
	if err != nil {
		return err
	}
	// A DataObjectBuilder is used only for its checks: of each batch's checksum, and that the offsets
	// rise.
	var builder archive.DataObjectBuilder
	for len(batches) > 0 && err == nil {
		var b batch.Batch
		if b, batches, err = batch.SplitFirst(batches); err == nil {
			err = builder.Add(b)
		}
	}
	if err != nil {
		return &archive.CorruptionError{Key: archive.DataObjectKey(s.part.ID, s.obj.Name), Reason: err.Error()}
	}
	return nil
}
