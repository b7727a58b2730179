package sim

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
)

// ObjectStoreOptions give a world an object store. Compacted topics are backed up, and never
// tiered.
type ObjectStoreOptions struct {
	Tiered, Backup               bool
	LocalBytes, RetentionBytes   int64 // -1: no limit
	DataObjectBytes              int64
	MaxWait                      time.Duration // how long records wait for a full data object
	BackupEvery, BackupRetention time.Duration
}

// store is a simulated bucket. A request takes effect atomically, possibly long after its sender
// has timed out, was deposed or has crashed.
type store struct {
	w       *World
	objects map[string][]byte
	// Until these times, the store does not respond, responds slowly, or fails some requests.
	outageUntil, slowUntil, flakyUntil time.Duration
	pending                            int // requests that have not taken effect yet

	backupsByName map[metadata.ObjectName]*archive.Backup // the backups among objects
	catalogs      map[archive.ObjectKey]*archive.Catalog  // all that were ever written
	// lateBackups are the backups that arrived after their writer had timed out or was deposed. A
	// garbage collection may have missed them, so they may be missing objects.
	lateBackups map[metadata.ObjectName]bool
	ArchiveCounts
}

// ArchiveCounts count the events in a world with an object store.
type ArchiveCounts struct {
	Uploads, Fenced   int64 // commits that were accepted and rejected
	Merges            int64
	Restarts, Repairs int64 // of followers at the archive's end, and of leaders that were missing part of it
	Backups           int64 // complete ones
	Collected         int64 // objects
}

const storeTimeout = 500 * time.Millisecond

var errStore = errors.New("the store has failed or has not answered")

func newStore(w *World) *store {
	return &store{
		w: w, objects: map[string][]byte{}, lateBackups: map[metadata.ObjectName]bool{},
		backupsByName: map[metadata.ObjectName]*archive.Backup{}, catalogs: map[archive.ObjectKey]*archive.Catalog{},
	}
}

func (s *store) disturb(f Fault) {
	until := s.w.now + s.w.between(200*time.Millisecond, 2500*time.Millisecond)
	switch f {
	case FaultStoreOutage:
		s.outageUntil = until
	case FaultStoreSlow:
		s.slowUntil = until
	case FaultStoreFlaky:
		s.flakyUntil = until
	}
}

// request runs effect in the store, unless the request is lost. Then done runs on n, unless its
// process has ended.
func (s *store) request(n *node, effect func() error, done func(error)) {
	w := s.w
	delay, reaches, result := w.between(time.Millisecond, 15*time.Millisecond), true, errStore
	switch {
	case w.healed:
	case w.now < s.outageUntil, w.now < s.flakyUntil && w.chance(0.3):
		delay, reaches = w.between(0, 6*storeTimeout), w.chance(0.5)
	case w.now < s.slowUntil:
		delay = w.between(0, storeTimeout)
	}
	if reaches {
		s.pending++
		w.after(delay, func() {
			s.pending--
			err := effect()
			if delay < storeTimeout {
				result = err
			}
		})
	}
	n.schedule(min(delay+time.Millisecond, storeTimeout), func() { done(result) })
}

func (s *store) put(n *node, k archive.ObjectKey, object []byte, done func(error)) {
	sent, term := s.w.now, s.w.raft.term
	s.request(n, func() error {
		s.w.logf("store: put %s", k)
		s.checkPut(k, object)
		s.objects[k.String()] = object
		if k.Kind == archive.KindBackup && s.w.failure == nil {
			s.lateBackups[k.Name] = s.w.now-sent >= storeTimeout || s.w.raft.term != term
			s.checkObjectsExist()
		}
		return nil
	}, done)
}

func (s *store) remove(n *node, keys []archive.ObjectKey, done func(error)) {
	s.request(n, func() error {
		for _, k := range keys {
			s.w.logf("store: delete %s", k)
			delete(s.objects, k.String())
			if k.Kind == archive.KindBackup {
				delete(s.backupsByName, k.Name)
			}
		}
		s.Collected += int64(len(keys))
		s.checkObjectsExist()
		return nil
	}, done)
}

// The methods below are for use inside a request.

func (s *store) list(prefix string) (keys []archive.ObjectKey) {
	for _, name := range slices.Sorted(maps.Keys(s.objects)) {
		if k, ok := archive.ParseObjectKey(name); ok && strings.HasPrefix(name, prefix) {
			keys = append(keys, k)
		}
	}
	return keys
}

func (s *store) get(key string) ([]byte, error) {
	object, ok := s.objects[key]
	if !ok {
		return nil, fmt.Errorf("there is no object %s", key)
	}
	return object, nil
}

func (s *store) catalog(id metadata.PartitionID, name metadata.ObjectName) (*archive.Catalog, error) {
	object, err := s.get(archive.CatalogKey(id, name))
	if err != nil {
		return nil, err
	}
	return archive.DecodeCatalog(id, name, object)
}

// readDataObject returns the batches and the index of a data object.
func (s *store) readDataObject(id metadata.PartitionID, p archive.DataObject) ([]byte, *archive.DataObjectIndex, error) {
	key := archive.DataObjectKey(id, p.Name)
	object, err := s.get(key)
	if err != nil {
		return nil, nil, err
	}
	index, err := archive.DecodeIndex(id, p, object[p.Bytes:])
	if err != nil {
		return nil, nil, err
	}
	for _, b := range index.Blocks {
		err = errors.Join(err, b.VerifyChecksum(key, object[b.Position:][:b.Bytes]))
	}
	return object[:p.Bytes:p.Bytes], index, err
}

// batches returns the archived batches that have offsets of [from, end).
func (s *store) batches(id metadata.PartitionID, c *archive.Catalog, from, end int64) (out []byte, err error) {
	for _, p := range c.DataObjects[c.FindByOffset(from):] {
		all, _, err := s.readDataObject(id, p)
		if err != nil {
			return nil, err
		}
		if out, err = appendRange(out, all, from, end); err != nil {
			return nil, err
		}
	}
	return out, nil
}
