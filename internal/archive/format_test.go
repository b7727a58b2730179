package archive

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// samples has one object of each kind, with every field set.
type samples struct {
	id      metadata.PartitionID
	name    metadata.ObjectName
	batches []byte
	obj     DataObject
	catalog *Catalog
	backup  *Backup
	owner   StoreOwner
	objects map[string][]byte // by kind; for the data object, only its index
}

// sampleBatch has the size of a header.
func sampleBatch(from, end, millis int64) batch.Batch {
	b := batch.NewGapFiller(from, end, 1)
	b.SetTimestamps(false, millis)
	return b
}

func newSamples(t testing.TB) samples {
	s := samples{
		id:    metadata.PartitionID{Topic: uuid.UUID{0xfb, 0xff}, Partition: 1},
		name:  metadata.ObjectName{ArchiveVersion: metadata.ArchiveVersion{Generation: 2, Index: 300}, Random: 1<<63 + 4},
		owner: StoreOwner{uuid.UUID{5}, 2}, objects: map[string][]byte{},
	}
	w := DataObjectBuilder{BlockBytes: 3*batch.MinSize - 1}
	for _, b := range []batch.Batch{sampleBatch(10, 12, 70), sampleBatch(12, 15, 50), sampleBatch(20, 21, 60)} {
		s.batches = append(s.batches, b...)
		if w.Add(b) != nil {
			t.Fatal("a sound batch is refused")
		}
	}
	aborted := []files.AbortedTxn{{ProducerID: 7, First: 11, Last: 14}, {ProducerID: 8, First: 3, Last: 20}}
	s.obj, s.objects["index"] = w.Finish(s.id, s.name, aborted)
	s.obj.UploadedMillis, s.obj.Merges = 80, 1
	s.catalog = &Catalog{
		Start: 1, End: 22, StableOffset: 12, Producers: []byte("producers"),
		DataObjects: []DataObject{{s.name, 0, 9, 100, 50, 90, 40, -1, 0}, s.obj},
		Epochs:      []files.EpochStart{{Epoch: 0, Start: 1}, {Epoch: 3, Start: 20}},
	}
	object, pointer, err := s.catalog.Encode(s.id, s.name)
	s.objects["catalog"], s.objects["owner"], pointer.Committed = object, s.owner.Encode(), s.name.ArchiveVersion
	im, _, _ := metadata.EmptyImage().Apply(300, metadata.SetClusterID{ID: s.owner.Cluster})
	im, _, _ = im.Apply(300, metadata.CreateTopic{ID: s.id.Topic, Name: "t", Partitions: [][]metadata.BrokerID{{1}, {1}}})
	s.backup = &Backup{
		Name: s.name, Cluster: s.owner.Cluster, TimeMillis: 1, ExpiresMillis: 2, Partial: true,
		Image: im, Defaults: map[string]string{"retention.ms": "-1", "cleanup.policy": "compact"},
		Ranges: []BackupRange{
			{PartitionID: s.id, Start: 2, End: 21, Pointer: pointer},
			{Topic: s.id.Topic, Start: 5, End: 5, Lagging: true},
		},
	}
	object, backupErr := s.backup.Encode()
	s.objects["point"] = object
	if err != nil || backupErr != nil {
		t.Fatal(err, backupErr)
	}
	return s
}

func (s samples) decode(kind string, p []byte) (err error) {
	switch kind {
	case "index":
		_, err = DecodeIndex(s.id, s.obj, p)
	case "catalog":
		_, err = DecodeCatalog(s.id, s.name, p)
	case "point":
		_, err = DecodeBackup(s.name, p)
	case "owner":
		_, err = DecodeOwner(p)
	}
	return err
}

