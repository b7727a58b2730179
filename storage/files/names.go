package files

import (
	"bytes"
	"cmp"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/util/uuid"
)

// TopicPartition names a partition.
type TopicPartition struct {
	Topic     string
	Partition int32
}

// String is topic-partition, the name of the partition's directory.
func (tp TopicPartition) String() string { return tp.Topic + "-" + strconv.Itoa(int(tp.Partition)) }

// Compare orders by topic, then partition.
func (tp TopicPartition) Compare(o TopicPartition) int {
	return cmp.Or(strings.Compare(tp.Topic, o.Topic), cmp.Compare(tp.Partition, o.Partition))
}

// ValidTopic reports whether name is a legal topic name: 1 to 249 letters, digits, dots, underscores and dashes, except
// "." and "..". Only such names become part of a path.
func ValidTopic(name string) bool {
	const set = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"
	return name != "" && len(name) <= 249 && name != "." && name != ".." && len(bytes.Trim([]byte(name), set)) == 0
}

// Suffixes of a segment's files, as Kafka names them.
const (
	SuffixLog       = ".log"
	SuffixIndex     = ".index"
	SuffixTimeIndex = ".timeindex"
	SuffixTxnIndex  = ".txnindex"
	SuffixSnapshot  = ".snapshot"
	SuffixDeleted   = ".deleted" // waiting to be unlinked
	SuffixCleaned   = ".cleaned" // incomplete output of compaction
	SuffixSwap      = ".swap"    // complete output of compaction, being swapped in
	SuffixTmp       = ".tmp"     // half-written file, or the copy that replaces a truncated segment
)

// SuffixCorrupt is appended to the name of a corrupt file that a repair has replaced but kept.
const SuffixCorrupt = ".damaged"

// EpochFile is the name of the leader epoch history in a partition's directory.
const EpochFile = "leader-epoch-checkpoint"

// SegmentName returns the name of a segment's files without their suffix: the base offset in 20
// digits.
func SegmentName(base int64) string { return fmt.Sprintf("%020d", base) }

// SegmentPath is the path of the file with that suffix of the segment at base.
func SegmentPath(dir string, base int64, suffix string) string {
	return filepath.Join(dir, SegmentName(base)+suffix)
}

// ParseSegmentName splits a file name into its base offset and its suffix, including the dot.
func ParseSegmentName(name string) (base int64, suffix string, ok bool) {
	if len(name) < 21 || name[20] != '.' {
		return 0, "", false
	}
	base, err := strconv.ParseInt(name[:20], 10, 64)
	return base, name[20:], err == nil && base >= 0
}

// Suffixes of the names of partition directories that are not in service, as in Apache Kafka.
const (
	DirSuffixDelete = "-delete" // to be unlinked
	DirSuffixStray  = "-stray"  // a log whose partition the cluster does not know
	DirSuffixFuture = "-future" // being filled by a move between directories
)

// kafkaMetadataTopic is the topic in which Kafka's controllers keep their state. Its directory is left alone.
const kafkaMetadataTopic = "__cluster_metadata"

// ParseDirName classifies an entry of a log directory. kind is "" for a partition in service,
// DirSuffixDelete, DirSuffixStray, DirSuffixFuture, or "?" for anything else.
func ParseDirName(name string) (tp TopicPartition, kind string) {
	for _, suffix := range []string{DirSuffixDelete, DirSuffixStray, DirSuffixFuture} {
		stem, ok := strings.CutSuffix(name, suffix)
		if !ok {
			continue
		}
		if dot := strings.LastIndexByte(stem, '.'); dot > 0 && isHex32(stem[dot+1:]) {
			return TopicPartition{}, suffix
		}
	}
	dash := strings.LastIndexByte(name, '-')
	if dash < 0 {
		return TopicPartition{}, "?"
	}
	p, err := ParseNumber(name[dash+1:], 32)
	if err != nil || !ValidTopic(name[:dash]) || name[:dash] == kafkaMetadataTopic {
		return TopicPartition{}, "?"
	}
	return TopicPartition{name[:dash], int32(p)}, ""
}

func isHex32(s string) bool { return len(s) == 32 && strings.Trim(s, "0123456789abcdef") == "" }

// PartitionOfDir is the partition that a directory's name stands for; zero if there is none.
func PartitionOfDir(dir string) TopicPartition {
	tp, _ := ParseDirName(filepath.Base(dir))
	return tp
}

// PartitionOfSuffixedDir returns the partition of a directory that was renamed with SuffixedDirName. A very long
// topic name may have been shortened.
func PartitionOfSuffixedDir(dir string) TopicPartition {
	name := filepath.Base(dir)
	return PartitionOfDir(name[:max(0, strings.LastIndexByte(name, '.'))])
}

// retainedPrefix begins the unique part of a retained log's name.
const retainedPrefix = "de1e7ed0"

// RetainedDirName returns a new name for the directory of a deleted topic's partition that is kept
// for a restore. It is the name of a stray log, so that Kafka and earlier releases leave the
// directory alone. Its prefix lets a starting broker skip any number of these directories without
// reading them.
func RetainedDirName(tp TopicPartition, unique uuid.UUID) string {
	name := SuffixedDirName(tp, unique, DirSuffixDelete)
	at := strings.LastIndexByte(name, '.') + 1
	return name[:at] + retainedPrefix + strings.TrimSuffix(name[at+len(retainedPrefix):], DirSuffixDelete) + DirSuffixStray
}

// IsRetainedDirName reports whether a name was generated by RetainedDirName.
func IsRetainedDirName(name string) bool {
	_, kind := ParseDirName(name)
	return kind == DirSuffixStray && strings.HasPrefix(name[strings.LastIndexByte(name, '.')+1:], retainedPrefix)
}

// SuffixedDirName returns a new name for the directory of a partition that is deleted, stray or being
// moved. The name is unique, and fits the file system's limit of 255 bytes.
func SuffixedDirName(tp TopicPartition, unique uuid.UUID, suffix string) string {
	tail := fmt.Sprintf(".%x%s", unique[:], suffix)
	partition := "-" + strconv.Itoa(int(tp.Partition))
	topic := tp.Topic[:min(len(tp.Topic), 255-len(tail)-len(partition))]
	return topic + partition + tail
}
