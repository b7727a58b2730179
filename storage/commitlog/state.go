package commitlog

import (
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/incomplete"
	"github.com/karstlog/karst/storage/producer"
)

// state is what the parts of a Log share. All of it can be read without a lock.
type state struct {
	o          retainedOptions
	currentDir atomic.Pointer[partitionDir] // replaced by a move
	config     atomic.Pointer[Config]
	health     health
	corruption atomic.Pointer[Corruption]
	mark       atomic.Pointer[incomplete.Mark] // nil until the directory was listed

	segments segmentList
	gaps     *gapMarks
	removals *TombstoneRemovals
	epochs   atomic.Pointer[epochList]
	txns     atomic.Pointer[producer.UnstableTxns]
	offsets

	unsavedWriteTime atomic.Int64 // when the last append was made, in ms; 0 after saveWriteTimeLocked

	syncing sync.Mutex // serializes syncs, Close and everything that removes segments
	// journaling is held for reading by each JournalSync. A truncation, a compaction and a move hold it
	// for writing, after syncing, to keep the log out of the journal.
	journaling sync.RWMutex
}

// offsets holds the offsets that describe a log: its start, its end, and how far it is replicated,
// synced and compacted.
type offsets struct {
	start atomic.Int64
	end   atomic.Int64 // the log end offset as readers see it
	// pendingEnd is the log end offset including the append in progress. It changes before the active
	// segment's size does, and the field end changes afterwards. Between appends the two are equal.
	pendingEnd atomic.Int64
	hw         atomic.Int64
	synced     atomic.Int64 // the recovery point: the segments are synced up to here
	durable    atomic.Int64 // the end of the records that are synced in the segments or in the journal
	cleaned    atomic.Int64 // compaction has processed all offsets below this one
}

func (o *offsets) setEnd(end int64) {
	o.pendingEnd.Store(end)
	o.end.Store(end)
}

// setSynced records that the segments are synced up to end, and that the journal has nothing above.
func (o *offsets) setSynced(end int64) {
	o.durable.Store(end)
	o.synced.Store(end)
}

func (s *state) dir() *partitionDir { return s.currentDir.Load() }
func (s *state) fs() vfs.FS         { return s.dir().fs }
func (s *state) path() string       { return s.dir().path }

func (s *state) stableOffset() int64 {
	hw := s.hw.Load() // read first, so that a transaction that begins meanwhile lies above it
	if first := s.txns.Load().FirstUnstableOffset(); first >= 0 && first < hw {
		return max(first, s.start.Load())
	}
	return hw
}
