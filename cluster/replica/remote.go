package replica

import (
	"context"
	"errors"
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// Remote is the archive as the partitions see it. It verifies all that it returns.
type Remote interface {
	// Read returns records from memory, or starts to load them. It never waits.
	Read(id RemoteLog, q RemoteRead) (RemoteResult, error)

	// OffsetForTime finds the first record in q's range whose timestamp is at least ts.
	OffsetForTime(ctx context.Context, q RemoteRange, ts int64) (commitlog.TimeOffset, bool, error)
	// MaxTimestamp returns the largest timestamp from q.Start on, or floor if that is larger.
	MaxTimestamp(ctx context.Context, q RemoteRange, floor int64) (int64, error)
	// Queue has a search run on another goroutine. It reports false if too many are waiting.
	Queue(search func()) bool

	// State returns what a log needs to go on at the pointer's end.
	State(ctx context.Context, id metadata.PartitionID, at metadata.Pointer) (RemoteState, error)
	// Newer reports whether the store has a catalog that a claim might prefer to the pointer's.
	Newer(ctx context.Context, id metadata.PartitionID, than metadata.Pointer) (bool, error)
	// Batches passes whole batches to f, from the one that holds from to the pointer's end.
	Batches(ctx context.Context, id metadata.PartitionID, at metadata.Pointer, from int64, f func([]byte) error) error
}

// RemoteLog names a partition in one leader epoch. What was read in another must not be served from
// a cache: a mirror that copies anew has other records at the same offsets.
type RemoteLog struct {
	metadata.PartitionID
	Epoch metadata.LeaderEpoch
}

func (p *Partition) remoteLog() RemoteLog {
	return RemoteLog{partitionID(p.topic.id, p.index), p.role.Load().meta.LeaderEpoch}
}

// RemoteRead is a read below a log's local start.
type RemoteRead struct {
	commitlog.ReadOptions
	// LocalStart is how far the archive must reach. The reader takes the rest from the log.
	LocalStart int64
	Committed  bool // the reader needs the aborted transactions
}

// RemoteResult is the answer to a RemoteRead.
type RemoteResult struct {
	// Pending, if set, is done when the read should be repeated. The other fields are then empty.
	Pending context.Context
	// Slice has whole batches, and End is the offset after them. If Slice is empty and End is above
	// From, compaction has left nothing between the two.
	Slice commitlog.Slice
	End   int64
	// Aborted has the transactions that overlap Slice and were aborted below Through. For a committed
	// read, Through is at least LocalStart. It is math.MaxInt64 if there can be no others.
	Aborted []files.AbortedTxn
	Through int64
}

// RemoteRange is the offsets [Start, Before) of a partition whose log has those from LocalStart on.
type RemoteRange struct {
	RemoteLog
	Start, LocalStart, Before int64
}

// RemoteState is a partition's state at the end of its archive.
type RemoteState struct {
	Epochs    []files.EpochStart
	Producers []byte // in the format of producer.EncodeSnapshot
}

// RemoteError means that archived records cannot be read now. They are not lost for the client,
// which must retry at the same offset.
type RemoteError struct{ Err error }

func (e *RemoteError) Error() string { return fmt.Sprintf("read the archive: %v", e.Err) }
func (e *RemoteError) Unwrap() error { return e.Err }

var (
	errNoStore         = errors.New("the records are only in the store, and karst.store is not set")
	errTooManySearches = errors.New("too many searches by time wait for the store")
)
