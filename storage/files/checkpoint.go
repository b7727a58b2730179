package files

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"sort"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/util/vfs"
)

// Names of the checkpoint files in the root of a log directory, as in Apache Kafka.
const (
	RecoveryPointFile = "recovery-point-offset-checkpoint"
	HighWatermarkFile = "replication-offset-checkpoint"
	LogStartFile      = "log-start-offset-checkpoint"
	CleanerOffsetFile = "cleaner-offset-checkpoint"
)

// CheckpointChecksumKey replaces the topic in the last line of an offset checkpoint that Karst
// wrote. That line's offset is a CRC-32C of all preceding bytes. It is not a valid topic name, and
// Kafka ignores it as an unknown partition.
const CheckpointChecksumKey = "karst:crc32c"

// MaxCheckpointBytes limits the size of a checkpoint. It allows a million partitions with the longest names.
const MaxCheckpointBytes = 512 << 20

// ReadCheckpoint reads an offset checkpoint file (Kafka's OffsetCheckpointFile, version 0), which
// has one offset for each partition. An empty file has no entries, as Kafka leaves it before the
// first write. Anything that does not parse to the last byte, or does not match the checksum that
// Karst adds, is a *CorruptError, which callers treat like a missing file (fs.ErrNotExist): a
// checkpoint only saves work.
func ReadCheckpoint(fs vfs.FS, path string) (map[TopicPartition]int64, error) {
	return readParsed(fs, path, MaxCheckpointBytes, parseCheckpoint)
}

// WriteCheckpoint replaces the file atomically and durably.
func WriteCheckpoint(fs vfs.FS, path string, offsets map[TopicPartition]int64) error {
	entries := make([]CheckpointEntry, 0, len(offsets))
	for _, tp := range slices.SortedFunc(maps.Keys(offsets), TopicPartition.Compare) {
		entries = append(entries, CheckpointEntry{tp, offsets[tp]})
	}
	return vfs.WriteAtomic(fs, path, EncodeCheckpoint(entries))
}

// CheckpointEntry is one line of an offset checkpoint.
type CheckpointEntry struct {
	Partition TopicPartition
	Offset    int64
}

// EncodeCheckpoint returns the content of an offset checkpoint, with Karst's checksum line.
func EncodeCheckpoint(entries []CheckpointEntry) []byte {
	b := checkpointHeader(make([]byte, 0, 64+40*len(entries)), len(entries)+1)
	for _, e := range entries {
		b = appendCheckpointLine(b, e.Partition, e.Offset)
	}
	return appendChecksumLine(b)
}

func checkpointHeader(b []byte, entries int) []byte {
	b = append(b, "0\n"...)
	return append(strconv.AppendInt(b, int64(entries), 10), '\n')
}

func appendCheckpointLine(b []byte, tp TopicPartition, offset int64) []byte {
	b = append(append(b, tp.Topic...), ' ')
	b = append(strconv.AppendInt(b, int64(tp.Partition), 10), ' ')
	return append(strconv.AppendInt(b, offset, 10), '\n')
}

// appendChecksumLine appends the line with the checksum to a checkpoint file. The count of entries
// in the file's header includes that line.
func appendChecksumLine(b []byte) []byte {
	return appendCheckpointLine(b, TopicPartition{Topic: CheckpointChecksumKey}, int64(Checksum(b)))
}

// Checksum returns the CRC-32C of b.
func Checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

func parseCheckpoint(b []byte) (map[TopicPartition]int64, error) {
	if len(b) == 0 {
		return map[TopicPartition]int64{}, nil
	}
	rows, err := newRows(b)
	if err != nil {
		return nil, err
	}
	m := make(map[TopicPartition]int64, min(rows.count, len(b)/6)) // the shortest line has 6 bytes
	for rows.next() {
		topic, rest, _ := strings.Cut(rows.line, " ")
		partition, offset, _ := strings.Cut(rest, " ")
		p, perr := ParseNumber(partition, 32)
		o, oerr := ParseNumber(offset, 64)
		if topic == CheckpointChecksumKey {
			if before := b[:len(b)-len(rows.rest)-len(rows.line)-1]; rows.rest != "" || o != int64(Checksum(before)) {
				return nil, errors.New("checksum does not match")
			}
			continue
		}
		if !ValidTopic(topic) || perr != nil || oerr != nil {
			return nil, fmt.Errorf("line %d is %.60q, expected topic, partition and offset", rows.at, rows.line)
		}
		tp := TopicPartition{strings.Clone(topic), int32(p)}
		if _, twice := m[tp]; twice {
			return nil, fmt.Errorf("line %d repeats partition %s", rows.at, tp)
		}
		m[tp] = o
	}
	return m, rows.err
}

// EpochStart is one line of a leader-epoch-checkpoint: the first offset that was written under a leader epoch (KIP-101).
type EpochStart struct {
	Epoch int32
	Start int64
}

// EpochAt returns the leader epoch of offset, or -1 if it lies before the first entry.
func EpochAt(es []EpochStart, offset int64) int32 {
	n := sort.Search(len(es), func(i int) bool { return es[i].Start > offset })
	if n == 0 {
		return -1
	}
	return es[n-1].Epoch
}

