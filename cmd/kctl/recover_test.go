package main

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/karsttest"
)

// describeFiles returns the mode, modification time and checksum of everything in a directory.
func describeFiles(w harness, dir string) map[string]string {
	all := map[string]string{}
	w.check(filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		var data []byte
		if !info.IsDir() {
			data, err = os.ReadFile(path)
		}
		all[path] = fmt.Sprintf("%s %s %x", info.Mode(), info.ModTime(), sha256.Sum256(data))
		return err
	}))
	return all
}

func TestDryRunOfRecoverLeavesTheDirectoryAlone(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	b := karsttest.Start(t, karsttest.OnDisk(data), karsttest.Topic("orders", 1))
	w := newHarness(t, b.Bootstrap()[0])
	b.Stop()
	// Starting the broker would recreate the lock file, and delete the unfinished snapshot.
	w.check(os.Remove(filepath.Join(data, "cluster.lock")))
	w.check(os.Mkdir(filepath.Join(data, "raft", "snapshots", "9-9-9.tmp"), 0o700))
	for _, mode := range []string{"--dry-run", "--dry-run --forget-cluster"} {
		before := describeFiles(w, data)
		stdout, stderr, status := execute(t, "", append(strings.Fields("cluster recover "+mode), "--data", data)...)
		if status != 0 || !strings.Contains(stdout, "1 topic") {
			t.Errorf("%s: status %d\n%s%s", mode, status, stdout, stderr)
		}
		if d := cmp.Diff(before, describeFiles(w, data)); d != "" {
			t.Errorf("%s has changed the directory:\n%s", mode, d)
		}
	}
}
