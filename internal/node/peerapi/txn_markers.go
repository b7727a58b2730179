package peerapi

import (
	"context"
	"errors"
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
	txncoordinator "github.com/karstlog/karst/txn/coordinator"
)

// The outcomes of writing a marker, as encoded in wire.PbMarked.
const (
	markerWritten = 0
	markerFailed  = 1
	markerFenced  = 2 // there is a newer coordinator
)

// TxnClient implements txncoordinator.Peers.
type TxnClient struct {
	Link wire.Caller // for markers
	Pool *ConnPool   // for syncs and searches
}

// WriteMarkers asks a broker to write transaction markers.
func (c TxnClient) WriteMarkers(ctx context.Context, broker metadata.BrokerID, m txncoordinator.MarkerRequest) ([]error, error) {
	q := &wire.PbMarks{
		Id: m.ID, Revision: m.Revision, CoordinatorEpoch: m.CoordinatorEpoch, Partitions: encodePartitions(m.Partitions),
	}
	a, err := wire.TxnMarkersRPC.Call(ctx, c.Link, broker, q)
	if err != nil {
		return nil, err
	}
	if len(a.GetOutcomes()) != len(m.Partitions) {
		return nil, fmt.Errorf("broker %d returned results for %d of %d transaction markers", broker, len(a.GetOutcomes()),
			len(m.Partitions))
	}
	errs := make([]error, len(m.Partitions))
	for i, outcome := range a.GetOutcomes() {
		switch outcome {
		case markerWritten:
		case markerFenced:
			errs[i] = &producer.CoordinatorEpochError{}
		default:
			errs[i] = txncoordinator.ErrNotAvailable
		}
	}
	return errs, nil
}

// serveTxnMarkers writes the transaction markers that the transaction coordinator asks for.
func (s *Server) serveTxnMarkers(c *protocol.Call, q *wire.PbMarks) {
	if q.GetSearch() != nil {
		s.serveSearch(c, q.GetSearch())
		return
	}
	if q.GetSync() != nil {
		s.serveSync(c, q.GetId(), q.GetSync())
		return
	}
	partitions, err := decodePartitions(q.GetPartitions())
	if err != nil {
		c.CloseWithError(err)
		return
	}
	m := txncoordinator.MarkerRequest{
		ID: q.GetId(), Revision: q.GetRevision(), CoordinatorEpoch: q.GetCoordinatorEpoch(), Partitions: partitions,
	}
	s.txns.WriteMarkers(m, func(errs []error) {
		a := &wire.PbMarked{Outcomes: make([]int32, len(errs))}
		for i, err := range errs {
			switch {
			case err == nil:
			case errors.As(err, new(*producer.CoordinatorEpochError)):
				a.Outcomes[i] = markerFenced
			default:
				a.Outcomes[i] = markerFailed
			}
		}
		wire.TxnMarkersRPC.Reply(c, a)
	})
}

// Sync asks a broker to sync partitions of a transaction.
func (c TxnClient) Sync(ctx context.Context, broker metadata.BrokerID, s txncoordinator.SyncRequest) error {
	q := &wire.PbMarks{Id: s.ID, Sync: &wire.PbTxnSync{Begun: s.BeginIndex, Partitions: encodePartitions(s.Partitions)}}
	a, err := wire.TxnMarkersRPC.Call(ctx, c.Pool, broker, q)
	if err != nil {
		return err
	}
	switch a.GetSync() {
	case wire.PbSyncOutcome_SYNC_DONE:
		return nil
	case wire.PbSyncOutcome_SYNC_RECORDS_LOST:
		return txn.ErrRecordsLost
	default:
		return fmt.Errorf("broker %d has not synced the partitions of the transaction to disk", broker)
	}
}

func (s *Server) serveSync(c *protocol.Call, id string, q *wire.PbTxnSync) {
	partitions, err := decodePartitions(q.GetPartitions())
	if err != nil {
		c.CloseWithError(err)
		return
	}
	a := &wire.PbMarked{Sync: wire.PbSyncOutcome_SYNC_RETRY}
	switch err := s.txns.SyncPartitions(c.Ctx(), txncoordinator.SyncRequest{ID: id, BeginIndex: q.GetBegun(), Partitions: partitions}); {
	case err == nil:
		a.Sync = wire.PbSyncOutcome_SYNC_DONE
	case errors.Is(err, txn.ErrRecordsLost):
		a.Sync = wire.PbSyncOutcome_SYNC_RECORDS_LOST
	}
	wire.TxnMarkersRPC.Reply(c, a)
}

// Begin asks the coordinator to add partitions to a transaction. The response gives no reason for a
// rejection, so the caller then determines the outcome locally.
func (c TxnClient) Begin(ctx context.Context, broker metadata.BrokerID, b txncoordinator.FirstWriteRequest) (uint64, error) {
	a, err := wire.BeginTxnRPC.Call(ctx, c.Pool, broker, &wire.PbTxnBegin{
		Id: b.ID, ProducerId: b.Producer.ID, ProducerEpoch: int32(b.Producer.Epoch), Partitions: encodePartitions(b.Partitions),
	})
	if err == nil && a.GetIndex() == 0 {
		err = fmt.Errorf("broker %d has not added the partitions to the transaction", broker)
	}
	return a.GetIndex(), err
}

func (s *Server) serveBegin(c *protocol.Call, q *wire.PbTxnBegin) {
	partitions, err := decodePartitions(q.GetPartitions())
	if err != nil {
		c.CloseWithError(err)
		return
	}
	producer := txn.Producer{ID: q.GetProducerId(), Epoch: int16(q.GetProducerEpoch())}
	index, err := s.txns.HandleFirstWrite(c.Ctx(), txncoordinator.FirstWriteRequest{ID: q.GetId(), Producer: producer, Partitions: partitions})
	if err != nil {
		index = 0
	}
	wire.BeginTxnRPC.Reply(c, &wire.PbTxnBegun{Index: index})
}

func encodePartitions(partitions []metadata.TxnPartition) (out []*wire.PbMarkPartition) {
	for _, at := range partitions {
		out = append(out, &wire.PbMarkPartition{Topic: at.Topic[:], Partition: at.Partition})
	}
	return out
}

func decodePartitions(partitions []*wire.PbMarkPartition) (out []metadata.TxnPartition, err error) {
	for _, at := range partitions {
		if len(at.GetTopic()) != len(uuid.UUID{}) {
			return nil, errors.New("malformed topic id")
		}
		out = append(out, metadata.TxnPartition{Topic: uuid.UUID(at.GetTopic()), Partition: at.GetPartition()})
	}
	return out, nil
}
