package journal

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// Options say where a journal is, and what it takes.
type Options struct {
	FS  vfs.FS
	Dir string    // the log directory
	Run uuid.UUID // the random id of this run of the broker

	// MaxAppend is the most unsynced bytes that a log may have. More are cheaper to sync in their
	// segment than to write twice.
	MaxAppend int64
	// A file takes no more records once it has MaxBytes, and none of more than MaxLogs logs.
	MaxBytes int64
	MaxLogs  int
}

// maxCommitBytes is the size at which a commit takes no more logs. It bounds the buffers, and how
// long the logs are locked.
const maxCommitBytes = 1 << 20

// maxFiles limits the files that are made for records: one is retired while the next takes commits.
// Each failed write would otherwise leave another.
const maxFiles = 2

// Journal writes the journal of one log directory. It has no file until a log uses it, and runs no
// goroutine: the caller decides when to call Sync, and when to retire the oldest file.
type Journal struct {
	o     Options
	bytes atomic.Int64 // of the commits in all files

	mu struct { // held during writes and syncs
		sync.Mutex
		files        []*file // the oldest first; only the last one can be open
		next         fileID
		spare        *file  // the last retired file, which the next one overwrites
		commit, wire []byte // buffers for a commit, and for its sectors
	}
}

// file is a file of the journal.
type file struct {
	id     fileID
	f      vfs.File        // nil once the file takes no more commits
	size   int64           // of its commits
	length int64           // of the file, with padding and the sectors of an earlier one
	logs   map[string]Held // by the name of the partition's directory
}

// Held says how far a file of the journal holds the records of a log.
type Held struct {
	Log  *commitlog.Log
	name string
	base int64 // of the segment; the earlier ones are synced
	end  int64
}

// New returns the journal of a log directory that has none on disk; see Pending.
func New(o Options) *Journal {
	j := &Journal{o: o}
	j.mu.next = fileID(binary.BigEndian.Uint32(o.Run[:])) << 32
	return j
}

// Bytes is the size of the commits that are not retired yet.
func (j *Journal) Bytes() int64 { return j.bytes.Load() }

// Request asks for the sync of a log.
type Request struct {
	Log  *commitlog.Log
	Name string // of the partition's directory in the log directory
	// Stored is the result: all earlier appends to the log are durable. Otherwise the log needs a
	// sync of its own.
	Stored bool
}

// Sync makes the appends to the logs durable, as far as the journal takes them, and calls their
// OnSynced. After an error, the requests that are not Stored are as if Sync had not been called.
func (j *Journal) Sync(requests []Request) (err error) {
	for len(requests) > 0 && err == nil {
		var parts []part
		parts, requests, err = j.syncSome(requests)
		for i := range parts {
			if parts[i].request.Stored {
				parts[i].Notify()
			}
		}
	}
	return err
}

// part is one log's share of a commit.
type part struct {
	commitlog.JournalSync
	request *Request
}

// syncSome makes one commit for the first requests, and returns the rest. It checks the logs under
// the journal's lock. So Release comes either after the entry of a log that is being deleted, or
// there is no such entry.
func (j *Journal) syncSome(requests []Request) (parts []part, rest []Request, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	open, commit := j.openLocked(), j.mu.commit[:0]
	if open == nil && len(j.mu.files) >= maxFiles {
		return nil, nil, nil
	} else if open == nil {
		open = &file{}
	}
	room := j.o.MaxLogs - len(open.logs)
	for ; len(requests) > 0 && len(commit) < maxCommitBytes; requests = requests[1:] {
		r := &requests[0]
		_, held := open.logs[r.Name]
		if open.size >= j.o.MaxBytes || !held && room <= 0 {
			continue
		}
		var p part
		var ok bool
		if p, commit, ok = j.appendEntry(commit, r); !ok {
			continue
		}
		parts = append(parts, p)
		if !held {
			room--
		}
	}
	j.mu.commit = commit
	if len(commit) > 0 {
		open, err = j.commitLocked(commit)
	}
	for i := range parts {
		p := &parts[i]
		if open != nil && p.Size() > 0 { // a commit that has failed may be replayed all the same
			open.logs[p.request.Name] = Held{Log: p.request.Log, name: p.request.Name, base: p.Base, end: p.End()}
		}
		p.request.Stored = err == nil
		p.Finish(err == nil)
	}
	return parts, requests, err
}

// appendEntry adds the unsynced bytes of a log to a commit. If it succeeds, the log stays locked
// until the part's Finish.
func (j *Journal) appendEntry(commit []byte, r *Request) (part, []byte, bool) {
	s, ok := commitlog.NewJournalSync(r.Log, filepath.Join(j.o.Dir, r.Name), j.o.MaxAppend)
	if !ok || s.Size() == 0 {
		return part{s, r}, commit, ok
	}
	e := entry{log: r.Name, base: s.Base, pos: s.Pos, end: s.End()}
	grown, err := s.AppendTo(e.appendHead(commit, s.Size()))
	if err != nil {
		s.Finish(false)
		return part{}, commit, false
	}
	return part{s, r}, grown, true
}

