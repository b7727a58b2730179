package replica

import (
	"context"
	"errors"
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// RemoteStorage gives the partitions access to their archives in the object store. It verifies all
// data that it returns.
type RemoteStorage interface {
	// Read returns records from memory, or starts to load them. It never waits.
	Read(id RemoteLog, q RemoteReadRequest) (RemoteReadResult, error)

	// OffsetForTime finds the first record in q's range whose timestamp is at least ts.
	OffsetForTime(ctx context.Context, q RemoteRange, ts int64) (commitlog.TimestampOffset, bool, error)
	// MaxTimestamp returns the largest timestamp from q.Start on, or floor if that is larger.
	MaxTimestamp(ctx context.Context, q RemoteRange, floor int64) (int64, error)
	// Queue runs a search on another goroutine. It returns false if too many searches are waiting.
	Queue(search func()) bool

	// State returns the leader epochs and producer state that a log needs to continue at the
	// archive's end.
	State(ctx context.Context, id metadata.PartitionID, at metadata.ArchivePointer) (RemoteState, error)
	// HasNewerCatalog reports whether the store has a catalog of the partition that `kctl store
	// claim` might adopt in place of the catalog that the given pointer refers to.
	HasNewerCatalog(ctx context.Context, id metadata.PartitionID, than metadata.ArchivePointer) (bool, error)
	// Batches passes whole batches to f, beginning with the batch that holds the offset from, up to
	// the archive's end.
	Batches(ctx context.Context, id metadata.PartitionID, at metadata.ArchivePointer, from int64, f func([]byte) error) error
}

// RemoteLog identifies a partition in one leader epoch. Records that were cached in another epoch
// must not be served, because a mirror that starts over has different records at the same offsets.
type RemoteLog struct {
	metadata.PartitionID
	Epoch metadata.LeaderEpoch
}

func (p *Partition) remoteLog() RemoteLog {
	return RemoteLog{partitionID(p.topic.id, p.index), p.role.Load().meta.LeaderEpoch}
}

// RemoteReadRequest is a request for records that are only in the archive, below the local log's
// start.
type RemoteReadRequest struct {
	commitlog.ReadOptions
	// LocalStart is the first offset of the local log. The archive must reach up to it.
	LocalStart    int64
	ReadCommitted bool // the reader needs the aborted transactions
}

// RemoteReadResult is the result of a RemoteReadRequest.
type RemoteReadResult struct {
	// Pending, if set, is done when the read should be repeated. The other fields are then empty.
	Pending context.Context
	// Slice has whole batches, and End is the offset after them. If Slice is empty and End is above
	// From, compaction has left nothing between the two.
	Slice commitlog.Slice
	End   int64
	// Aborted holds the transactions that overlap Slice and were aborted below AbortedBelow. For
	// read_committed, AbortedBelow is at least LocalStart. It is math.MaxInt64 if there can be no
	// others.
	Aborted      []files.AbortedTxn
	AbortedBelow int64
	// Lost is set together with an error if the store responds, but an object is missing or
	// corrupt.
	Lost bool
}

// RemoteRange is the range of offsets [Start, Before) of a partition. The local log has the offsets
// from LocalStart on, and only the archive has those below.
type RemoteRange struct {
	RemoteLog
	Start, LocalStart, Before int64
}

// RemoteState is a partition's state at the end of its archive.
type RemoteState struct {
	Epochs    []files.EpochStart
	Producers []byte // in the format of producer.EncodeSnapshot
}

// RemoteError means that archived records cannot be read now. The client must retry at the same
// offset, and not skip them.
type RemoteError struct{ Err error }

func (e *RemoteError) Error() string {
	return fmt.Sprintf("cannot read from the object store: %v", e.Err)
}
func (e *RemoteError) Unwrap() error { return e.Err }

var (
	errNoStore         = errors.New("the records are only in the object store, and karst.store is not set")
	errTooManySearches = errors.New("ListOffsets is overloaded: too many timestamp lookups are waiting for the object store")
)
