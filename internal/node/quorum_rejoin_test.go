package node

import (
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/karstlog/karst/cluster/quorum"
)

// A quarantine that is interrupted halfway leaves a log that counts as missing, and the next
// attempt finishes the work.
func TestMetadataQuarantineIsResumableAndRepeatable(t *testing.T) {
	dir := t.TempDir()
	left := fstest.MapFS{"cluster.a.old/raft.db": {}, "server-id": {}, "snapshots/1/meta.json": {}}
	if err := os.CopyFS(dir, left); err != nil || !quorum.RaftFilesMissing(dir) {
		t.Fatalf("the log is not gone: %v", err)
	}
	if err := quarantineMetadata(dir, "cluster.b.old"); err != nil {
		t.Fatal(err)
	}
	entries, err := os.ReadDir(dir)
	kept, _ := filepath.Glob(filepath.Join(dir, "cluster.?.old", "*")) // the pattern is valid
	if err != nil || len(entries) != 2 || len(kept) != 3 {
		t.Errorf("left %v, kept %v: %v", entries, kept, err)
	}
}
