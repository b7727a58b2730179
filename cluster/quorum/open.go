package quorum

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
)

const (
	boltName      = "raft.db"
	compactSuffix = ".compact"
	snapshotsDir  = "snapshots" // as raft names it
	// lockTimeout is how long Open waits for another process to release the log's lock.
	lockTimeout = 250 * time.Millisecond
	// mapBytes reserves address space, not memory. bbolt then need not remap, which would wait for readers.
	mapBytes = 1 << 30
	// A file of at least this size in which three quarters of the pages are free is compacted at
	// startup. bbolt never shrinks a file.
	compactBytes = 64 << 20
)

// Raft keeps its term, and the term of its last vote, under these keys.
var termKey, voteTermKey = []byte("CurrentTerm"), []byte("LastVoteTerm")

// open opens the stores, restores the newest snapshot and builds the state machine.
func (q *Quorum) open() error {
	path := filepath.Join(q.o.Dir, boltName)
	q.log = &logStore{
		watch: watchdog{path: path, timeout: q.o.StoreTimeout, fatal: q.fail, logger: q.o.Logger},
		path:  path, stored: q.metrics.observeWrite, added: q.flushAppends, writing: q.o.Writing,
		trimmer: trimmer{minSpan: spanBytes, due: make(chan struct{}, 1)},
		jobs:    make(chan *storeJob), done: make(chan struct{}), exited: make(chan struct{}),
	}
	q.SetWriteStallLimit(q.o.StallLimit)
	var err error
	switch {
	case q.o.Dir == "":
		err = q.openMemory()
	case q.o.readOnly:
		err = q.readDisk()
	default:
		err = q.openDisk()
	}
	if err != nil {
		return err
	}
	snap, err := q.restoreSnapshot()
	if err != nil {
		return err
	}
	if err := q.newMachine(snap); err != nil {
		return err
	}
	index := snap.index
	err = catchPanic(func() error { return q.log.verifyEntries(index) })
	if err != nil {
		return &CorruptionError{Path: q.log.path, Err: err}
	}
	if r := q.log.replay.Load(); r != nil && q.o.Network != nil {
		q.readAhead = addressChangesIn(r.logs)
	}
	last, err := q.log.LastIndex()
	if err != nil {
		return err
	}
	q.stateAtOpen = StateAtOpen{LastIndex: max(last, index), Incarnations: q.ownIncarnations()}
	if last > 0 && q.machine.generation.Load() == 0 {
		q.machine.generation.Store(1)
	}
	if err := q.checkTerm(last, snap.head.term); err != nil {
		return err
	}
	if p := q.o.Applied; p.Generation == q.RecoveryGeneration() && !q.isMissing(p) {
		q.machine.position.Store(&p)
	}
	if q.stateAtOpen.LastIndex == 0 {
		q.firstElection.end()
	}
	return q.bootstrap(index)
}

// storedTerm is the term on disk, 0 if there is none.
func (q *Quorum) storedTerm() (uint64, error) {
	term, err := q.stable.GetUint64(termKey)
	if err != nil && err.Error() != raftboltdb.ErrKeyNotFound.Error() {
		return 0, err
	}
	return term, nil
}

// checkTerm rejects a stored term below that of the last entry, because such a server could vote in
// a past term.
func (q *Quorum) checkTerm(last, snapshot uint64) error {
	term, err := q.storedTerm()
	if err != nil {
		return err
	}
	newest := snapshot
	if last > 0 {
		var l raft.Log
		if err := q.log.GetLog(last, &l); err != nil {
			return &CorruptionError{Path: q.log.path, Err: err}
		}
		newest = max(newest, l.Term)
	}
	if term < newest {
		err := fmt.Errorf("the stored Raft term is %d, but the log has entries from the later term %d", term, newest)
		return &CorruptionError{Path: q.log.path, Err: err}
	}
	return nil
}

