package metadata

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"

	"github.com/karstlog/karst/internal/util/radix"
	"github.com/karstlog/karst/internal/util/uuid"
)

// TxnState is the state of a transactional id, with the numbers and names of Kafka's
// TransactionState.
type TxnState int8

// The states of a transactional id. In PrepareCommit and PrepareAbort the outcome is decided, and
// markers are being written until every partition has one.
const (
	TxnEmpty TxnState = iota
	TxnOngoing
	TxnPrepareCommit
	TxnPrepareAbort
	TxnCompleteCommit
	TxnCompleteAbort
)

var txnStateNames = [...]string{"Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort"}

// String is Kafka's name of the state.
func (s TxnState) String() string {
	if s < 0 || int(s) >= len(txnStateNames) {
		return fmt.Sprintf("TxnState(%d)", int8(s))
	}
	return txnStateNames[s]
}

// Prepared reports whether the commit or abort is decided, and its markers are still being written.
func (s TxnState) Prepared() bool { return s == TxnPrepareCommit || s == TxnPrepareAbort }

// TxnPartition is a partition in a transaction. It names the topic by id, so a topic that is
// deleted and created again under the same name gets no marker.
type TxnPartition struct {
	Topic     uuid.UUID
	Partition int32
}

func comparePartition(a, b TxnPartition) int {
	return cmp.Or(a.Topic.Compare(b.Topic), cmp.Compare(a.Partition, b.Partition))
}

// Txn is the state of one transactional id. It is immutable; a change creates a new Txn.
type Txn struct {
	ID         string
	ProducerID int64
	Epoch      int16 // the producer's epoch; while markers are being written, the markers' epoch
	// LastEpoch is the epoch before Epoch, or -1 if it belonged to another producer. It lets a producer retry a request whose response
	// was lost (KIP-360, KIP-890).
	LastEpoch int16
	// PreviousProducerID is the producer id that LastEpoch belongs to, if that differs from the
	// current id. Otherwise it is -1.
	PreviousProducerID int64
	// NextProducerID replaces the producer id when the transaction ends, because its epochs are
	// used up. Otherwise it is -1.
	NextProducerID int64
	State          TxnState
	// Version is the transaction protocol of the client that began the transaction: 2 when its epoch goes up with each
	// transaction (KIP-890), else 0.
	Version       int8
	TimeoutMillis int32
	Partitions    []TxnPartition // sorted; of the open transaction, or of the one whose markers are written
	StartedMillis int64          // when the first partition was added; -1 without an open transaction
	UpdatedMillis int64          // wall clock at the last change
	// Revision increases with every change except adding partitions to an open transaction.
	// Commands decided on an older revision are rejected.
	Revision uint64

	checksum uint64 // the value of sum, set when the Txn is stored in an image
}

// HasPartition reports whether a partition is in the transaction.
func (t *Txn) HasPartition(p TxnPartition) bool {
	_, ok := slices.BinarySearchFunc(t.Partitions, p, comparePartition)
	return ok
}

// Limits on how far clients can grow the image.
const (
	MaxTxns          = 1_000_000 // transactional ids
	MaxTxnPartitions = 100_000   // in one transaction
)

// InitTxn binds a transactional id to a producer id and epoch, or renews the binding. The id must be at Revision, 0 for a new id.
// No transaction may be ongoing or prepared.
type InitTxn struct {
	ID                 string
	Revision           uint64
	ProducerID         int64
	Epoch              int16
	LastEpoch          int16
	PreviousProducerID int64
	TimeoutMillis      int32
	NowMillis          int64
}

// AddToTxn adds partitions to the open transaction, or begins a transaction with them. An open
// transaction must be at Revision. Adding a partition a second time changes nothing.
type AddToTxn struct {
	ID         string
	Revision   uint64
	Partitions []TxnPartition
	Version    int8
	NowMillis  int64
}

// PrepareTxn commits or aborts the open transaction, which must be at Revision. Once the command is
// applied, the outcome is final. Epoch is the producer epoch for the markers.
type PrepareTxn struct {
	ID             string
	Revision       uint64
	Commit         bool
	Epoch          int16
	LastEpoch      int16
	NextProducerID int64
	NowMillis      int64
}

// CompleteTxn records that every partition of the transaction decided at Revision has its marker.
type CompleteTxn struct {
	ID        string
	Revision  uint64
	NowMillis int64
}

// DeleteTxn removes a transactional id that is no longer in use. It must be at Revision, with no
// transaction open.
type DeleteTxn struct {
	ID       string
	Revision uint64
}

// SyncTxns is a no-op that acts as a read barrier. Once it is applied, the proposer's image is at least as new as the proposal.
type SyncTxns struct{}

func (InitTxn) isCommand()     {}
func (AddToTxn) isCommand()    {}
func (PrepareTxn) isCommand()  {}
func (CompleteTxn) isCommand() {}
func (DeleteTxn) isCommand()   {}
func (SyncTxns) isCommand()    {}

// TxnConflictError means that a transactional id is not at the revision that a command was decided on. The proposer should read the
// image again.
type TxnConflictError struct {
	ID         string
	Want, Have uint64
}

