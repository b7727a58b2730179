package node

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage"
)

// probeFile is rewritten to measure a disk's sync latency. Its content is irrelevant.
const probeFile = "karst.probe"

// measureSyncLatency returns how long a small write and sync take on this broker's slowest disk, or
// 0. It skips failing directories, which package storage reports.
func (n *Node) measureSyncLatency() (slowest time.Duration) {
	problems, timed := n.dirs.Problems(), map[string]bool{}
	for _, dir := range append([]string{n.o.Config.Data}, n.o.Config.LogDirs...) {
		if slices.ContainsFunc(problems, func(p storage.DirProblem) bool { return p.Path == dir }) {
			continue
		}
		info, err := n.o.FS.Stat(dir)
		if err != nil || timed[vfs.Device(info)] {
			continue
		}
		timed[vfs.Device(info)] = true
		began := time.Now()
		if syncBlock(n.o.FS, filepath.Join(dir, probeFile)) == nil {
			slowest = max(slowest, time.Since(began))
		}
	}
	return slowest
}

// syncBlock writes in place, so that the sync need not wait for the file system's journal.
func syncBlock(files vfs.FS, path string) error {
	f, err := files.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(make([]byte, 512), 0)
	return errors.Join(err, f.Sync(), f.Close())
}
