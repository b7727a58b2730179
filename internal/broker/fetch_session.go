package broker

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/util/uuid"
)

// fetchKey identifies a partition in a fetch: by topic name up to version 12, and by topic id from
// version 13 on. The unused field is zero.
type fetchKey struct {
	name      string
	id        uuid.UUID
	partition int32
}

// fetchTarget holds the fetch parameters of one partition.
type fetchTarget struct {
	fetchKey
	fetchPosition
}

// fetchPosition holds the offset, the size limit and the leader epochs with which a partition is
// read.
type fetchPosition struct {
	from         int64
	maxBytes     int32
	currentEpoch int32 // -1 if not given
	fetchedEpoch int32 // -1 if not given
}

// topicNameTooLong reports whether the name is longer than any topic's. A session must not keep
// such a name, which may have 32 KiB.
func (t fetchTarget) topicNameTooLong() bool { return len(t.name) > 249 }

// sentState is a partition's state as last sent to the session's client. Only changes are sent (KIP-227).
type sentState struct {
	highWatermark, stable, logStart int64
}

// nothingSent is the initial sentState. It makes the first response for a partition include all
// fields.
var nothingSent = sentState{highWatermark: -2, stable: -2, logStart: -2}

// sessionPartition is a partition of a session. They form a ring in the order in which the next fetch reads them.
type sessionPartition struct {
	fetchTarget
	sentState
	replica    *replica.Partition // cached result of the last lookup
	prev, next *sessionPartition
}

// session is an incremental fetch session: the partitions that a client would otherwise repeat in every request.
type session struct {
	id      int32
	byIDs   bool
	created time.Time

	mu struct {
		sync.Mutex
		epoch    int32 // expected in the next request
		lastUsed time.Time
		parts    map[fetchKey]*sessionPartition
		ring     sessionPartition // sentinel
	}
}

func newSession(id int32, byIDs bool, now time.Time) *session {
	s := &session{id: id, byIDs: byIDs, created: now}
	s.mu.epoch = 1
	s.mu.lastUsed = now
	s.mu.parts = map[fetchKey]*sessionPartition{}
	s.mu.ring.prev, s.mu.ring.next = &s.mu.ring, &s.mu.ring
	return s
}

func (s *session) appendPartitionLocked(p *sessionPartition) {
	r := &s.mu.ring
	p.prev, p.next = r.prev, r
	r.prev.next, r.prev = p, p
}

func (p *sessionPartition) unlink() {
	p.prev.next, p.next.prev = p.next, p.prev
	p.prev, p.next = nil, nil
}

// setPartitionLocked adds a partition or updates its fetch parameters. An update keeps its position
// in the read order.
func (s *session) setPartitionLocked(t fetchTarget) (added bool) {
	if p, ok := s.mu.parts[t.fetchKey]; ok {
		t.name = p.name // reuse the string that the map's key holds
		p.fetchTarget = t
		return false
	}
	p := &sessionPartition{fetchTarget: t, sentState: nothingSent}
	s.mu.parts[p.fetchKey] = p
	s.appendPartitionLocked(p)
	return true
}

func (s *session) forgetPartitionLocked(k fetchKey) (removed bool) {
	p, ok := s.mu.parts[k]
	if !ok {
		return false
	}
	delete(s.mu.parts, k)
	p.unlink()
	return true
}

// moveToEndLocked moves p to the end of the read order, so that no partition starves.
func (s *session) moveToEndLocked(p *sessionPartition) {
	if p.next == nil { // the partition has left the session meanwhile
		return
	}
	p.unlink()
	s.appendPartitionLocked(p)
}

// eachLocked visits the partitions in the order of reading.
func (s *session) eachLocked(visit func(*sessionPartition)) {
	for p := s.mu.ring.next; p != &s.mu.ring; p = p.next {
		visit(p)
	}
}

const (
	// sessionEvictionAge protects a fetch session from being evicted by a new one. Any new session may
	// evict a session that has been idle this long. It may also evict a smaller session that was
	// created this long ago (Kafka: FetchSessionCache, EVICTION_MS).
	sessionEvictionAge = 2 * time.Minute
	// maxSessionPartitions bounds the memory of all sessions together; at about 300 bytes each.
	maxSessionPartitions = 250_000
)

// sessionPartitionLimit returns how many partitions all fetch sessions together may hold, given
// their memory budget in bytes. 0 bytes means that no budget is set.
func sessionPartitionLimit(bytes int64) int {
	if bytes <= 0 {
		return maxSessionPartitions
	}
	return int(min(maxSessionPartitions, bytes/300))
}

// sessionCache holds the sessions of all clients, bounded in number (max.incremental.fetch.session.cache.slots) and in
// partitions. A client that gets none is served by full fetches.
type sessionCache struct {
	slots         int
	maxPartitions int

	mu struct {
		sync.Mutex
		byID       map[int32]*session
		partitions int
		evictions  int64
	}
}