func (e *TxnConflictError) Error() string {
	return fmt.Sprintf("transactional id %q is at revision %d, expected %d", e.ID, e.Have, e.Want)
}

// Txn finds a transactional id.
func (im *Image) Txn(id string) (*Txn, bool) { return radix.Get(im.txns, []byte(id)) }

// Txns iterates over all transactional ids in order.
func (im *Image) Txns() iter.Seq[*Txn] { return radix.Values(im.txns) }

// ActiveTxns iterates in order over the transactional ids whose transaction is ongoing or prepared.
func (im *Image) ActiveTxns() iter.Seq[*Txn] {
	return func(yield func(*Txn) bool) {
		for id := range radix.Values(im.activeTxns) {
			if t, _ := im.Txn(id); !yield(t) {
				return
			}
		}
	}
}

// TxnCount is the number of transactional ids.
func (im *Image) TxnCount() int { return radix.Len(im.txns) }

// txnAtRevision returns a transactional id's state, or an error if it is not at the given revision.
// Revision 0 stands for an id that does not exist, and gives nil.
func (im *Image) txnAtRevision(id string, revision uint64) (*Txn, error) {
	t, ok := im.Txn(id)
	have := uint64(0)
	if ok {
		have = t.Revision
	}
	if have != revision {
		return nil, &TxnConflictError{ID: id, Want: revision, Have: have}
	}
	return t, nil
}

// putTxn stores next with a higher revision.
func (im *Image) putTxn(old *Txn, next Txn) (Delta, error) {
	next.Revision = revisionAfter(old, im.index)
	return im.replaceTxn(old, &next)
}

// revisionAfter returns the revision that a change at an index of the log gives to a transactional id.
func revisionAfter(old *Txn, index uint64) uint64 {
	if old == nil {
		return index
	}
	return max(index, old.Revision+1)
}

// replaceTxn replaces old with next, or removes old if next is nil.
func (im *Image) replaceTxn(old, next *Txn) (Delta, error) {
	switch {
	case next == nil:
		im.txns = radix.Without(im.txns, []byte(old.ID))
	default:
		im.txns = radix.With(im.txns, []byte(next.ID), next)
	}
	switch was, is := old != nil && old.isOngoingOrPrepared(), next != nil && next.isOngoingOrPrepared(); {
	case is && !was:
		im.activeTxns = radix.With(im.activeTxns, []byte(next.ID), next.ID)
	case was && !is:
		im.activeTxns = radix.Without(im.activeTxns, []byte(old.ID))
	}
	if old != nil {
		im.checksum ^= old.checksum
	}
	if next != nil {
		next.checksum = next.sum()
		im.checksum ^= next.checksum
	}
	return Delta{Txns: true}, nil
}

func (t *Txn) isOngoingOrPrepared() bool { return t.State == TxnOngoing || t.State.Prepared() }

func (im *Image) initTxn(c InitTxn) (Delta, error) {
	old, err := im.txnAtRevision(c.ID, c.Revision)
	switch {
	case err != nil:
		return Delta{}, err
	case old == nil && im.TxnCount() >= MaxTxns:
		return Delta{}, preconditionf("there are %d transactional ids already, which is the limit", MaxTxns)
	case old != nil && old.isOngoingOrPrepared():
		return Delta{}, preconditionf("transactional id %q has a transaction under way", c.ID)
	case c.ID == "" || c.ProducerID < 0 || c.Epoch < 0 || c.TimeoutMillis <= 0:
		return Delta{}, preconditionf("transactional id %q needs a producer id, an epoch and a timeout", c.ID)
	case old != nil && old.ProducerID == c.ProducerID && c.Epoch < old.Epoch:
		return Delta{}, preconditionf("epoch %d of transactional id %q is older than %d", c.Epoch, c.ID, old.Epoch)
	}
	return im.putTxn(old, Txn{
		ID: c.ID, ProducerID: c.ProducerID, Epoch: c.Epoch, LastEpoch: c.LastEpoch, PreviousProducerID: c.PreviousProducerID,
		NextProducerID: -1, TimeoutMillis: c.TimeoutMillis, StartedMillis: -1, UpdatedMillis: c.NowMillis,
	})
}

func (im *Image) addToTxn(c AddToTxn) (Delta, error) {
	old, err := im.txnAtRevision(c.ID, c.Revision)
	switch {
	case err != nil:
		return Delta{}, err
	case old == nil || old.State.Prepared():
		return Delta{}, preconditionf("the state of transactional id %q does not allow adding partitions", c.ID)
	}
	next := *old
	if old.State != TxnOngoing {
		next.State, next.StartedMillis, next.Partitions, next.Version = TxnOngoing, c.NowMillis, nil, c.Version
	}
	next.UpdatedMillis = c.NowMillis
	next.Partitions = union(next.Partitions, c.Partitions)
	switch {
	case len(next.Partitions) > MaxTxnPartitions:
		return Delta{}, preconditionf("a transaction of %q with more than %d partitions is not allowed", c.ID, MaxTxnPartitions)
	case old.State != TxnOngoing:
		return im.putTxn(old, next)
	case len(next.Partitions) == len(old.Partitions):
		return Delta{}, nil
	}
	return im.replaceTxn(old, &next)
}

