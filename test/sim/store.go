package sim

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/cluster/metadata"
)

// StoreOptions give a world a store. Compacted topics are backed up, and never tiered.
type StoreOptions struct {
	Tiered, Backup             bool
	LocalBytes, RetentionBytes int64 // -1: no limit
	PieceBytes                 int64
	MaxWait                    time.Duration // of records for a full piece
	PointEvery, KeepPoints     time.Duration
}

// store is a bucket. A request takes effect at one moment, which may be long after its sender has
// given up, was deposed or has died.
type store struct {
	w       *World
	objects map[string][]byte
	// Until these times it answers nothing, answers slowly, or fails some requests.
	awayUntil, slowUntil, flakyUntil time.Duration
	pending                          int // requests that have not taken effect yet

	points   map[metadata.ObjectName]*archive.Point // those among objects
	catalogs map[archive.Key]*archive.Catalog       // all that were ever written
	// late are the points that arrived after their writer had given up or was deposed. A sweep may
	// have missed them, so they need not be whole.
	late map[metadata.ObjectName]bool
	ArchiveCounts
}

// ArchiveCounts say what happened in a world with a store.
type ArchiveCounts struct {
	Uploads, Fenced   int64 // commits that were taken and refused
	Merges            int64
	Restarts, Repairs int64 // of followers at the archive's end, and of leaders that lacked a part of it
	Points            int64 // complete ones
	Swept             int64 // objects
}

const storeTimeout = 500 * time.Millisecond

var errStore = errors.New("the store has failed or has not answered")

func newStore(w *World) *store {
	return &store{
		w: w, objects: map[string][]byte{}, late: map[metadata.ObjectName]bool{},
		points: map[metadata.ObjectName]*archive.Point{}, catalogs: map[archive.Key]*archive.Catalog{},
	}
}

func (s *store) disturb(f Fault) {
	until := s.w.now + s.w.between(200*time.Millisecond, 2500*time.Millisecond)
	switch f {
	case StoreAway:
		s.awayUntil = until
	case StoreSlow:
		s.slowUntil = until
	case StoreFlaky:
		s.flakyUntil = until
	}
}

// request runs effect in the store, or never. Then done runs on n, unless its process has ended.
func (s *store) request(n *node, effect func() error, done func(error)) {
	w := s.w
	delay, reaches, result := w.between(time.Millisecond, 15*time.Millisecond), true, errStore
	switch {
	case w.healed:
	case w.now < s.awayUntil, w.now < s.flakyUntil && w.chance(0.3):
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
	n.later(min(delay+time.Millisecond, storeTimeout), func() { done(result) })
}

func (s *store) put(n *node, k archive.Key, object []byte, done func(error)) {
	sent, term := s.w.now, s.w.raft.term
	s.request(n, func() error {
		s.w.logf("store: put %s", k)
		s.checkPut(k, object)
		s.objects[k.String()] = object
		if k.Kind == archive.KindPoint && s.w.failure == nil {
			s.late[k.Name] = s.w.now-sent >= storeTimeout || s.w.raft.term != term
			s.checkWhole()
		}
		return nil
	}, done)
}

func (s *store) remove(n *node, keys []archive.Key, done func(error)) {
	s.request(n, func() error {
		for _, k := range keys {
			s.w.logf("store: delete %s", k)
			delete(s.objects, k.String())
			if k.Kind == archive.KindPoint {
				delete(s.points, k.Name)
			}
		}
		s.Swept += int64(len(keys))
		s.checkWhole()
		return nil
	}, done)
}

// The methods below are for use inside a request.

func (s *store) list(prefix string) (keys []archive.Key) {
	for _, name := range slices.Sorted(maps.Keys(s.objects)) {
		if k, ok := archive.ParseKey(name); ok && strings.HasPrefix(name, prefix) {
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

// piece returns the batches and the index of a piece.
func (s *store) piece(id metadata.PartitionID, p archive.Piece) ([]byte, *archive.Index, error) {
	key := archive.PieceKey(id, p.Name)
	object, err := s.get(key)
	if err != nil {
		return nil, nil, err
	}
	index, err := archive.DecodeIndex(id, p, object[p.Bytes:])
	if err != nil {
		return nil, nil, err
	}
	for _, b := range index.Blocks {
		err = errors.Join(err, b.Check(key, object[b.Position:][:b.Bytes]))
	}
	return object[:p.Bytes:p.Bytes], index, err
}

// batches returns the archived batches that have offsets of [from, end).
func (s *store) batches(id metadata.PartitionID, c *archive.Catalog, from, end int64) (out []byte, err error) {
	for _, p := range c.Pieces[c.Find(from):] {
		all, _, err := s.piece(id, p)
		if err != nil {
			return nil, err
		}
		if out, err = appendRange(out, all, from, end); err != nil {
			return nil, err
		}
	}
	return out, nil
}
