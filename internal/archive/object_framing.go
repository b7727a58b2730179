package archive

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// All data in the object store, except the record batches themselves, is wrapped in frames:
//
//	0       8         10
//	+-------+---------+-----+------+-----------------+-----------------------+
//	| magic | version | key | body | length of frame | CRC-32C of all before |
//	|       | int16 1 |     |      | uint32          | uint32                |
//	+-------+---------+-----+------+-----------------+-----------------------+
//
// Because a frame repeats its object's key, a reader detects an object that was copied to another
// key. The trailing length lets a tool find a data object's index without the catalog.
//
// Fixed-size integers are big-endian. Numbers in a body are zigzag varints, and times are
// milliseconds since 1970. A string or a list begins with its length. An id has 16 bytes. A stamp
// is a generation and a Raft index, and an object's name is a stamp and 8 random bytes. The bodies
// are:
//
//   - KRSTOWNR, the object "owner": the cluster's id and the generation.
//   - KRSTLIVE, the heartbeat object "alive": the same two fields, and the time of writing.
//   - KRSTORGN, an origin: the name and the time of the last backup that the generation continues;
//     the time up to which a takeover with --exact restored records, or 0; and a list of the
//     partitions that continue an earlier generation's catalog, as backup ranges with only the
//     partition and the pointer. The Raft index 2^63-1 in the name represents everything that its
//     generation wrote.
//   - KRSTPIEC, the index of a data object: a list of its blocks, and a list of the transactions
//     whose abort marker is in the object. The blocks are contiguous from the object's first byte.
//   - KRSTCATL, a catalog: the start, end and last stable offset, a list of data objects, a list of
//     leader epochs with their first offsets, and a producer snapshot.
//   - KRSTPNTH, the first 256 bytes of a backup: the cluster's id; the backup's time; its expiry,
//     or 0 for never; the numbers of topics, partitions, lagging partitions and bytes; 1 if it is
//     partial; 1 if it is interim; the stamp of its newest pointer; 1 if it preserves a deleted
//     topic; and zeros.
//   - KRSTPNTB, the rest of a backup: a list of backup ranges, a list of the default topic settings
//     as names and values, and a snapshot of the metadata.
//
// The entries of those lists are:
//
//   - A block: first offset, number of offsets, size, largest timestamp, CRC-32C.
//   - An aborted transaction: producer id, first offset, distance from there to the abort marker.
//   - A data object: name, first offset*, number of offsets, size of the batches, size of the
//     index, largest timestamp*, time of upload*, lowest first offset of its aborted transactions
//     or -1, number of merges. A field with a star is the difference from the previous entry's end
//     offset, timestamp or time of upload. An entry with -1 merges references no object; see
//     LostDataPlaceholder.
//   - A backup range: topic id, partition, start offset, end offset, 1 if it is lagging, and a
//     pointer.
//   - A pointer: the catalog's name and size; the start offset, end offset, last leader epoch,
//     size, and oldest and newest time of the uploaded records; the size of the first data object;
//     the stamp at which the pointer was committed.
const (
	formatVersion = 1
	frameHead     = 8 + 2
	frameTail     = 4 + 4

	magicIndex        = "KRSTPIEC"
	magicCatalog      = "KRSTCATL"
	magicBackupHeader = "KRSTPNTH"
	magicBackup       = "KRSTPNTB"
	magicOwner        = "KRSTOWNR"
	magicHeartbeat    = "KRSTLIVE"
	magicOrigin       = "KRSTORGN"
)

// CorruptionError means that an object differs from what was written, or that a newer release wrote
// it.
type CorruptionError struct{ Key, Reason string }

func (e *CorruptionError) Error() string {
	return fmt.Sprintf("object %s cannot be used: %s", e.Key, e.Reason)
}

func corruptionErrorf(key, format string, args ...any) error {
	return &CorruptionError{key, fmt.Sprintf(format, args...)}
}

// addChecksum extends a CRC-32C by the bytes p. crc32.MakeTable is cheap after its first call.
func addChecksum(sum uint32, p []byte) uint32 {
	return crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), p)
}

// encoder writes one frame: the checksummed envelope around a catalog, an index or a backup.
type encoder struct{ p []byte }

func newFrame(magic, key string) *encoder {
	e := &encoder{binary.BigEndian.AppendUint16([]byte(magic), formatVersion)}
	e.text(key)
	return e
}