// newMachine creates the Raft state machine from the newest snapshot.
func (q *Quorum) newMachine(snap restoredSnapshot) error {
	m := newMachine(metadata.EmptyImage(), q.fail)
	m.deletion, m.change = q.o.OnDeletion, q.o.OnChange
	if q.o.OnTopics != nil {
		m.topics = q.o.OnTopics
	}
	m.applied, m.snapshot, m.self = q.onApplied, q.newestMembers, q.serverID
	m.removed = q.stopIfRemoved
	m.stuck = func() { timeutil.Wake(q.restart) }
	var b [8]byte
	if _, err := io.ReadFull(q.o.Random, b[:]); err != nil {
		return err
	}
	m.proposer = binary.BigEndian.Uint64(b[:]) | 1
	q.machine = m
	if snap.index > 0 {
		m.installSnapshot(snap.head, snap.image)
		m.index = max(m.index, snap.index)
		m.setMembers(q.newestMembers())
	}
	return nil
}

// onApplied is called after the machine has applied newly committed entries.
func (q *Quorum) onApplied(index uint64) {
	q.log.releaseReplayCache(index)
	q.announceCommit()
	q.firstElection.end()
	if q.o.OnApplied != nil {
		q.o.OnApplied()
	}
}

// newestMembers is the configuration in the newest snapshot.
func (q *Quorum) newestMembers() quorumMembers {
	list, err := q.snaps.List()
	if err != nil || len(list) == 0 {
		return quorumMembers{}
	}
	return quorumMembers{list[0].Configuration.Servers, list[0].ConfigurationIndex}
}

func (q *Quorum) openMemory() error {
	store := raft.NewInmemStore()
	q.log.LogStore, q.stable, q.snaps = store, store, raft.NewInmemSnapshotStore()
	dir, err := q.dirID()
	q.serverID = serverID(q.o.LocalID, dir)
	return err
}

// dirID distinguishes this directory from others of the same node.
func (q *Quorum) dirID() (uuid.UUID, error) {
	if !q.o.DirID.IsZero() {
		return q.o.DirID, nil
	}
	return uuid.New(q.o.Random)
}

// serverID combines the node's id and the directory's; see ServerID.
func serverID(node metadata.BrokerID, dir uuid.UUID) raft.ServerID {
	return raft.ServerID(fmt.Sprintf("%d-%s", node, dir))
}

func (q *Quorum) openDisk() error {
	if err := os.MkdirAll(q.o.Dir, 0o700); err != nil {
		return err
	}
	// Snapshots hold password hashes. The owner's group keeps its access, and some file systems have no modes.
	if info, err := os.Stat(q.o.Dir); err == nil && info.Mode()&0o007 != 0 {
		if err := os.Chmod(q.o.Dir, info.Mode()&^0o007); err != nil {
			q.o.Logger.Warn("cannot restrict the permissions of the metadata log; other users of this machine can "+
				"read it", "err", err)
		}
	}
	known, err := q.knownServerID()
	if err != nil {
		return err
	}
	store, err := openBolt(q.log.path, compactBytes, q.o.Logger)
	if err != nil {
		return err
	}
	if err := q.useBolt(store); err != nil {
		return err
	}
	if q.file, err = os.Stat(q.log.path); err != nil {
		return err
	}
	q.metrics.bolt = store.Stats
	q.removeUnfinished()
	if q.snaps, err = raft.NewFileSnapshotStoreWithLogger(q.o.Dir, retainSnapshots, raftLogger(q.o.Logger)); err != nil {
		return err
	}
	if known {
		return nil
	}
	return q.newServerID()
}

// readDisk opens the stores of an existing server without a change to any file or directory.
func (q *Quorum) readDisk() error {
	if _, err := q.knownServerID(); err != nil {
		return err
	}
	store, err := openBoltStore(q.log.path, true)
	if err != nil {
		return err
	}
	if err := q.useBolt(store); err != nil {
		return err
	}
	newest, err := q.newestSnapshot()
	q.snaps = snapshotReader{filepath.Join(q.o.Dir, snapshotsDir), newest}
	return err
}

