package inspect

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// KafkaImportSource describes log directories that Apache Kafka wrote.
type KafkaImportSource struct {
	ClusterID string          // empty if no log directory names a cluster
	NodeID    int32           // -1 if no log directory names a node
	Topics    []ImportedTopic // by name, including internal topics
}

// ImportedTopic is one topic in the log directories that Kafka wrote.
type ImportedTopic struct {
	Name       string
	ID         uuid.UUID           // zero when Kafka was older than 2.8
	Partitions []ImportedPartition // by number; there may be gaps
	// Compacted indicates that Kafka's cleaner has processed the topic. The log directories do not
	// store cleanup.policy itself.
	Compacted bool
}

// ImportedPartition is one partition's log.
type ImportedPartition struct {
	Partition  int32
	Start, End int64 // the log's offsets; End is -1 if it is unknown without opening the log
	LastEpoch  int32 // newest leader epoch, -1 when unknown
}

// ScanKafkaLogDirs reads log directories that Apache Kafka wrote, and changes nothing. It skips
// missing and empty ones. It fails if they belong to different clusters or nodes, a topic has two
// ids, a partition has two directories, or meta.properties or partition.metadata is corrupt.
func ScanKafkaLogDirs(fsys vfs.FS, paths []string) (KafkaImportSource, error) {
	scan := importScan{fs: fsys, out: KafkaImportSource{NodeID: -1}, topics: map[string]*ImportedTopic{}}
	for _, path := range paths {
		if err := scan.scanLogDir(path); err != nil {
			return KafkaImportSource{}, fmt.Errorf("scan %s: %w", path, err)
		}
	}
	for _, t := range scan.topics {
		slices.SortFunc(t.Partitions, func(a, b ImportedPartition) int { return int(a.Partition) - int(b.Partition) })
		scan.out.Topics = append(scan.out.Topics, *t)
	}
	slices.SortFunc(scan.out.Topics, func(a, b ImportedTopic) int { return strings.Compare(a.Name, b.Name) })
	return scan.out, nil
}

type importScan struct {
	fs     vfs.FS
	out    KafkaImportSource
	topics map[string]*ImportedTopic
}

func (c *importScan) scanLogDir(path string) error {
	entries, err := c.fs.ReadDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	switch m, err := files.ReadMetaProperties(c.fs, path); {
	case err == nil:
		if err := c.checkOwner(m); err != nil {
			return err
		}
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	starts, err := readOptionalCheckpoint(c.fs, path, files.LogStartFile)
	if err != nil {
		return err
	}
	cleaned, err := readOptionalCheckpoint(c.fs, path, files.CleanerOffsetFile)
	if err != nil {
		return err
	}
	ends := map[files.TopicPartition]int64{}
	if _, err := c.fs.Stat(filepath.Join(path, dirstate.KafkaCleanShutdownFile)); err == nil {
		// After a clean shutdown, the recovery points are the log end offsets.
		if ends, err = readOptionalCheckpoint(c.fs, path, files.RecoveryPointFile); err != nil {
			return err
		}
	}
	for _, e := range entries {
		tp, kind := files.ParseDirName(e.Name())
		if kind != "" || !vfs.IsDir(c.fs, path, e) {
			continue
		}
		p := ImportedPartition{Partition: tp.Partition, Start: starts[tp], End: -1, LastEpoch: -1}
		if end, ok := ends[tp]; ok {
			p.End = end
		}
		if err := c.addPartition(filepath.Join(path, e.Name()), tp.Topic, p); err != nil {
			return err
		}
		if _, ok := cleaned[tp]; ok {
			c.topics[tp.Topic].Compacted = true
		}
	}
	return nil
}

// readOptionalCheckpoint reads an offset checkpoint file. It treats a missing or corrupt file as
// empty.
func readOptionalCheckpoint(fsys vfs.FS, dir, name string) (map[files.TopicPartition]int64, error) {
	m, err := files.ReadCheckpoint(fsys, filepath.Join(dir, name))
	if errors.Is(err, fs.ErrNotExist) || files.IsCorrupt(err) {
		return map[files.TopicPartition]int64{}, nil
	}
	return m, err
}

func (c *importScan) checkOwner(m files.MetaProperties) error {
	if c.out.NodeID >= 0 && c.out.NodeID != m.NodeID {
		return fmt.Errorf("it belongs to node %d, but another directory belongs to node %d", m.NodeID, c.out.NodeID)
	}
	if c.out.ClusterID != "" && m.ClusterID != "" && c.out.ClusterID != m.ClusterID {
		return fmt.Errorf("it belongs to cluster %s, but another directory belongs to cluster %s", m.ClusterID, c.out.ClusterID)
	}
	c.out.NodeID = m.NodeID
	if m.ClusterID != "" {
		c.out.ClusterID = m.ClusterID
	}
	return nil
}

func (c *importScan) addPartition(path, topic string, p ImportedPartition) error {
	m, err := files.ReadPartitionMetadata(c.fs, path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	t := c.topics[topic]
	if t == nil {
		t = &ImportedTopic{Name: topic, ID: m.TopicID}
		c.topics[topic] = t
	}
	if t.ID.IsZero() {
		t.ID = m.TopicID
	}
	if !m.TopicID.IsZero() && m.TopicID != t.ID {
		return fmt.Errorf("topic %s has two ids, %s and %s (in %s); one of them belongs to a deleted topic with the "+
			"same name, so move that topic's directories elsewhere", topic, t.ID, m.TopicID, filepath.Base(path))
	}
	if slices.ContainsFunc(t.Partitions, func(o ImportedPartition) bool { return o.Partition == p.Partition }) {
		return fmt.Errorf("partition %s-%d is in two log directories", topic, p.Partition)
	}
	epochs, err := files.ReadEpochFile(c.fs, filepath.Join(path, files.EpochFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !files.IsCorrupt(err) {
		return err
	}
	if n := len(epochs); n > 0 {
		p.LastEpoch = epochs[n-1].Epoch
	}
	if base, err := c.firstBase(path); err != nil {
		return err
	} else if base > p.Start {
		p.Start = base
	}
	t.Partitions = append(t.Partitions, p)
	return nil
}

// firstBase is the base offset of the oldest segment.
func (c *importScan) firstBase(path string) (int64, error) {
	entries, err := c.fs.ReadDir(path)
	if err != nil {
		return 0, err
	}
	for _, e := range entries { // sorted by name, and the names have leading zeros
		stem, ok := strings.CutSuffix(e.Name(), ".log")
		if !ok || len(stem) != 20 {
			continue
		}
		if digits := strings.TrimLeft(stem, "0"); digits != "" {
			return files.ParseNumber(digits, 64)
		}
		return 0, nil
	}
	return 0, nil
}
