package inspect

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

func TestScanForImportReadsKafkaLogDirs(t *testing.T) {
	disk := vfs.NewMem(1)
	fixture.UnpackKafkaDir(t, disk, "/k")
	f := vfs.NewFaulty(disk)
	if err := files.WriteCheckpoint(disk, "/k/"+files.CleanerOffsetFile,
		map[files.TopicPartition]int64{{Topic: "compacted", Partition: 0}: 10}); err != nil {
		t.Fatal(err)
	}
	got, err := ScanKafkaLogDirs(f, []string{"/missing", "/k"})
	if err != nil {
		t.Fatal(err)
	}
	if ops := f.RecordedOps(); len(ops) != 0 {
		t.Errorf("the scan changed something: %v", ops)
	}
	if got.ClusterID != fixture.KafkaClusterID || got.NodeID != 1 || len(got.Topics) != 10 {
		t.Errorf("cluster %s, node %d, %d topics", got.ClusterID, got.NodeID, len(got.Topics))
	}
	var names []string
	byName := map[string]ImportedTopic{}
	for _, topic := range got.Topics {
		names = append(names, topic.Name)
		byName[topic.Name] = topic
	}
	want := []string{"__transaction_state", "compacted", "gzip", "lz4", "plain", "snappy", "stamped", "trimmed", "txn", "zstd"}
	if d := cmp.Diff(want, names); d != "" {
		t.Error(d)
	}
	if n := len(byName["__transaction_state"].Partitions); n != 50 || byName["__transaction_state"].Partitions[49].Partition != 49 {
		t.Errorf("%d transaction partitions", n)
	}
	if !byName["compacted"].Compacted || byName["plain"].Compacted {
		t.Error("which topics were compacted is not known")
	}
	trimmed := ImportedTopic{"trimmed", fixture.ParseUUID(t, "OVz3UowMR8u_lC0Ktg94OQ"), []ImportedPartition{{0, 60, 100, 0}}, false}
	if d := cmp.Diff(trimmed, byName["trimmed"]); d != "" {
		t.Error(d)
	}
	if d := cmp.Diff([]ImportedPartition{{0, 0, 3000, 0}}, byName["plain"].Partitions); d != "" {
		t.Error(d)
	}
	if err := disk.Remove("/k/" + dirstate.KafkaCleanShutdownFile); err != nil {
		t.Fatal(err)
	}
	if got, _ := ScanKafkaLogDirs(disk, []string{"/k"}); got.Topics[4].Partitions[0].End != -1 {
		t.Error("an end is claimed after a crash")
	}
}

func TestScanForImportRejectsInconsistentLogDirs(t *testing.T) {
	meta := func(cluster string, node int32) files.MetaProperties {
		return files.MetaProperties{Version: 1, ClusterID: cluster, NodeID: node}
	}
	for name, break_ := range map[string]func(m *vfs.Mem) error{
		"other cluster": func(m *vfs.Mem) error { return files.WriteMetaProperties(m, "/l", meta("x", 1), fixture.BaseTime) },
		"other node": func(m *vfs.Mem) error {
			return files.WriteMetaProperties(m, "/l", meta(fixture.KafkaClusterID, 2), fixture.BaseTime)
		},
		"damaged": func(m *vfs.Mem) error { return vfs.WriteAtomic(m, "/l/meta.properties", []byte("\x00\x00\x00")) },
		"two ids": func(m *vfs.Mem) error {
			return errors.Join(m.MkdirAll("/l/plain-1", 0o755), files.WritePartitionMetadata(m, "/l/plain-1", files.PartitionMetadata{TopicID: uuid.UUID{7}}))
		},
		"two places": func(m *vfs.Mem) error { return m.MkdirAll("/l/plain-0", 0o755) },
	} {
		m := vfs.NewMem(1)
		fixture.UnpackKafkaDir(t, m, "/k")
		if err := errors.Join(m.MkdirAll("/l", 0o755), break_(m)); err != nil {
			t.Fatal(err)
		}
		if _, err := ScanKafkaLogDirs(m, []string{"/k", "/l"}); err == nil || !strings.Contains(err.Error(), "/l") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
