package node

import (
	"context"
	"errors"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive/backup"
)

// The quorum is nil, so a proposal that passes the gate panics.
func TestBackupGateBlocksTransactionEnds(t *testing.T) {
	q := gatedQuorum{gate: &backup.TxnGate{}}
	if err := q.gate.HoldTxnEnds(t.Context()); err != nil {
		t.Fatal(err)
	}
	impatient, cancelWait := context.WithCancel(t.Context())
	cancelWait()
	end := metadata.CompleteTxn{ID: "x"}
	if err := q.ProposeEach(impatient, []metadata.Command{end})[0]; !errors.Is(err, context.Canceled) {
		t.Errorf("alone, it is answered with %v", err)
	}
	if both, err := q.ProposePair(impatient, end, nil); both || !errors.Is(err, context.Canceled) {
		t.Errorf("with the next transaction, it is answered with %v, %v", both, err)
	}
}
