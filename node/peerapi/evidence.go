package peerapi

import (
	"context"
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/txn"
	txncoordinator "github.com/karstlog/karst/txn/coordinator"
)

// Search asks a broker for the markers of forgotten transactions.
func (c Txns) Search(ctx context.Context, broker metadata.BrokerID, q txncoordinator.Questions,
) (txncoordinator.Answers, error) {
	search := &wire.PbTxnSearch{Partitions: encodePartitions(q.Partitions), Recovered: q.Recovered}
	for _, x := range q.List {
		search.Questions = append(search.Questions, &wire.PbTxnQuestion{
			ProducerId: x.Producer.ID, ProducerEpoch: int32(x.Producer.Epoch), After: x.After, Known: x.Known,
			WrittenMs: x.WrittenMillis,
		})
	}
	a, err := wire.Mark.Call(ctx, c.Pool, broker, &wire.PbMarks{Search: search})
	if err != nil {
		return txncoordinator.Answers{}, err
	}
	found := make([][]txn.Evidence, len(q.List))
	for _, e := range a.GetEvidence() {
		i := e.GetQuestion()
		if i >= uint32(len(found)) || len(e.GetTopic()) != len(uuid.UUID{}) {
			return txncoordinator.Answers{}, fmt.Errorf("broker %d sent a malformed list of transaction markers", broker)
		}
		found[i] = append(found[i], txn.Evidence{
			At:     metadata.TxnPartition{Topic: uuid.UUID(e.GetTopic()), Partition: e.GetPartition()},
			Bumped: txn.Outcomes(e.GetBumped()), Numbered: e.GetNumbered(), Between: txn.Outcomes(e.GetBetween()),
			Next: txn.Outcomes(e.GetNext()),
		})
	}
	return txncoordinator.Answers{Found: found, Complete: a.GetSearched()}, nil
}

func (s *Server) serveSearch(c *protocol.Call, search *wire.PbTxnSearch) {
	partitions, err := decodePartitions(search.GetPartitions())
	if err != nil {
		c.Fail(err)
		return
	}
	q := txncoordinator.Questions{Partitions: partitions, Recovered: search.GetRecovered()}
	for _, x := range search.GetQuestions() {
		q.List = append(q.List, txn.Question{
			Producer: txn.Producer{ID: x.GetProducerId(), Epoch: int16(x.GetProducerEpoch())},
			After:    x.GetAfter(), Known: x.GetKnown(), WrittenMillis: x.GetWrittenMs(),
		})
	}
	answers := s.txns.Search(c.Ctx(), q)
	a := &wire.PbMarked{Searched: answers.Complete}
	for i, found := range answers.Found {
		for _, e := range found {
			a.Evidence = append(a.Evidence, &wire.PbTxnEvidence{
				Question: uint32(i), Topic: e.At.Topic[:], Partition: e.At.Partition, Bumped: uint32(e.Bumped),
				Numbered: e.Numbered, Between: uint32(e.Between), Next: uint32(e.Next),
			})
		}
	}
	wire.Mark.Reply(c, a)
}
