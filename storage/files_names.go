package storage

import (
	"bytes"
	"cmp"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/uuid"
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
	if c := strings.Compare(tp.Topic, o.Topic); c != 0 {
		return c
	}
	return cmp.Compare(tp.Partition, o.Partition)
}

// validTopic tells whether a name can be a topic's: 1 to 249 of letters, digits, dot, underscore and dash, and not a
// directory's own name. Nothing else becomes part of a path.
func validTopic(name string) bool {
	const set = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"
	return name != "" && len(name) <= 249 && name != "." && name != ".." && len(bytes.Trim([]byte(name), set)) == 0
}

// Suffixes of a segment's files, as Kafka names them.
const (
	suffixLog      = ".log"
	suffixIndex    = ".index"
	suffixTime     = ".timeindex"
	suffixTxn      = ".txnindex"
	suffixSnapshot = ".snapshot"
	suffixDeleted  = ".deleted" // waits for being unlinked
	suffixCleaned  = ".cleaned" // half-made output of compaction
	suffixSwap     = ".swap"    // whole output of compaction, being put in place
	suffixTmp      = ".tmp"     // half-written file, or the copy that replaces a cut segment
)

// suffixDamaged ends the name under which Repair keeps a file that it replaced.
const suffixDamaged = ".damaged"

const epochFileName = "leader-epoch-checkpoint"

// segmentName is the file name stem of base: 20 digits.
func segmentName(base int64) string { return fmt.Sprintf("%020d", base) }

// segmentFile is the path of the file with that suffix of the segment at base.
func segmentFile(dir string, base int64, suffix string) string {
	return filepath.Join(dir, segmentName(base)+suffix)
}

// parseSegmentName reads the offset in a file name, of which it also returns the suffix with its dot.
func parseSegmentName(name string) (base int64, suffix string, ok bool) {
	if len(name) < 21 || name[20] != '.' {
		return 0, "", false
	}
	base, err := strconv.ParseInt(name[:20], 10, 64)
	return base, name[20:], err == nil && base >= 0
}

// Endings of the names of partition directories that are not in service, as in Apache Kafka.
const (
	suffixDelete = "-delete" // to be unlinked
	suffixStray  = "-stray"  // of no partition that the cluster knows
	suffixFuture = "-future" // being filled by a move between directories
)

// kafkaMetadataTopic is the topic in which Kafka's controllers keep their state. Its directory is left alone.
const kafkaMetadataTopic = "__cluster_metadata"

// parseDirName tells what a directory in a log directory is: of a partition in service (kind ""), or one of the
// suffixes. Kind "?" is none of Kafka's or ours and left alone.
func parseDirName(name string) (tp TopicPartition, kind string) {
	for _, suffix := range []string{suffixDelete, suffixStray, suffixFuture} {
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
	p, err := number(name[dash+1:], 32)
	if err != nil || !validTopic(name[:dash]) || name[:dash] == kafkaMetadataTopic {
		return TopicPartition{}, "?"
	}
	return TopicPartition{name[:dash], int32(p)}, ""
}

func isHex32(s string) bool { return len(s) == 32 && strings.Trim(s, "0123456789abcdef") == "" }

// partitionOf is the partition that a directory's name stands for; zero if there is none.
func partitionOf(dir string) TopicPartition {
	tp, _ := parseDirName(filepath.Base(dir))
	return tp
}

// asideName is the name for a partition's directory that leaves service: unique, and within the 255 bytes of a name.
func asideName(tp TopicPartition, unique uuid.UUID, suffix string) string {
	tail := fmt.Sprintf(".%x%s", unique[:], suffix)
	partition := "-" + strconv.Itoa(int(tp.Partition))
	topic := tp.Topic[:min(len(tp.Topic), 255-len(tail)-len(partition))]
	return topic + partition + tail
}