// TestObjectFormatsMatchGoldenFile compares the formats with a golden file, whose bytes later releases must be able
// to read. KARST_REWRITE=1 writes the file.
func TestObjectFormatsMatchGoldenFile(t *testing.T) {
	s := newSamples(t)
	var got strings.Builder
	for _, kind := range slices.Sorted(maps.Keys(s.objects)) {
		fmt.Fprintf(&got, "%s\n%s", kind, hex.Dump(s.objects[kind]))
	}
	if os.Getenv("KARST_REWRITE") != "" {
		if err := os.WriteFile("format.golden", []byte(got.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile("format.golden")
	if d := cmp.Diff(string(want), got.String()); d != "" || err != nil {
		t.Error(d, err)
	}
}

func TestObjectsRoundTrip(t *testing.T) {
	s := newSamples(t)
	catalog, err := DecodeCatalog(s.id, s.name, s.objects["catalog"])
	if d := cmp.Diff(s.catalog, catalog); d != "" || err != nil {
		t.Error(d, err)
	}
	want := metadata.ArchivePointer{
		Catalog: s.name, CatalogBytes: 9, Start: 1, End: 22, LastEpoch: 3, Bytes: 100 + 3*batch.MinSize,
		OldestMillis: 40, OldestBytes: 100, NewestMillis: 90,
	}
	if d := cmp.Diff(want, s.catalog.ArchivePointer(s.name, 9)); d != "" {
		t.Error(d)
	}
	backup, err := DecodeBackup(s.name, s.objects["point"])
	sameImage := cmp.Comparer(func(a, b *metadata.Image) bool { return a.Checksum() == b.Checksum() })
	if d := cmp.Diff(s.backup, backup, sameImage); d != "" || err != nil {
		t.Error(d, err)
	}
	if head, err := DecodeBackupHeader(s.name, s.objects["point"][:BackupHeaderBytes]); head != s.backup.BackupHeader {
		t.Error(head, err)
	}
	if owner, err := DecodeOwner(s.objects["owner"]); owner != s.owner || err != nil {
		t.Error(owner, err)
	}
}

func TestDataObjectIsVerifiedByBlock(t *testing.T) {
	s := newSamples(t)
	x, err := DecodeIndex(s.id, s.obj, s.objects["index"])
	if err != nil || len(x.Blocks) != 2 || len(x.Aborted) != 2 || x.Aborted[1].Last != 20 {
		t.Fatal(x, err)
	}
	if p := s.obj; p.Start != 10 || p.End != 21 || p.MaxMillis != 70 || p.AbortedFrom != 3 {
		t.Errorf("%+v", p)
	}
	for offset, want := range map[int64]int{0: 0, 14: 0, 15: 1, 20: 1, 21: 2} {
		if got := x.FindBlock(offset); got != want {
			t.Errorf("offset %d is in block %d, want %d", offset, got, want)
		}
	}
	for _, b := range x.Blocks {
		p := bytes.Clone(s.batches[b.Position : b.Position+b.Bytes])
		if err := b.VerifyChecksum("key", p); err != nil {
			t.Error(err)
		}
		p[7] ^= 1 // the base offset, which a batch's own checksum leaves out
		if err := b.VerifyChecksum("key", p); !errors.As(err, new(*CorruptionError)) {
			t.Errorf("a flipped bit: %v", err)
		}
	}
	s.obj.End++
	if err := s.decode("index", s.objects["index"]); err == nil {
		t.Error("an index that differs from the catalog is accepted")
	}
}

func TestInvalidBatchesAreNotArchived(t *testing.T) {
	flipped := sampleBatch(12, 13, 0)
	flipped[30] ^= 1
	for name, b := range map[string]batch.Batch{
		"flipped": flipped, "overlapping": sampleBatch(11, 13, 0), "cut off": sampleBatch(12, 13, 0)[:20],
	} {
		var w DataObjectBuilder
		if err := w.Add(sampleBatch(10, 12, 0)); err != nil || w.Add(b) == nil {
			t.Errorf("%s: accepted, or %v", name, err)
		}
	}
}

func TestCatalogFindsDataObjects(t *testing.T) {
	c := &Catalog{End: 50, DataObjects: []DataObject{
		{Start: 0, End: 10, MaxMillis: 500, AbortedFrom: 2},
		{Start: 10, End: 20, MaxMillis: 100, AbortedFrom: -1},
		{Start: 25, End: 30, MaxMillis: 300, AbortedFrom: 26},
		{Start: 30, End: 40, MaxMillis: 200, AbortedFrom: 12},
	}}
	got := []int{
		c.FindByOffset(9), c.FindByOffset(20), c.FindByOffset(40),
		c.FindByTimestamp(0, 300), c.FindByTimestamp(10, 300), c.FindByTimestamp(10, 301),
	}
	if want := []int{0, 2, 4, 0, 2, 4}; !slices.Equal(got, want) {
		t.Errorf("found %v, want %v", got, want)
	}
	for _, q := range []struct {
		from, end int64
		want      []DataObject
	}{{0, 2, nil}, {0, 12, c.DataObjects[:1]}, {10, 13, c.DataObjects[3:]}, {10, 27, c.DataObjects[2:]}, {40, 50, nil}} {
		if got := slices.Collect(c.ObjectsWithAbortedTxns(q.from, q.end)); !slices.Equal(got, q.want) {
			t.Errorf("aborts in [%d, %d): %v", q.from, q.end, got)
		}
	}
}

func TestInvalidCatalogIsNotEncoded(t *testing.T) {
	for name, change := range map[string]func(*Catalog){
		"overlap":         func(c *Catalog) { c.DataObjects[0].End = 11 },
		"below the start": func(c *Catalog) { c.Start = 9 },
		"above the end":   func(c *Catalog) { c.End = 20 },
		"epochs fall":     func(c *Catalog) { c.Epochs[0].Epoch = 3 },
	} {
		s := newSamples(t)
		change(s.catalog)
		if _, _, err := s.catalog.Encode(s.id, s.name); err == nil {
			t.Errorf("%s: written", name)
		}
	}
}

// withValidChecksum corrects the length and the checksum of a modified frame.
func withValidChecksum(frame []byte) []byte {
	return (&encoder{bytes.Clone(frame[:len(frame)-frameTail])}).finish()
}

// A modified, truncated, misplaced or newer object is rejected with an error that contains its key.
func TestCorruptObjectIsRejectedWithItsKey(t *testing.T) {
	s := newSamples(t)
	rejected := func(kind, what string, p []byte, words string) {
		t.Helper()
		var corruption *CorruptionError
		if err := s.decode(kind, p); !errors.As(err, &corruption) || !strings.Contains(corruption.Reason, words) {
			t.Fatalf("%s, %s: %v", kind, what, err)
		}
	}
	for kind, p := range s.objects {
		for i := range p {
			flipped := bytes.Clone(p)
			flipped[i] ^= 1 << (i % 8)
			rejected(kind, fmt.Sprint("byte ", i), flipped, "corrupt")
			rejected(kind, fmt.Sprint("cut at ", i), p[:i], "truncated")
		}
		rejected(kind, "one byte more", append(bytes.Clone(p), 0), "corrupt")
	}
	newer := bytes.Clone(s.objects["owner"])
	binary.BigEndian.PutUint16(newer[8:], 2)
	rejected("owner", "version 2", withValidChecksum(newer), "newer Karst version")
	s.name.Random++
	s.obj.Name = s.name
	for _, kind := range []string{"index", "catalog", "point"} {
		rejected(kind, "another name", s.objects[kind], "was written under a different name")
	}
}

func TestParseKeyRejectsForeignKeys(t *testing.T) {
	s := newSamples(t)
	const name = "00000002-000000000000012c-8000000000000004"
	const dir = "topics/-_8AAAAAAAAAAAAAAAAAAA/"
	for key, want := range map[string]ObjectKey{
		dir + "1/" + name + ".piece":   {KindDataObject, s.id, s.name},
		dir + "1/" + name + ".catalog": {KindCatalog, s.id, s.name},
		"points/" + name + ".point":    {Kind: KindBackup, Name: s.name},
	} {
		if got, ok := ParseObjectKey(key); !ok || got != want {
			t.Errorf("%s: %+v, %v", key, got, ok)
		}
	}
	for _, key := range []string{
		"", OwnerKey, dir + "01/" + name + ".piece", dir + "-1/" + name + ".piece", dir + "1/" + name + ".piece.tmp",
		dir + "1/" + name + ".point", "topics/x/12/" + name + ".piece", "points/" + strings.ToUpper(name) + ".point",
		"old/points/" + name + ".point", "points/" + name + ".piece", "points/" + name[1:] + ".point",
	} {
		if got, ok := ParseObjectKey(key); ok {
			t.Errorf("%q parses as %+v", key, got)
		}
	}
}

// FuzzObjects corrects the checksum of each fuzzed input, so that the input reaches the decoders of
// the frames' bodies.
func FuzzObjects(f *testing.F) {
	s := newSamples(f)
	head := s.objects["point"][:BackupHeaderBytes:BackupHeaderBytes]
	for _, p := range s.objects {
		f.Add(bytes.TrimPrefix(p, head))
	}
	f.Add([]byte(DataObjectKey(s.id, s.name)))
	f.Fuzz(func(t *testing.T, p []byte) {
		if key, ok := ParseObjectKey(string(p)); ok && key.String() != string(p) {
			t.Errorf("%q parses as %s", p, key)
		}
		if len(p) >= frameTail {
			p = withValidChecksum(p)
		}
		for _, err := range []error{
			s.decode("index", p), s.decode("catalog", p), s.decode("owner", p), s.decode("point", append(head, p...)),
		} {
			if err != nil && !errors.As(err, new(*CorruptionError)) {
				t.Error(err)
			}
		}
		if c, err := DecodeCatalog(s.id, s.name, p); err == nil {
			again, _, _ := c.Encode(s.id, s.name)
			if read, err := DecodeCatalog(s.id, s.name, again); err != nil || !cmp.Equal(c, read) {
				t.Errorf("%+v became %+v, %v", c, read, err)
			}
		}
	})
}