// union returns the partitions of both lists, sorted, and modifies neither list. The first list must
// be sorted. It is copied in runs and not sorted again, because a producer may add its partitions one
// at a time.
func union(sorted, more []TxnPartition) []TxnPartition {
	out := slices.Grow([]TxnPartition(nil), len(sorted)+len(more))
	for _, p := range slices.Compact(slices.SortedFunc(slices.Values(more), comparePartition)) {
		i, found := slices.BinarySearchFunc(sorted, p, comparePartition)
		out, sorted = append(out, sorted[:i]...), sorted[i:]
		if !found {
			out = append(out, p)
		}
	}
	return append(out, sorted...)
}

func (im *Image) prepareTxn(c PrepareTxn) (Delta, error) {
	old, err := im.txnAtRevision(c.ID, c.Revision)
	switch {
	case err != nil:
		return Delta{}, err
	case old == nil || old.State != TxnOngoing:
		return Delta{}, preconditionf("transactional id %q has no open transaction", c.ID)
	case c.Epoch < old.Epoch:
		return Delta{}, preconditionf("epoch %d of transactional id %q is older than %d", c.Epoch, c.ID, old.Epoch)
	}
	next := *old
	next.State = TxnPrepareAbort
	if c.Commit {
		next.State = TxnPrepareCommit
	}
	next.Epoch, next.LastEpoch, next.PreviousProducerID = c.Epoch, c.LastEpoch, -1
	next.NextProducerID, next.UpdatedMillis = c.NextProducerID, c.NowMillis
	return im.putTxn(old, next)
}

func (im *Image) completeTxn(c CompleteTxn) (Delta, error) {
	next, err := im.TxnAfterComplete(im.index, c)
	if err != nil {
		return Delta{}, err
	}
	old, _ := im.Txn(c.ID)
	return im.replaceTxn(old, next)
}

// TxnAfterComplete returns the state that the transactional id would have if c were applied at the
// given index of the log.
func (im *Image) TxnAfterComplete(index uint64, c CompleteTxn) (*Txn, error) {
	old, err := im.txnAtRevision(c.ID, c.Revision)
	switch {
	case err != nil:
		return nil, err
	case old == nil || !old.State.Prepared():
		return nil, preconditionf("transactional id %q has no prepared commit or abort", c.ID)
	}
	next := *old
	next.State += TxnCompleteCommit - TxnPrepareCommit
	next.Partitions, next.StartedMillis, next.UpdatedMillis = nil, -1, c.NowMillis
	if old.NextProducerID >= 0 {
		next.PreviousProducerID, next.ProducerID, next.Epoch, next.NextProducerID = old.ProducerID, old.NextProducerID, 0, -1
	}
	next.Revision = revisionAfter(old, index)
	return &next, nil
}

func (im *Image) deleteTxn(c DeleteTxn) (Delta, error) {
	old, err := im.txnAtRevision(c.ID, c.Revision)
	switch {
	case err != nil:
		return Delta{}, err
	case old == nil || old.isOngoingOrPrepared():
		return Delta{}, preconditionf("transactional id %q is in use", c.ID)
	}
	return im.replaceTxn(old, nil)
}

const hashTxn = 10 // the item kind with which a Txn's hash begins

func (t *Txn) sum() uint64 {
	h := newHasher(hashTxn)
	h.addString(1, t.ID)
	h.addInt(2, t.ProducerID)
	h.addInt(3, int64(t.Epoch))
	h.addInt(4, int64(t.LastEpoch))
	h.addInt(5, t.PreviousProducerID)
	h.addInt(6, t.NextProducerID)
	h.addInt(7, int64(t.State))
	h.addInt(8, int64(t.TimeoutMillis))
	h = h.withTxnPartitions(9, t.Partitions)
	h.addInt(10, t.StartedMillis)
	h.addInt(11, t.UpdatedMillis)
	h.addUint(12, t.Revision)
	h.addInt(13, int64(t.Version))
	return h.sum()
}

// withTxnPartitions adds each topic as addUUID would, and then the partition. Every addition to a
// transaction hashes the whole list, so the loop avoids calls and copies.
func (h hasher) withTxnPartitions(n uint64, ps []TxnPartition) hasher {
	for i := range ps {
		p := &ps[i]
		if high, low := binary.BigEndian.Uint64(p.Topic[:8]), binary.BigEndian.Uint64(p.Topic[8:]); high|low != 0 {
			h.addWord(n)
			h.addWord(high)
			h.addWord(low)
		}
		h.addWord(uint64(uint32(p.Partition)))
	}
	return h
}

// sameTxns reports whether two images have the same transactional ids in the same states.
func sameTxns(a, b *Image) bool {
	if a.TxnCount() != b.TxnCount() {
		return false
	}
	for t := range a.Txns() {
		if o, ok := b.Txn(t.ID); !ok || o.checksum != t.checksum {
			return false
		}
	}
	return true
}