// Release voids the entries of the partition directory with the given name, durably. It writes
// nothing if there are none.
func (j *Journal) Release(name string) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	held := false
	for _, f := range j.mu.files {
		_, ok := f.logs[name]
		held = held || ok
	}
	if !held {
		return nil
	}
	e := entry{log: name, base: released}
	if _, err := j.commitLocked(e.appendHead(nil, 0)); err != nil {
		return err
	}
	for _, f := range j.mu.files {
		delete(f.logs, name)
	}
	return nil
}

// openLocked returns the file that takes commits, or nil.
func (j *Journal) openLocked() *file {
	if n := len(j.mu.files); n > 0 && j.mu.files[n-1].f != nil {
		return j.mu.files[n-1]
	}
	return nil
}

// commitLocked writes and syncs a commit, and returns the file that has it. After a failure that
// file takes no more, so the remains stay its last commit.
func (j *Journal) commitLocked(commit []byte) (to *file, err error) {
	if to = j.openLocked(); to == nil {
		if to, err = j.createLocked(); err != nil {
			return nil, err
		}
	}
	sectors := appendCommit(j.mu.wire[:0], to.id, uint32(to.size/sectorSize), commit)
	pos, size := to.size, int64(len(sectors))
	j.mu.wire = append(sectors, make([]byte, to.paddingAfter(pos+size))...)
	to.size, to.length = pos+size, max(to.length, pos+int64(len(j.mu.wire)))
	j.bytes.Add(size)
	if _, err = to.f.WriteAt(j.mu.wire, pos); err == nil {
		err = to.f.Sync()
	}
	if err != nil {
		to.seal()
	}
	return to, err
}

// paddingAfter returns how many zeros follow a commit that ends at the given position.
//
// The sync of a file that has grown must commit the file system's own journal. That costs several
// writes, and includes the inode of each segment that has changed meanwhile. So a file grows in
// steps, and the next one overwrites it. Otherwise a commit is filled up to its page, which the
// kernel then need not read first.
func (f *file) paddingAfter(end int64) int64 {
	unit := int64(4 << 10)
	if end > f.length {
		unit = 128 << 10
	}
	return (unit - end%unit) % unit
}

// createLocked makes a new file, from the spare one if it can, and then lists it. A file whose
// listing has failed stays, sealed and empty, until it is retired like any other.
func (j *Journal) createLocked() (*file, error) {
	fsys, id := j.o.FS, j.mu.next
	created := &file{id: id, logs: map[string]Held{}}
	if spare := j.mu.spare; spare != nil && fsys.Rename(j.path(spare.id)+suffixRetired, j.path(id)) == nil {
		created.length, j.mu.spare = spare.length, nil
	}
	f, err := fsys.OpenFile(j.path(id), os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return nil, err
	}
	created.f = f
	j.mu.next++
	j.mu.files = append(j.mu.files, created)
	list := listPath(j.o.Dir)
	for _, step := range []func() error{
		func() error { return fsys.MkdirAll(list, 0o755) },
		func() error { return fsys.SyncDir(j.o.Dir) },
		func() error { return files.WriteUnsynced(fsys, filepath.Join(list, id.name()), nil) },
		func() error { return fsys.SyncDir(list) },
	} {
		if err := step(); err != nil {
			created.seal()
			return nil, err
		}
	}
	return created, nil
}

func (j *Journal) path(id fileID) string { return filepath.Join(j.o.Dir, id.name()) }

func (f *file) seal() {
	if f.f != nil {
		_ = f.f.Close() // all that counts is synced
		f.f = nil
	}
}

// listPath is the directory that lists the needed files, by an empty file of the same name for
// each.
func listPath(dir string) string { return filepath.Join(dir, dirstate.ShutdownFile) }

// suffixRetired marks a file that is no longer needed.
const suffixRetired = ".retired"

// setAside gives a file's name a suffix, durably. That comes before unlist, so a file without a
// suffix is needed even if somebody has removed the list.
func setAside(fsys vfs.FS, dir string, id fileID, suffix string) error {
	path := filepath.Join(dir, id.name())
	if err := ignoreMissing(fsys.Rename(path, path+suffix)); err != nil {
		return err
	}
	return fsys.SyncDir(dir)
}

// unlist takes a file off the list, durably.
func unlist(fsys vfs.FS, dir string, id fileID) error {
	if err := ignoreMissing(fsys.Remove(filepath.Join(listPath(dir), id.name()))); err != nil {
		return err
	}
	return ignoreMissing(fsys.SyncDir(listPath(dir)))
}

// removeList removes the empty list, durably. Other programs can then open the log directory.
func removeList(fsys vfs.FS, dir string) error {
	if err := ignoreMissing(fsys.Remove(listPath(dir))); err != nil {
		return err
	}
	return fsys.SyncDir(dir)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
