package node

import (
	"encoding/json"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/cluster/durability"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// syncedTopicsFile holds a syncedTopicsRecord in the data directory; see package durability.
const syncedTopicsFile = "synced-topics.json"

type syncedTopicsRecord struct {
	// Run is the incarnation that wrote the file. The file is invalid once a later run has
	// registered, even if that was a release that does not know the file.
	Run string `json:"run"`
	durability.SyncedTopics
}

// loadSyncedTopics returns the topics that the last registered run stored as synced. It must be
// called before this run registers. A missing or unreadable file gives the empty set.
func (n *Node) loadSyncedTopics() durability.SyncedTopics {
	var r syncedTopicsRecord
	text, _, err := vfs.ReadFile(n.o.FS, filepath.Join(n.o.Config.Data, syncedTopicsFile))
	if err != nil || json.Unmarshal(text, &r) != nil ||
		!slices.ContainsFunc(n.dirs.BrokerRunHistory().KnownRuns, func(run uuid.UUID) bool { return run.String() == r.Run }) {
		return durability.SyncedTopics{}
	}
	return r.SyncedTopics
}

// saveSyncedTopics durably replaces the stored topics. For the empty set it removes the file, which
// needs no disk space.
func (n *Node) saveSyncedTopics(topics durability.SyncedTopics) (err error) {
	defer func() { // a full disk has its own finding
		n.failures.Report(taskhealth.Task{Kind: taskhealth.KindCheckpoints, Name: syncedTopicsFile}, files.IgnoreDiskFull(err))
	}()
	path := filepath.Join(n.o.Config.Data, syncedTopicsFile)
	if (durability.SyncedTopics{}).ContainsAll(topics) {
		if err := n.o.FS.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return n.o.FS.SyncDir(n.o.Config.Data)
	}
	text, err := json.Marshal(syncedTopicsRecord{n.incarnation.String(), topics})
	if err != nil {
		return err
	}
	return vfs.WriteAtomic(n.o.FS, path, text)
}