// ReadEpochFile reads a leader-epoch-checkpoint, in which both the epochs and their start offsets
// are strictly increasing. An empty file has no entries. For a corrupt file it returns a
// *CorruptError, and callers then rebuild the list from the epochs in the batch headers.
func ReadEpochFile(fs vfs.FS, path string) ([]EpochStart, error) {
	return readParsed(fs, path, MaxCheckpointBytes, parseEpochs)
}

// WriteEpochFile replaces the file atomically and durably.
func WriteEpochFile(fs vfs.FS, path string, es []EpochStart) error {
	return vfs.WriteAtomic(fs, path, EncodeEpochs(nil, es))
}

// ArchivedEpochsFile, in a partition's directory, holds the leader epochs of the records that exist
// only in the archive. It consists of a CRC-32C, followed by the content of a
// leader-epoch-checkpoint.
const ArchivedEpochsFile = "karst.archived-epochs"

// WriteArchivedEpochs replaces an ArchivedEpochsFile atomically and durably.
func WriteArchivedEpochs(fs vfs.FS, path string, es []EpochStart) error {
	b := EncodeEpochs(make([]byte, 4), es)
	binary.BigEndian.PutUint32(b, Checksum(b[4:]))
	return vfs.WriteAtomic(fs, path, b)
}

// ReadArchivedEpochs reads an ArchivedEpochsFile. It returns a *CorruptError if the file is
// corrupt.
func ReadArchivedEpochs(fs vfs.FS, path string) ([]EpochStart, error) {
	b, err := Read(fs, path, MaxCheckpointBytes)
	if err != nil {
		return nil, err
	}
	if len(b) > 4 && binary.BigEndian.Uint32(b) == Checksum(b[4:]) {
		if es, err := parseEpochs(b[4:]); err == nil {
			return es, nil
		}
	}
	return nil, &CorruptError{Path: path, Pos: -1, Reason: "checksum does not match"}
}

// EncodeEpochs appends the content of a leader-epoch-checkpoint to b.
func EncodeEpochs(b []byte, es []EpochStart) []byte {
	b = checkpointHeader(b, len(es))
	for _, e := range es {
		b = append(strconv.AppendInt(b, int64(e.Epoch), 10), ' ')
		b = append(strconv.AppendInt(b, e.Start, 10), '\n')
	}
	return b
}

func parseEpochs(b []byte) ([]EpochStart, error) {
	if len(b) == 0 {
		return nil, nil
	}
	rows, err := newRows(b)
	if err != nil {
		return nil, err
	}
	es := make([]EpochStart, 0, min(rows.count, len(b)/4))
	for rows.next() {
		epoch, start, _ := strings.Cut(rows.line, " ")
		e, eerr := ParseNumber(epoch, 32)
		s, serr := ParseNumber(start, 64)
		if eerr != nil || serr != nil {
			return nil, fmt.Errorf("line %d is %.60q, expected epoch and start offset", rows.at, rows.line)
		}
		if n := len(es); n > 0 && (int32(e) <= es[n-1].Epoch || s <= es[n-1].Start) {
			return nil, fmt.Errorf("line %d is out of order: epoch %d at offset %d follows epoch %d at offset %d",
				rows.at, e, s, es[n-1].Epoch, es[n-1].Start)
		}
		es = append(es, EpochStart{int32(e), s})
	}
	return es, rows.err
}

// checkpointRows iterates over the entries of a checkpoint and verifies their count.
type checkpointRows struct {
	rest  string
	line  string
	at    int // line number, from 1
	count int
	read  int
	err   error
}

func newRows(b []byte) (*checkpointRows, error) {
	version, rest, _ := strings.Cut(string(b), "\n")
	if version != "0" {
		return nil, fmt.Errorf("version is %.20q, expected 0", version)
	}
	count, rest, ok := strings.Cut(rest, "\n")
	n, err := ParseNumber(count, 32)
	if !ok || err != nil {
		return nil, fmt.Errorf("invalid entry count in the header: expected a line with a number, got %.20q", count)
	}
	return &checkpointRows{rest: rest, at: 2, count: int(n)}, nil
}

func (r *checkpointRows) next() bool {
	if r.rest == "" {
		if r.read != r.count {
			r.err = fmt.Errorf("the file has %d entries, but its header says %d", r.read, r.count)
		}
		return false
	}
	line, rest, ok := strings.Cut(r.rest, "\n")
	if !ok || r.read == r.count {
		r.err = fmt.Errorf("%d extra bytes at the end of the file: the last line is incomplete, or there are more "+
			"entries than the header says", len(r.rest))
		return false
	}
	r.line, r.rest = line, rest
	r.at++
	r.read++
	return true
}

// ParseNumber parses a non-negative decimal number in the only form that Karst and Kafka write:
// without a sign or leading zeros.
func ParseNumber(s string, bits int) (int64, error) {
	if s == "" || s[0] < '0' || s[0] > '9' || s[0] == '0' && len(s) > 1 {
		return 0, strconv.ErrSyntax
	}
	return strconv.ParseInt(s, 10, bits)
}