// useBolt makes an open raft.db and its journal the stores of the log. Close closes both.
func (q *Quorum) useBolt(store *raftboltdb.BoltStore) error {
	q.journal = &journal{db: store, fs: vfs.OS(), dir: q.o.Dir, halfSize: journalHalf, watch: &q.log.watch}
	q.log.LogStore, q.stable = q.journal, store
	q.log.closer = func() error {
		q.journal.close(q.writable && q.replacedFile() == "")
		return store.Close()
	}
	if err := catchPanic(func() error { return checkTermSizes(store) }); err != nil {
		return &CorruptionError{Path: q.log.path, Err: err}
	}
	var err error
	if panicked := catchPanic(func() error { err = q.journal.load(q.o.readOnly); return nil }); panicked != nil {
		return &CorruptionError{Path: q.log.path, Err: panicked}
	}
	return err
}

// checkTermSizes rejects a stored term that is not 8 bytes long. The store panics on a shorter one.
func checkTermSizes(store *raftboltdb.BoltStore) error {
	for _, key := range [][]byte{termKey, voteTermKey} {
		if value, err := store.Get(key); err == nil && len(value) != 8 {
			return fmt.Errorf("the stored Raft value %s has %d bytes instead of 8", key, len(value))
		}
	}
	return nil
}

// removeUnfinished deletes what an interrupted snapshot or compaction left behind. The caller holds the log's lock.
func (q *Quorum) removeUnfinished() {
	paths := []string{q.log.path + compactSuffix}
	entries, _ := os.ReadDir(filepath.Join(q.o.Dir, snapshotsDir)) // restore reports an unreadable directory
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), ".tmp") {
			paths = append(paths, filepath.Join(q.o.Dir, snapshotsDir, e.Name()))
		}
	}
	for _, path := range paths {
		if err := os.RemoveAll(path); err != nil {
			q.o.Logger.Warn("cannot remove an incomplete metadata log file", "err", err)
		}
	}
}

// knownServerID reads the server-id file. It returns false if the file has not been written yet. A
// directory with that file must also have a log.
func (q *Quorum) knownServerID() (bool, error) {
	path := filepath.Join(q.o.Dir, serverIDName)
	f, err := readServerID(vfs.OS(), q.o.Dir)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	id := raft.ServerID(f.id)
	_, dir, _ := strings.Cut(string(id), "-")
	node, ok := nodeOf(id)
	if _, err := uuid.Parse(dir); !ok || err != nil {
		return false, &CorruptionError{Path: path, Err: fmt.Errorf("invalid Raft server id %q", id)}
	}
	if node != q.o.LocalID {
		return false, &IdentityError{Dir: q.o.Dir, Want: fmt.Sprint(q.o.LocalID), Have: string(id)}
	}
	if info, err := os.Stat(q.log.path); errors.Is(err, os.ErrNotExist) || err == nil && info.Size() == 0 {
		err := errors.New("the log file is missing or empty, although the " + serverIDName + " file exists")
		return false, &CorruptionError{Path: q.log.path, Err: err}
	}
	q.serverID = id
	return true, nil
}

// newServerID writes the server-id file. It fails unless the log is empty, because otherwise the
// file must have been lost.
func (q *Quorum) newServerID() error {
	used, err := raft.HasExistingState(q.log, q.stable, q.snaps)
	if err != nil || used {
		return &CorruptionError{Path: q.o.Dir, Err: errors.Join(err, errors.New("the log exists, but the file "+
			serverIDName+" is missing"))}
	}
	dir, err := q.dirID()
	if err != nil {
		return err
	}
	q.serverID = serverID(q.o.LocalID, dir)
	if err := (serverIDFile{id: string(q.serverID)}).write(vfs.OS(), q.o.Dir); err != nil {
		return err
	}
	return vfs.SyncDirIfPossible(vfs.OS(), filepath.Dir(q.o.Dir)) // Dir itself may be new
}

// restoredSnapshot is the snapshot that was read at startup. Its index is 0 if there is none.
type restoredSnapshot struct {
	head  snapshotHeader
	image *metadata.Image
	index uint64
}

