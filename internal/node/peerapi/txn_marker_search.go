package peerapi

import (
	"context"
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/txn"
	txncoordinator "github.com/karstlog/karst/txn/coordinator"
)

// SearchMarkers asks a broker for the markers of transactions that were lost in a metadata rollback.
func (c TxnClient) SearchMarkers(ctx context.Context, broker metadata.BrokerID, q txncoordinator.MarkerSearchRequest,
) (txncoordinator.MarkerSearchResponse, error) {
	search := &wire.PbTxnSearch{Partitions: encodePartitions(q.Partitions), Recovered: q.Recovered}
	for _, x := range q.Queries {
		search.Questions = append(search.Questions, &wire.PbTxnQuestion{
			ProducerId: x.Producer.ID, ProducerEpoch: int32(x.Producer.Epoch), After: x.AfterRevision, Known: x.KnownRevision,
			WrittenMs: x.WrittenMillis,
		})
	}
	a, err := wire.TxnMarkersRPC.Call(ctx, c.Pool, broker, &wire.PbMarks{Search: search})
	if err != nil {
		return txncoordinator.MarkerSearchResponse{}, err
	}
	found := make([][]txn.MarkerEvidence, len(q.Queries))
	for _, e := range a.GetEvidence() {
		i := e.GetQuestion()
		if i >= uint32(len(found)) || len(e.GetTopic()) != len(uuid.UUID{}) {
			return txncoordinator.MarkerSearchResponse{}, fmt.Errorf("broker %d sent a malformed list of transaction markers", broker)
		}
		found[i] = append(found[i], txn.MarkerEvidence{
			At:     metadata.TxnPartition{Topic: uuid.UUID(e.GetTopic()), Partition: e.GetPartition()},
			Bumped: txn.OutcomeSet(e.GetBumped()), HasRevisions: e.GetNumbered(), Between: txn.OutcomeSet(e.GetBetween()),
			Next: txn.OutcomeSet(e.GetNext()),
		})
	}
	return txncoordinator.MarkerSearchResponse{Found: found, Complete: a.GetSearched()}, nil
}

func (s *Server) serveSearch(c *protocol.Call, search *wire.PbTxnSearch) {
	partitions, err := decodePartitions(search.GetPartitions())
	if err != nil {
		c.CloseWithError(err)
		return
	}
	q := txncoordinator.MarkerSearchRequest{Partitions: partitions, Recovered: search.GetRecovered()}
	for _, x := range search.GetQuestions() {
		q.Queries = append(q.Queries, txn.MarkerQuery{
			Producer:      txn.Producer{ID: x.GetProducerId(), Epoch: int16(x.GetProducerEpoch())},
			AfterRevision: x.GetAfter(), KnownRevision: x.GetKnown(), WrittenMillis: x.GetWrittenMs(),
		})
	}
	results := s.txns.SearchMarkers(c.Ctx(), q)
	a := &wire.PbMarked{Searched: results.Complete}
	for i, found := range results.Found {
		for _, e := range found {
			a.Evidence = append(a.Evidence, &wire.PbTxnEvidence{
				Question: uint32(i), Topic: e.At.Topic[:], Partition: e.At.Partition, Bumped: uint32(e.Bumped),
				Numbered: e.HasRevisions, Between: uint32(e.Between), Next: uint32(e.Next),
			})
		}
	}
	wire.TxnMarkersRPC.Reply(c, a)
}
