package kafkaimport

import (
	"fmt"
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

// After a crash at any point in the commands, the remaining ones lead to Kafka's state.
func TestTxnImportReachesEveryStateAfterInterruption(t *testing.T) {
	for state := metadata.TxnEmpty; state <= metadata.TxnCompleteAbort; state++ {
		want := kafkaTxn{
			ID: "a", ProducerID: 7, Epoch: 3, LastEpoch: 2, NextProducerID: -1, TimeoutMillis: 1000, State: state, recordEpoch: 3,
		}
		im := metadata.EmptyImage()
		for c := want.nextCommand(im, 0); c != nil; c = want.nextCommand(im, 0) {
			var err error
			if im, _, err = im.Apply(im.Index()+1, c); err != nil || im.Index() > 4 {
				t.Fatalf("%s: step %d, %T: %v", state, im.Index(), c, err)
			}
		}
		if got, _ := im.Txn("a"); got.State != state || got.ProducerID != 7 || got.Epoch != 3 {
			t.Errorf("%s: %+v", state, got)
		}
	}
}

func FuzzTxnRecord(f *testing.F) {
	// Version 0: producer 7, epoch 3, timeout 1000, Ongoing, partition t-2, two times.
	seed := slices.Concat([]byte("\x00\x00\x00\x00\x00\x00\x00\x00\x00\x07\x00\x03\x00\x00\x03\xe8\x01"),
		[]byte("\x00\x00\x00\x01\x00\x01t\x00\x00\x00\x01\x00\x00\x00\x02"), make([]byte, 16))
	if txn, err := decodeTxn(seed); err != nil || fmt.Sprint(txn.ProducerID, txn.State, txn.partitions) != "7 Ongoing [t-2]" {
		f.Fatalf("%+v, %v", txn, err)
	}
	f.Add(seed)
	f.Fuzz(func(t *testing.T, value []byte) {
		txn, err := decodeTxn(value)
		txn.ID = "a"
		if err != nil || txn.State == txnDead {
			return
		}
		if _, _, err := metadata.EmptyImage().Apply(1, txn.nextCommand(metadata.EmptyImage(), 0)); err != nil {
			t.Errorf("%+v cannot be stored: %v", txn, err)
		}
	})
}