// restoreSnapshot reads the newest snapshot. Raft would fall back to an older snapshot if the
// newest one or its meta.json cannot be read. Here both cases count as corruption, because the log
// may no longer reach back to the older snapshot.
func (q *Quorum) restoreSnapshot() (restoredSnapshot, error) {
	list, err := q.snaps.List()
	if err != nil {
		return restoredSnapshot{}, err
	}
	newest, err := q.newestSnapshot()
	if err != nil {
		return restoredSnapshot{}, err
	}
	if len(list) == 0 && newest == "" {
		return restoredSnapshot{}, nil
	}
	path := filepath.Join(q.o.Dir, snapshotsDir, newest)
	if len(list) == 0 || list[0].ID != newest {
		if _, err := os.ReadFile(filepath.Join(path, "meta.json")); err != nil {
			return restoredSnapshot{}, readFailure(path, err)
		}
		return restoredSnapshot{}, &CorruptionError{Path: path, Err: errors.New("the snapshot's meta.json file is invalid")}
	}
	meta, r, err := q.snaps.Open(newest)
	if err != nil {
		return restoredSnapshot{}, readFailure(path, err)
	}
	defer r.Close()
	head, im, err := readSnapshot(r)
	if err != nil {
		return restoredSnapshot{}, readFailure(path, err)
	}
	if im.Index() > meta.Index {
		err := fmt.Errorf(
			"inconsistent metadata snapshot: its contents are at index %d, but it is labeled with index %d",
			im.Index(), meta.Index)
		return restoredSnapshot{}, &CorruptionError{Path: path, Err: err}
	}
	return restoredSnapshot{head, im, meta.Index}, nil
}

// newestSnapshot returns the name of the newest snapshot directory. It compares the names, which
// have the form term-index-time.
func (q *Quorum) newestSnapshot() (string, error) {
	if q.o.Dir == "" {
		return "", nil
	}
	entries, err := os.ReadDir(filepath.Join(q.o.Dir, snapshotsDir))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return "", err
	}
	var newest string
	var best [3]uint64
	for _, e := range entries {
		var at [3]uint64
		n, _ := fmt.Sscanf(e.Name(), "%d-%d-%d", &at[0], &at[1], &at[2])
		if !e.IsDir() || n != 3 || strings.HasSuffix(e.Name(), ".tmp") {
			continue
		}
		if newest == "" || at[0] > best[0] || at[0] == best[0] && (at[1] > best[1] || at[1] == best[1] && at[2] > best[2]) {
			newest, best = e.Name(), at
		}
	}
	return newest, nil
}

// bootstrap writes the initial configuration as the first entry of an empty log: Options.Bootstrap,
// or this node as the only voter. If the first startup crashed after it wrote the term but before
// it wrote that entry, bootstrap runs again. That is safe, because the node cannot have voted yet.
func (q *Quorum) bootstrap(snapshot uint64) error {
	last, err := q.log.LastIndex()
	if err != nil || last > 0 || snapshot > 0 || q.o.Network != nil && len(q.o.Bootstrap) == 0 {
		return err
	}
	term, err := q.storedTerm()
	if err != nil {
		return err
	}
	if term > 1 {
		return &CorruptionError{Path: q.log.path, Err: fmt.Errorf("the log has no entries, but the stored Raft term is %d",
			term)}
	}
	if q.o.readOnly {
		return nil
	}
	if term == 1 {
		if err := q.stable.SetUint64(termKey, 0); err != nil {
			return err
		}
	}
	q.fresh = true
	return raft.BootstrapCluster(q.config(nil), q.log, q.stable, q.snaps, loopback(q.serverID), q.firstConfiguration())
}

func (q *Quorum) firstConfiguration() raft.Configuration {
	var first raft.Configuration
	for _, s := range q.o.Bootstrap {
		server := raft.Server{ID: raft.ServerID(s.ID), Address: raft.ServerAddress(s.ID)}
		if s.Suffrage == Nonvoter {
			server.Suffrage = raft.Nonvoter
		}
		first.Servers = append(first.Servers, server)
	}
	if len(first.Servers) == 0 {
		first.Servers = []raft.Server{{ID: q.serverID, Address: raft.ServerAddress(q.serverID)}}
	}
	return first
}