func (e *encoder) finish() []byte {
	p := binary.BigEndian.AppendUint32(e.p, uint32(len(e.p)+frameTail))
	return binary.BigEndian.AppendUint32(p, addChecksum(0, p))
}

func (e *encoder) ints(vs ...int64) {
	for _, v := range vs {
		e.p = binary.AppendVarint(e.p, v)
	}
}

func (e *encoder) count(n int)     { e.ints(int64(n)) }
func (e *encoder) bytes(p []byte)  { e.count(len(p)); e.p = append(e.p, p...) }
func (e *encoder) text(s string)   { e.bytes([]byte(s)) }
func (e *encoder) id(id uuid.UUID) { e.p = append(e.p, id[:]...) }

func (e *encoder) flag(b bool) {
	if b {
		e.ints(1)
	} else {
		e.ints(0)
	}
}

func (e *encoder) stamp(s metadata.ArchiveVersion) { e.ints(int64(s.Generation), int64(s.Index)) }

func (e *encoder) name(n metadata.ObjectName) {
	e.stamp(n.ArchiveVersion)
	e.p = binary.BigEndian.AppendUint64(e.p, n.Random)
}

// decoder reads one frame: the checksummed envelope around a catalog, an index or a backup. It
// keeps the first error, and returns zeros from then on.
type decoder struct {
	key string
	p   []byte
	err error
}

func openFrame(magic, key string, p []byte) *decoder {
	be, d := binary.BigEndian, &decoder{key: key}
	switch n := len(p); {
	case n < frameHead+frameTail:
		d.fail("it is truncated after %d bytes", n)
	case string(p[:len(magic)]) != magic:
		d.fail("it does not start with %s, so it is corrupt, encrypted, or was not written by Karst", magic)
	case int64(be.Uint32(p[n-frameTail:])) != int64(n):
		d.fail("its size of %d bytes does not match its length field, so it is truncated or corrupt", n)
	case be.Uint32(p[n-4:]) != addChecksum(0, p[:n-4]):
		d.fail("it is corrupt: its checksum is %08x, expected %08x", addChecksum(0, p[:n-4]), be.Uint32(p[n-4:]))
	case be.Uint16(p[len(magic):]) != formatVersion:
		d.fail("it has format version %d, which requires a newer Karst version", be.Uint16(p[len(magic):]))
	default:
		d.p = p[frameHead : n-frameTail]
		if written := d.text(); written != key {
			d.fail("it was written under a different name, %q", written)
		}
	}
	return d
}

func (d *decoder) fail(format string, args ...any) {
	if d.err == nil {
		d.err, d.p = corruptionErrorf(d.key, format, args...), nil
	}
}

// finish returns the first decoding error. Bytes that were left unread are an error too.
func (d *decoder) finish() error {
	if len(d.p) > 0 {
		d.fail("%d unexpected bytes follow its last field", len(d.p))
	}
	return d.err
}

func (d *decoder) int() int64 {
	v, n := binary.Varint(d.p)
	if n <= 0 {
		d.fail("a numeric field is truncated")
		return 0
	}
	d.p = d.p[n:]
	return v
}

// count reads the length of a list whose entries take at least entryBytes each. It rejects a length
// that the remaining bytes cannot hold, so a corrupt length cannot cause a huge allocation.
func (d *decoder) count(entryBytes int) int {
	n := d.int()
	if n < 0 || n > int64(len(d.p)/entryBytes) {
		d.fail("a list of %d entries exceeds the remaining data", n)
		return 0
	}
	return int(n)
}

// take returns the next n bytes, not a copy.
func (d *decoder) take(n int) []byte {
	if n > len(d.p) {
		d.fail("a field is truncated")
		return make([]byte, n)
	}
	p := d.p[:n:n]
	d.p = d.p[n:]
	return p
}

func (d *decoder) bytes() []byte { return d.take(d.count(1)) }
func (d *decoder) text() string  { return string(d.bytes()) }
func (d *decoder) id() uuid.UUID { return uuid.UUID(d.take(len(uuid.UUID{}))) }
func (d *decoder) flag() bool    { return d.int() != 0 }

func (d *decoder) stamp() metadata.ArchiveVersion {
	return metadata.ArchiveVersion{Generation: uint32(d.int()), Index: uint64(d.int())}
}

func (d *decoder) name() metadata.ObjectName {
	return metadata.ObjectName{ArchiveVersion: d.stamp(), Random: binary.BigEndian.Uint64(d.take(8))}
}
