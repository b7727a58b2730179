package quorum

import (
	"bytes"
	"runtime"

	"github.com/hashicorp/raft"
)

// termStore puts the writes of term and vote under the watchdog. Raft panics if it cannot store a term, so that write is
// retried.
type termStore struct {
	raft.StableStore
	watch *watchdog
	// stored holds the term that is on disk, and serves as a lock: a writer takes the value out
	// while it writes. Heartbeats set terms concurrently with Raft's main loop.
	stored chan uint64
}

func (q *Quorum) newTermStore(term uint64) *termStore {
	s := &termStore{StableStore: q.stable, watch: &q.log.watch, stored: make(chan uint64, 1)}
	s.stored <- term
	return s
}

// Set implements raft.StableStore.
func (s *termStore) Set(key, value []byte) error {
	return s.watch.write(func() error { return s.StableStore.Set(key, value) })
}

// SetUint64 implements raft.StableStore.
func (s *termStore) SetUint64(key []byte, value uint64) error {
	write := func() error { return s.StableStore.SetUint64(key, value) }
	if !bytes.Equal(key, termKey) {
		return s.watch.write(write)
	}
	stored := <-s.stored
	defer func() { s.stored <- stored }()
	if value <= stored { // NewRaft stores the same term again, and must not wait for the disk
		return nil
	}
	if s.watch.retryWrite(write) != nil {
		// Raft is shutting down. An error would make it panic, and success would let it act in a term that is not on disk.
		runtime.Goexit()
	}
	stored = value
	return nil
}
