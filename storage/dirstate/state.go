package dirstate

import (
	"bytes"
	"cmp"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// State is what the files in the root of a log directory record about its partitions.
type State struct {
	path            string
	Start           *StartupRecord // the start record of the last run; nil if Karst never ran here
	Shutdown        LastShutdown
	Checkpoints     map[files.TopicPartition]CheckpointOffsets
	ManifestEntries map[files.TopicPartition]ManifestEntry // nil without a valid manifest
	// MissingPartitions has the topic ids of the partitions that should have a directory but have none.
	MissingPartitions map[files.TopicPartition]uuid.UUID
	Entries           []fs.DirEntry
	sameBoot          bool // the machine has not rebooted since the last run
	HadIOError        bool // the last run had an I/O error here
}

// Read reads the state of a log directory that is not in use, and changes nothing.
func Read(fsys vfs.FS, path string) (*State, error) {
	return Load(fsys, path, BootID(fsys), slog.New(slog.DiscardHandler))
}

// BootID returns an id that changes with each boot of the machine. A simulated file system can
// supply its own.
func BootID(fsys vfs.FS) string { return cmp.Or(vfs.BootID(fsys), kernelBootID()) }

// Load is like Read, but uses the given boot id and logs corrupt files.
func Load(fsys vfs.FS, path, boot string, logger *slog.Logger) (s *State, err error) {
	s = &State{path: path}
	if s.Entries, err = fsys.ReadDir(path); err != nil {
		return nil, err
	}
	if s.Start, err = ReadStartupRecord(fsys, path); err != nil {
		return nil, err
	}
	if !HasJournalFileList(s.Entries) {
		if s.Shutdown, err = readShutdown(fsys, path, s.Start, logger); err != nil {
			return nil, err
		}
	}
	if s.Checkpoints, err = readCheckpoints(fsys, path, logger); err != nil || s.Start == nil {
		return s, err
	}
	s.sameBoot = boot != "" && s.Start.Boot == boot
	s.HadIOError = slices.ContainsFunc(s.Entries, func(e fs.DirEntry) bool { return e.Name() == IOErrorMarkerName(s.Start.Meta.DirectoryID) })
	if err := s.readManifest(fsys, logger); err != nil {
		return nil, err
	}
	s.findMissing(fsys)
	return s, nil
}

// PageCacheSurvived reports whether everything that the last run wrote is still present, including
// unsynced data.
func (s *State) PageCacheSurvived() bool { return s.sameBoot && !s.HadIOError }

// readManifest reads the manifest, unless an earlier version or Kafka has used the directory since it was written.
func (s *State) readManifest(fsys vfs.FS, logger *slog.Logger) error {
	b, err := files.ReadIfExists(fsys, filepath.Join(s.path, ManifestFile))
	if err != nil || b == nil {
		return err
	}
	m, err := parseManifest(b)
	if err != nil {
		logger.Warn("rewriting a corrupt file", "file", filepath.Join(s.path, ManifestFile), "err", err)
		return nil
	}
	// A checkpoint without Karst's checksum line means that Kafka has run here since.
	for _, name := range []string{files.RecoveryPointFile, files.HighWatermarkFile} {
		if b, err := files.ReadIfExists(fsys, filepath.Join(s.path, name)); err != nil || len(b) > 0 &&
			!bytes.Contains(b, []byte(files.CheckpointChecksumKey)) {
			return err
		}
	}
	if slices.Contains(m.Runs[:], s.Start.Incarnation) {
		s.ManifestEntries = make(map[files.TopicPartition]ManifestEntry, len(m.Logs))
		for _, e := range m.Logs {
			s.ManifestEntries[e.Partition] = e
		}
	}
	return nil
}

// findMissing finds the recorded partitions that have no directory. It leaves out deleted
// partitions, which may still be listed while their renamed directory waits to be unlinked.
func (s *State) findMissing(fsys vfs.FS) {
	s.MissingPartitions = map[files.TopicPartition]uuid.UUID{}
	for tp, e := range s.ManifestEntries {
		s.MissingPartitions[tp] = e.ID
	}
	for tp, l := range s.Shutdown.Logs {
		s.MissingPartitions[tp] = l.ID
	}
	stem := func(name string) string { return name[:strings.LastIndexByte(name, '.')] }
	deleted := map[string][]string{}
	for _, e := range s.Entries {
		if tp, kind := files.ParseDirName(e.Name()); kind == "" && vfs.IsDir(fsys, s.path, e) {
			delete(s.MissingPartitions, tp)
		} else if kind == files.DirSuffixDelete || files.IsRetainedDirName(e.Name()) {
			deleted[stem(e.Name())] = append(deleted[stem(e.Name())], e.Name())
		}
	}
	maps.DeleteFunc(s.MissingPartitions, func(tp files.TopicPartition, id uuid.UUID) bool {
		return slices.ContainsFunc(deleted[stem(files.SuffixedDirName(tp, id, files.DirSuffixDelete))], func(name string) bool {
			m, err := files.ReadPartitionMetadata(fsys, filepath.Join(s.path, name))
			return err != nil || m.TopicID == id
		})
	})
}

// MissingPartitionDirs lists the paths of the partition directories that should exist and do not,
// in order.
func (s *State) MissingPartitionDirs() []string {
	var out []string
	for _, tp := range slices.SortedFunc(maps.Keys(s.MissingPartitions), files.TopicPartition.Compare) {
		out = append(out, filepath.Join(s.path, tp.String()))
	}
	return out
}

// ListsPartition reports whether the log directory's files list the partition whose directory is dir, even
// if dir is missing.
func (s *State) ListsPartition(dir string) bool {
	_, listed := s.ManifestEntries[files.PartitionOfDir(dir)]
	_, closed := s.Shutdown.Logs[files.PartitionOfDir(dir)]
	return listed || closed
}

// LogOptions returns what is recorded about the partition in dir, and whether that directory is missing.
func (s *State) LogOptions(fsys vfs.FS, dir string) (o commitlog.Options, missing bool) {
	tp := files.PartitionOfDir(dir)
	h := s.RecoveryHints(tp)
	return h.ApplyToLogOptions(commitlog.Options{FS: fsys, Dir: dir, TopicID: s.MissingPartitions[tp]}), h.Missing
}

// RecoveryHints returns everything that the log directory's checkpoints, manifest and shutdown
// marker record about one partition.
func (s *State) RecoveryHints(tp files.TopicPartition) RecoveryHints {
	// Kafka's clean shutdown marker covers all logs.
	h := RecoveryHints{Offsets: s.CheckpointOffsets(tp), Clean: s.Shutdown.Clean && s.Shutdown.Logs == nil}
	if known, ok := s.Shutdown.Logs[tp]; ok {
		h.Clean, h.Ends = true, &known.Ends
		h.Offsets = CheckpointOffsets{known.Ends.End, known.Ends.HighWatermark, known.Ends.Start, h.Offsets[CheckpointCleanerOffset]}
	}
	e, ok := s.ManifestEntries[tp]
	if !ok { // not in the manifest: after a power loss, the last run may have ended before it recovered this log
		e.SameBoot = s.Start != nil && !s.Start.MayHaveLostUnsynced
	}
	h.RecoveryFlags = RecoveryFlags{Tracked: e.Tracked, SameBoot: h.Clean || e.SameBoot && s.PageCacheSurvived()}
	_, h.Missing = s.MissingPartitions[tp]
	return h
}

// CheckpointOffsets returns the checkpointed offsets of tp.
func (s *State) CheckpointOffsets(tp files.TopicPartition) CheckpointOffsets {
	if p, ok := s.Checkpoints[tp]; ok {
		return p
	}
	return NoCheckpointOffsets()
}

// RecoveryHints is what the log directory's files record about a log before it is opened.
type RecoveryHints struct {
	Offsets CheckpointOffsets
	Clean   bool                     // the last shutdown was clean
	Ends    *commitlog.ShutdownState // the log's offsets in the clean shutdown marker, or nil
	RecoveryFlags
	Missing bool // the partition's directory is gone
	Created bool // the log was created in this run
}

// ApplyToLogOptions copies the hints into the log's options.
func (h *RecoveryHints) ApplyToLogOptions(o commitlog.Options) commitlog.Options {
	o.RecoveryPoint, o.HighWatermark = max(0, h.Offsets[CheckpointRecoveryPoint]), max(0, h.Offsets[CheckpointHighWatermark])
	o.LogStart, o.Cleaned = max(0, h.Offsets[CheckpointLogStart]), max(0, h.Offsets[CheckpointCleanerOffset])
	o.CleanShutdown, o.AtShutdown, o.SameBoot, o.GapsTracked = h.Clean, h.Ends, h.SameBoot, h.Tracked
	return o
}
