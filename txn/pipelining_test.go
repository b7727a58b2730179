package txn

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

// If a revision were further ahead of the log, a commit could fail to notice a power loss.
func TestPipeliningKeepsRevisionsAtMostOneAheadOfTheLog(t *testing.T) {
	m, at := &stateMachine{t: t, im: metadata.EmptyImage()}, []metadata.TxnPartition{{Partition: 1}}
	p, _ := m.init(Producer{-1, -1})
	current := func() *metadata.Txn { x, _ := m.im.Txn("x"); return x }
	d, _ := m.rules.AddPartitions(current(), AddPartitionsRequest{Producer: p, Partitions: at, Version: 2})
	m.apply(d.Command)
	for round := range 20 {
		d, _ = m.rules.EndTxn(current(), EndTxnRequest{Producer: p, Commit: true, BumpEpoch: true})
		m.apply(d.Command)
		p = d.Response
		if round%3 == 0 {
			m.apply(metadata.SyncTxns{})
		}
		index, complete := m.im.Index()+1, metadata.CompleteTxn{ID: "x", Revision: current().Revision}
		q, mayShare := AddPartitionsRequest{Producer: p, Partitions: at, Version: 2}, !RevisionIsAheadOfMetadataLog(m.im, current())
		if c := m.rules.BeginNextTxn(m.im, index, complete, AddPartitionsRequest{
			Producer: Producer{p.ID, p.Epoch - 1}, Partitions: at,
		}); c != nil {
			t.Fatalf("a fenced producer begins with %+v", c)
		}
		next := m.rules.BeginNextTxn(m.im, index, complete, q)
		if (next != nil) != mayShare {
			t.Fatalf("round %d: the next transaction begins with %+v", round, next)
		}
		m.apply(complete)
		if c := m.rules.BeginNextTxn(m.im, index+1, complete, q); c != nil {
			t.Fatalf("%+v follows a completion that is refused", c)
		}
		if next == nil {
			d, _ = m.rules.AddPartitions(current(), q)
			m.apply(d.Command)
		} else {
			m.im, _, _ = m.im.Apply(index, next)
		}
		if x := current(); x.State != metadata.TxnOngoing || x.Revision > m.im.Index()+1 {
			t.Fatalf("round %d, at index %d: %+v", round, m.im.Index(), x)
		}
	}
}
