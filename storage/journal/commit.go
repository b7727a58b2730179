package journal

import (
	"cmp"
	"path/filepath"

	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/wal"
)

// SyncRequest asks for the sync of a log.
type SyncRequest struct {
	Log *commitlog.Log
	// Synced is the result. If it is true, all earlier appends to the log are durable, or belong to
	// an earlier request that is still in flight. Otherwise the log needs its own sync.
	Synced bool

	name string // name of the partition's directory
	part commitlog.JournalSync
}

// commit is a write to a file of the journal. It is assembled and placed under the journal's lock,
// which fixes the order of commits. It is then written without the lock, and finishes after the
// commit before it.
type commit struct {
	*buffers
	requests []*SyncRequest
	file     *file
	place    wal.CommitPosition
	// A commit is written after writeAfter has finished, and finishes after finishAfter. Otherwise a
	// crash could leave a commit in one file without an earlier commit in the previous file.
	writeAfter, finishAfter *commit

	done chan struct{} // closed when the commit has finished
	err  error
}

type buffers struct {
	entries []byte
	writer  wal.Writer
}

// wait returns the result of a commit once it has finished. A nil commit has succeeded.
func (c *commit) wait() error {
	if c == nil {
		return nil
	}
	<-c.done
	return c.err
}

// Sync makes the appends to the logs durable, for each log that the journal accepts, and calls the
// logs' OnSynced callbacks. After an error, the requests that are not Synced are left as if Sync
// had not been called.
func (j *Journal) Sync(requests []SyncRequest) error {
	for len(requests) > 0 {
		var c *commit
		if c, requests = j.assemble(requests); c == nil {
			continue
		}
		if err := j.write(c); err != nil {
			return err
		}
		for _, r := range c.requests {
			r.part.NotifySynced()
		}
	}
	return nil
}

// assemble builds a commit for the first requests, if they need one, and returns the remaining
// requests. It checks the logs under the journal's lock. For a log that is being deleted, this
// ensures that InvalidateLog either comes after the log's entry, or that no entry is added.
func (j *Journal) assemble(requests []SyncRequest) (c *commit, rest []SyncRequest) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.mu.current == nil || j.mu.failed {
		return nil, nil
	}
	c = j.newCommitLocked()
	room := j.o.MaxLogs - len(j.mu.journaled)
	for ; len(requests) > 0 && int64(len(c.entries)) < j.o.MinFileBytes/2; requests = requests[1:] {
		r := &requests[0]
		path := r.Log.Dir()
		dir, name := filepath.Split(path)
		r.name = name
		journaled := j.mu.journaled[name] != nil
		if dir == j.prefix && (journaled || room > 0) && j.add(c, r, path) && !journaled {
			room--
		}
	}
	if len(c.requests) > 0 && !j.mu.current.fits(c) {
		j.mu.current.filled = true
		j.sealLocked()
	}
	if len(c.requests) == 0 || j.mu.current == nil || !j.mu.current.fits(c) {
		j.finishLocked(c, false)
		return nil, requests
	}
	j.placeLocked(c)
	for _, r := range c.requests { // even a commit that fails may be replayed after a crash
		h := j.mu.journaled[r.name]
		if h == nil {
			h = &journaledLog{name: r.name, first: c.place.ID}
			j.mu.journaled[r.name] = h
		}
		h.log, h.end, h.last = r.Log, r.part.End(), c.place.ID
	}
	return c, requests
}

func (f *file) fits(c *commit) bool { return f.size+wal.CommitSizeOnDisk(len(c.entries)) <= f.length }

func (j *Journal) newCommitLocked() *commit {
	c := &commit{done: make(chan struct{})}
	if n := len(j.mu.idle); n > 0 {
		c.buffers, j.mu.idle = j.mu.idle[n-1], j.mu.idle[:n-1]
	} else {
		c.buffers = new(buffers)
	}
	c.entries = c.entries[:0]
	return c
}

// add adds the new bytes of the log at path to a commit, and reports whether it did.
func (j *Journal) add(c *commit, r *SyncRequest, path string) bool {
	p := &r.part
	if !p.Begin(r.Log, path, j.o.MinFileBytes/4) {
		return false
	}
	entries, err := c.entries, error(nil)
	for _, b := range p.Ranges {
		if b.Size > 0 && err == nil {
			e := entry{log: r.name, base: b.Base, pos: b.Pos, end: b.End}
			entries, err = b.AppendTo(e.appendHead(entries, b.Size))
		}
	}
	if err != nil || p.Size() == 0 {
		r.Synced = err == nil
		p.Finish(r.Synced)
		return false
	}
	c.entries, c.requests = entries, append(c.requests, r)
	return true
}

// placeLocked puts a commit at the end of the current file.
func (j *Journal) placeLocked(c *commit) {
	f, size := j.mu.current, wal.CommitSizeOnDisk(len(c.entries))
	if f.size == 0 {
		f.previous = j.mu.last
	}
	c.file, c.place = f, wal.CommitPosition{ID: f.id.number, Pos: f.size, Synced: f.synced}
	c.writeAfter, c.finishAfter = f.previous, j.mu.last
	f.size += size
	f.length, f.last, j.mu.last = max(f.length, f.size), c, c
	j.bytes.Add(size)
}

// write writes and syncs a commit that has been placed. It also fails if an earlier commit in
// flight fails. The file then accepts no more commits, so that the remains of the failed ones stay
// at its end.
func (j *Journal) write(c *commit) error {
	err := c.writeAfter.wait()
	if err == nil {
		err = c.writer.Commit(c.file.f, c.place, c.entries)
	}
	c.err = cmp.Or(c.finishAfter.wait(), err)
	j.mu.Lock()
	defer j.mu.Unlock()
	if c.err == nil {
		c.file.synced = c.place.Pos + wal.CommitSizeOnDisk(len(c.entries))
	} else if c.file == j.mu.current {
		j.sealLocked()
	}
	if j.mu.last == c {
		j.mu.last = nil
	}
	j.mu.failed = c.err != nil && j.mu.last != nil
	c.file, c.writeAfter, c.finishAfter = nil, nil, nil // otherwise each commit would keep all earlier ones from being garbage collected
	j.finishLocked(c, c.err == nil)
	return c.err
}

func (j *Journal) finishLocked(c *commit, stored bool) {
	for _, r := range c.requests {
		r.Synced = stored
		r.part.Finish(stored)
	}
	j.mu.idle, c.buffers = append(j.mu.idle, c.buffers), nil
	close(c.done)
}

// InvalidateLog durably invalidates the entries of the partition directory with the given name. It
// writes nothing if there are none. The log must not add entries during the call.
func (j *Journal) InvalidateLog(name string) error {
	c, err := j.placeRelease(name)
	if c == nil {
		return err
	}
	if err := j.write(c); err != nil {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.mu.journaled, name)
	return nil
}

// placeRelease returns a commit with a release entry, or nil if none is needed. Unlike records, a
// release entry cannot fall back on a segment sync. placeRelease therefore waits for a file to be
// prepared, and extends a file that is full.
func (j *Journal) placeRelease(name string) (c *commit, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for j.mu.journaled[name] != nil && err == nil {
		if j.mu.current != nil && !j.mu.failed {
			c = j.newCommitLocked()
			c.entries = (&entry{log: name, base: released}).appendHead(c.entries, 0)
			j.placeLocked(c)
			break
		}
		last, failed := j.mu.last, j.mu.failed
		j.mu.Unlock()
		if failed {
			_ = last.wait()
		} else {
			err = j.prepare(wal.BlockSize)
		}
		j.mu.Lock()
	}
	return c, err
}
