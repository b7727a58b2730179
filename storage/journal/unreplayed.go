package journal

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/wal"
)

// Unreplayed is a journal that a crash has left in a log directory. Until it is replayed, the
// segments may be missing records that were reported as synced.
type Unreplayed struct {
	// Corruptions holds the first corruption in each file. The corrupt commits are lost, and it is
	// unknown which logs they belonged to.
	Corruptions []*files.CorruptError

	fs           vfs.FS
	dir          string
	ids          []fileID // the files that exist or are listed, the oldest first
	listed       []fileID
	retired      []fileID // obsolete files; one that is still listed indicates an interrupted removal
	hasList      bool
	partitions   map[string]bool  // the exact names of the directories in dir
	invalidBelow map[string]int64 // for each released log, the number of entries before its last release

	unreadable map[fileID]map[int64]bool // see badSectorFile
}

// Exists reports whether the entries of a log directory include a journal or a part of one.
func Exists(entries []fs.DirEntry) bool {
	return dirstate.HasJournalFileList(entries) || len(journalFiles(entries, "")) > 0
}

// Read reads and checks the journal of a log directory that is not in use, and changes nothing. The
// result is nil if there is none.
func Read(fsys vfs.FS, dir string) (*Unreplayed, error) {
	entries, err := fsys.ReadDir(dir)
	if err != nil || !Exists(entries) {
		return nil, err
	}
	p := &Unreplayed{fs: fsys, dir: dir, partitions: map[string]bool{}, invalidBelow: map[string]int64{}}
	p.unreadable = map[fileID]map[int64]bool{}
	for _, e := range entries {
		p.partitions[e.Name()] = vfs.IsDir(fsys, dir, e)
	}
	p.hasList = dirstate.HasJournalFileList(entries)
	if p.hasList {
		listed, err := fsys.ReadDir(listPath(dir))
		if err != nil {
			return nil, err
		}
		p.listed = journalFiles(listed, "")
	}
	p.ids = append(journalFiles(entries, ""), p.listed...)
	slices.SortFunc(p.ids, fileID.compare)
	p.ids = slices.Compact(p.ids)
	p.retired = append(journalFiles(entries, suffixRetired), journalFiles(entries, files.SuffixCorrupt)...)
	p.Corruptions, err = p.eachEntry(func(n int64, e entry) error {
		if e.base == released {
			p.invalidBelow[e.log] = n
		}
		return nil
	})
	return p, err
}

// journalFiles returns the files of a journal with a suffix among a directory's entries.
func journalFiles(entries []fs.DirEntry, suffix string) (ids []fileID) {
	for _, e := range entries {
		name, has := strings.CutSuffix(e.Name(), suffix)
		if id, ok := parseName(name); has && ok {
			ids = append(ids, id)
		}
	}
	return ids
}

// eachEntry passes all intact entries to visit, with their number.
func (p *Unreplayed) eachEntry(visit func(n int64, e entry) error) (corruptions []*files.CorruptError, err error) {
	var n int64
	visitCommit := func(commit []byte) error {
		for ; len(commit) > 0; n++ {
			e, rest, err := nextEntry(commit)
			if err == nil {
				commit, err = rest, visit(n, e)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	for _, id := range p.ids {
		if slices.Contains(p.retired, id) {
			continue
		}
		path, before := filepath.Join(p.dir, id.name()), n
		f, err := p.fs.OpenFile(path, os.O_RDONLY, 0)
		if errors.Is(err, fs.ErrNotExist) {
			corruptions = append(corruptions, &files.CorruptError{Path: path, Pos: -1, Reason: "journal file is missing"})
			continue
		} else if err != nil {
			return nil, err
		}
		bad, err := p.readFile(f, id, visitCommit)
		if err = errors.Join(err, f.Close()); err != nil {
			return nil, err
		}
		if bad == nil && n > before && !slices.Contains(p.listed, id) {
			bad = &files.CorruptError{Path: path, Pos: -1, Reason: "this journal file is no longer listed in " +
				dirstate.CleanShutdownFile + ", so another program may have changed the logs"}
		}
		if bad != nil {
			corruptions = append(corruptions, bad)
		}
	}
	return corruptions, nil
}

// readFile is like wal.Read, but reports a persistently unreadable sector as corruption.
func (p *Unreplayed) readFile(f vfs.File, id fileID, visit func(commit []byte) error) (*files.CorruptError, error) {
	firstPass := p.unreadable[id] == nil
	if firstPass {
		p.unreadable[id] = map[int64]bool{}
	}
	bad, err := wal.Read(badSectorFile{f, p.unreadable[id], firstPass}, id.format, id.number, visit)
	if at := slices.Sorted(maps.Keys(p.unreadable[id])); len(at) > 0 {
		bad = &files.CorruptError{Path: f.Name(), Pos: at[0], Reason: "a sector cannot be read"}
	}
	return bad, err
}

// Remove deletes the journal, whose records the caller has made durable in the segments. A corrupt
// file is kept, with the suffix files.SuffixCorrupt. An interrupted Remove leaves the newer files,
// which can be replayed again.
func (p *Unreplayed) Remove() error {
	for _, id := range p.ids {
		suffix, path := suffixRetired, filepath.Join(p.dir, id.name())
		if slices.ContainsFunc(p.Corruptions, func(d *files.CorruptError) bool { return d.Path == path }) {
			suffix = files.SuffixCorrupt
		}
		if err := renameWithSuffix(p.fs, p.dir, id, suffix); err != nil {
			return err
		}
	}
	for _, id := range p.listed {
		if err := unlist(p.fs, p.dir, id); err != nil {
			return err
		}
	}
	if p.hasList {
		if err := removeList(p.fs, p.dir); err != nil {
			return err
		}
	}
	entries, err := p.fs.ReadDir(p.dir)
	return errors.Join(err, DeleteObsoleteFiles(p.fs, p.dir, entries))
}

// DeleteObsoleteFiles deletes the retired files among the entries of a log directory that has no
// pending journal.
func DeleteObsoleteFiles(fsys vfs.FS, dir string, entries []fs.DirEntry) (err error) {
	for _, id := range journalFiles(entries, suffixRetired) {
		err = errors.Join(err, fsys.Remove(filepath.Join(dir, id.name()+suffixRetired)))
	}
	return err
}