func newSessionCache(slots, maxPartitions int) *sessionCache {
	c := &sessionCache{slots: slots, maxPartitions: maxPartitions}
	c.mu.byID = map[int32]*session{}
	return c
}

// get finds a session. It returns false if the session is unknown, for example after an eviction or
// a broker restart.
func (c *sessionCache) get(id int32) (*session, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s, ok := c.mu.byID[id]
	return s, ok
}

// create creates a session for the given partitions. It returns nil if there is no room for it.
func (c *sessionCache) create(targets []fetchTarget, byIDs bool, now time.Time) *session {
	if c.slots <= 0 {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.makeRoomLocked(len(targets), now) {
		return nil
	}
	s := newSession(c.freeIDLocked(), byIDs, now)
	s.mu.Lock()
	for _, t := range targets {
		s.setPartitionLocked(t)
	}
	c.mu.partitions += len(s.mu.parts)
	s.mu.Unlock()
	c.mu.byID[s.id] = s
	return s
}

func (c *sessionCache) freeIDLocked() int32 {
	for {
		id := rand.Int32N(1<<31-1) + 1
		if _, taken := c.mu.byID[id]; !taken {
			return id
		}
	}
}

// makeRoomLocked evicts at most one session for a new one of size partitions. It picks the least recently used if that has
// been idle for sessionEvictionAge. Otherwise it picks the smallest that is older than sessionEvictionAge and smaller than the new one.
func (c *sessionCache) makeRoomLocked(size int, now time.Time) bool {
	if len(c.mu.byID) < c.slots && c.mu.partitions+size <= c.maxPartitions {
		return true
	}
	var idle, small *session
	var idleSince time.Time
	smallest := size
	for _, s := range c.mu.byID {
		used, n := s.lastUseAndSize()
		if now.Sub(used) > sessionEvictionAge && (idle == nil || used.Before(idleSince)) {
			idle, idleSince = s, used
		}
		if now.Sub(s.created) > sessionEvictionAge && n < smallest {
			small, smallest = s, n
		}
	}
	victim := idle
	if victim == nil {
		victim = small
	}
	if victim == nil {
		return false
	}
	if _, n := victim.lastUseAndSize(); c.mu.partitions-n+size > c.maxPartitions {
		return false // evicting one session would not make enough room
	}
	c.removeLocked(victim)
	c.mu.evictions++
	return true
}

func (s *session) lastUseAndSize() (lastUsed time.Time, partitions int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.lastUsed, len(s.mu.parts)
}

// remove ends a session. Removing it twice is fine.
func (c *sessionCache) remove(s *session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.byID[s.id] == s {
		c.removeLocked(s)
	}
}

func (c *sessionCache) removeLocked(s *session) {
	_, n := s.lastUseAndSize()
	delete(c.mu.byID, s.id)
	c.mu.partitions -= n
}

// sessionUpdate is what an incremental fetch changes.
type sessionUpdate struct {
	epoch  int32
	byIDs  bool
	set    []fetchTarget
	forget []fetchKey
	now    time.Time
}

// update applies an incremental fetch. It reports whether no partition is left, in which case the
// session is closed.
//
// Errors: errSessionEpoch, errSessionTopicIDs and errSessionNotFound. The last is also returned if
// the session was evicted because the update exceeded the cache's partition limit.
func (c *sessionCache) update(s *session, u sessionUpdate) (over bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case c.mu.byID[s.id] != s:
		return false, errSessionNotFound
	case u.epoch != s.mu.epoch:
		return false, errSessionEpoch
	case u.byIDs != s.byIDs:
		return false, errSessionTopicIDs
	}
	for _, k := range u.forget {
		if s.forgetPartitionLocked(k) {
			c.mu.partitions--
		}
	}
	for _, t := range u.set {
		if s.setPartitionLocked(t) {
			c.mu.partitions++
		}
	}
	s.mu.epoch = nextSessionEpoch(s.mu.epoch)
	s.mu.lastUsed = u.now
	if c.mu.partitions > c.maxPartitions || len(s.mu.parts) == 0 {
		delete(c.mu.byID, s.id)
		c.mu.partitions -= len(s.mu.parts)
		return len(s.mu.parts) == 0, errorIf(len(s.mu.parts) > 0, errSessionNotFound)
	}
	return false, nil
}

func errorIf(yes bool, err error) error {
	if yes {
		return err
	}
	return nil
}

// nextSessionEpoch returns the epoch after e. It wraps around to 1, because 0 and -1 have special
// meanings.
func nextSessionEpoch(e int32) int32 {
	if e == 1<<31-1 {
		return 1
	}
	return e + 1
}

// size returns how many sessions and partitions are cached, and how many sessions were evicted so far.
func (c *sessionCache) size() (sessions, partitions int, evictions int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.mu.byID), c.mu.partitions, c.mu.evictions
}
