package storage

import (
	"bytes"
	"cmp"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/mutant"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/internal/vfs"
)

// DirState is what the files in the root of a log directory record about its partitions.
type DirState struct {
	path     string
	start    *startRecord // of the last run; nil if Karst never ran here
	clean    cleanStop
	points   map[TopicPartition]checkpointed
	listed   map[TopicPartition]manifestEntry // nil without a valid manifest
	missing  map[TopicPartition]uuid.UUID     // recorded, not deleted, and without a directory
	entries  []fs.DirEntry
	sameBoot bool // as the last run
	failed   bool // the last run had an I/O error here
}

// ReadDirState reads the state of a log directory that is not in use, and changes nothing.
func ReadDirState(fsys vfs.FS, path string) (*DirState, error) {
	return readDirState(fsys, path, bootID(fsys), slog.New(slog.DiscardHandler))
}

// bootID identifies the boot of the machine, which a simulated file system may stand for.
func bootID(fsys vfs.FS) string { return cmp.Or(vfs.BootID(fsys), kernelBootID()) }

func readDirState(fsys vfs.FS, path, boot string, logger *slog.Logger) (s *DirState, err error) {
	s = &DirState{path: path}
	if s.entries, err = fsys.ReadDir(path); err != nil {
		return nil, err
	}
	if s.start, err = readStart(fsys, path); err != nil {
		return nil, err
	}
	if s.clean, err = readCleanStop(fsys, path, s.start, logger); err != nil {
		return nil, err
	}
	if s.points, err = readCheckpoints(fsys, path, logger); err != nil || s.start == nil {
		return s, err
	}
	s.sameBoot = boot != "" && s.start.boot == boot
	s.failed = slices.ContainsFunc(s.entries, func(e fs.DirEntry) bool { return e.Name() == failureMark(s.start.meta.DirectoryID) })
	if err := s.readManifest(fsys, logger); err != nil {
		return nil, err
	}
	s.findMissing(fsys)
	return s, nil
}

// readManifest reads the manifest, unless an earlier version or Kafka has used the directory since it was written.
func (s *DirState) readManifest(fsys vfs.FS, logger *slog.Logger) error {
	b, err := readWhole(fsys, filepath.Join(s.path, manifestFile))
	if err != nil || b == nil {
		return err
	}
	m, err := parseManifest(b)
	if err != nil {
		logger.Warn("damaged file is made anew", "file", filepath.Join(s.path, manifestFile), "err", err)
		return nil
	}
	for _, name := range []string{recoveryPointFile, highWatermarkFile} { // Kafka writes them without a checksum
		if b, err := readWhole(fsys, filepath.Join(s.path, name)); err != nil || len(b) > 0 && !bytes.Contains(b, []byte(checksumName)) {
			return err
		}
	}
	if slices.Contains(m.runs[:], s.start.incarnation) {
		s.listed = make(map[TopicPartition]manifestEntry, len(m.logs))
		for _, e := range m.logs {
			s.listed[e.tp] = e
		}
	}
	return nil
}

// findMissing finds the recorded partitions without a directory. A deleted partition may still be listed while its
// renamed directory waits for the reaper.
func (s *DirState) findMissing(fsys vfs.FS) {
	s.missing = map[TopicPartition]uuid.UUID{}
	for tp, e := range s.listed {
		s.missing[tp] = e.id
	}
	for tp, l := range s.clean.logs {
		s.missing[tp] = l.id
	}
	stem := func(name string) string { return name[:strings.LastIndexByte(name, '.')] }
	deleted := map[string][]string{}
	for _, e := range s.entries {
		if tp, kind := parseDirName(e.Name()); kind == "" && vfs.IsDir(fsys, s.path, e) {
			delete(s.missing, tp)
		} else if kind == suffixDelete {
			deleted[stem(e.Name())] = append(deleted[stem(e.Name())], e.Name())
		}
	}
	maps.DeleteFunc(s.missing, func(tp TopicPartition, id uuid.UUID) bool {
		return mutant.On(38) || slices.ContainsFunc(deleted[stem(asideName(tp, id, suffixDelete))], func(name string) bool {
			m, err := ReadPartitionMetadata(fsys, filepath.Join(s.path, name))
			return err != nil || m.TopicID == id
		})
	})
}

// Missing lists the paths of the partition directories that should exist and do not, in order.
func (s *DirState) Missing() []string {
	var out []string
	for _, tp := range slices.SortedFunc(maps.Keys(s.missing), TopicPartition.Compare) {
		out = append(out, filepath.Join(s.path, tp.String()))
	}
	return out
}

// Records reports whether dir is the directory of a recorded partition, whether it exists or not.
func (s *DirState) Records(dir string) bool {
	_, listed := s.listed[partitionOf(dir)]
	_, closed := s.clean.logs[partitionOf(dir)]
	return listed || closed
}

// LogOptions returns what is recorded about the partition in dir, and whether that directory is missing.
func (s *DirState) LogOptions(fsys vfs.FS, dir string) (o Options, missing bool) {
	tp := partitionOf(dir)
	h := s.hints(tp)
	return h.fill(Options{FS: fsys, Dir: dir, TopicID: s.missing[tp]}), h.missing
}

// hints is all that is recorded about one partition.
func (s *DirState) hints(tp TopicPartition) slotHints {
	h := slotHints{offsets: s.checkpointed(tp), clean: s.clean.clean && s.clean.logs == nil} // Kafka's marker covers all
	if known, ok := s.clean.logs[tp]; ok {
		h.clean, h.ends = true, &known.ends
		h.offsets = checkpointed{known.ends.End, known.ends.HighWatermark, known.ends.Start, h.offsets[cleanerPoint]}
	}
	e, ok := s.listed[tp]
	if !ok { // if the last run began after a power cut, it may have ended before it recovered this log
		e.sameBoot = s.start != nil && !s.start.broken
	}
	h.logTrust = logTrust{tracked: e.tracked, sameBoot: h.clean || e.sameBoot && s.sameBoot && !s.failed}
	_, h.missing = s.missing[tp]
	return h
}

func (s *DirState) checkpointed(tp TopicPartition) checkpointed {
	if p, ok := s.points[tp]; ok {
		return p
	}
	return absentOffsets()
}

// slotHints is what the directory's files say about a log before it is opened.
type slotHints struct {
	offsets checkpointed
	clean   bool  // the last stop was clean
	ends    *Ends // with clean, when the marker has them
	logTrust
	missing bool // its directory is gone
	created bool // in this run
}

// fill copies the hints into the options of a log.
func (h *slotHints) fill(o Options) Options {
	o.RecoveryPoint, o.HighWatermark = max(0, h.offsets[recoveryPoint]), max(0, h.offsets[highWatermark])
	o.LogStart, o.Cleaned = max(0, h.offsets[logStart]), max(0, h.offsets[cleanerPoint])
	o.Clean, o.CleanEnd, o.SameBoot, o.Tracked = h.clean, h.ends, h.sameBoot, h.tracked
	return o
}
