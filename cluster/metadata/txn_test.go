package metadata

import (
	"bytes"
	"errors"
	"slices"
	"strconv"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/util/uuid"
)

// txnCommands returns one transaction command of each type, with every field set.
func txnCommands() []Command {
	ps := []TxnPartition{{uuid.UUID{1}, 0}, {uuid.UUID{1}, 3}, {uuid.UUID{2}, 1}}
	return []Command{
		InitTxn{ID: "x\xff", ProducerID: 7, Epoch: 0, LastEpoch: -1, PreviousProducerID: -1, TimeoutMillis: 60000, NowMillis: 5},
		AddToTxn{ID: "x\xff", Revision: 1, Partitions: ps, Version: 2, NowMillis: 6},
		PrepareTxn{ID: "x\xff", Revision: 2, Commit: true, Epoch: 1, LastEpoch: 0, NextProducerID: 9, NowMillis: 7},
		CompleteTxn{ID: "x\xff", Revision: 3, NowMillis: 8},
		DeleteTxn{ID: "x\xff", Revision: 4},
		SyncTxns{},
	}
}

func TestTxnCommandsRoundTrip(t *testing.T) {
	got, err := DecodeCommands(EncodeCommands(txnCommands()))
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(txnCommands(), got); d != "" {
		t.Error(d)
	}
}

func TestTransactionalIDLifecycle(t *testing.T) {
	im := EmptyImage()
	states := []TxnState{TxnEmpty, TxnOngoing, TxnPrepareCommit, TxnCompleteCommit}
	for i, c := range txnCommands()[:4] {
		next, d, err := im.Apply(uint64(i+1), c)
		if err != nil || !d.Txns || d.IsEmpty() {
			t.Fatalf("%T: %v, delta %+v", c, err, d)
		}
		im = throughSnapshot(t, next)
		x, _ := im.Txn("x\xff")
		if x.State != states[i] || x.Revision != uint64(i+1) {
			t.Errorf("%T: %+v", c, x)
		}
		if busy := len(collectActive(im)); busy != map[bool]int{true: 1, false: 0}[x.isOngoingOrPrepared()] {
			t.Errorf("%T: %d busy", c, busy)
		}
	}
	x, _ := im.Txn("x\xff")
	if x.ProducerID != 9 || x.Epoch != 0 || x.PreviousProducerID != 7 || x.LastEpoch != 0 || x.Partitions != nil {
		t.Errorf("after the epochs were used up: %+v", x)
	}
	im, _, err := im.Apply(5, txnCommands()[4])
	if _, ok := im.Txn("x\xff"); ok || err != nil || im.Checksum() != 0 {
		t.Errorf("forgotten: %v, %v, sum %x", ok, err, im.Checksum())
	}
}

func collectActive(im *Image) (out []*Txn) {
	for x := range im.ActiveTxns() {
		out = append(out, x)
	}
	return out
}

// Each command is applied a second time, and again after the next command.
func TestStaleTxnCommandsAreRejected(t *testing.T) {
	im := EmptyImage()
	cs := txnCommands()[:4]
	for i, c := range cs {
		im, _, _ = im.Apply(uint64(i+1), c)
		for _, old := range cs[:i+1] {
			after, d, err := im.Apply(uint64(i+1), old)
			var conflict *TxnConflictError
			if !errors.As(err, &conflict) || !d.IsEmpty() || after.Checksum() != im.Checksum() {
				t.Errorf("%T after %T: %v", old, c, err)
			}
		}
	}
}

func TestTxnCommandsInTheWrongStateAreRejected(t *testing.T) {
	cs := txnCommands()
	im, _, _ := EmptyImage().Apply(1, cs[0])
	ongoing, _, _ := im.Apply(2, cs[1])
	prepared, _, _ := ongoing.Apply(3, cs[2])
	for name, c := range map[string]struct {
		im  *Image
		cmd Command
	}{
		"prepare what is empty":      {im, PrepareTxn{ID: "x\xff", Revision: 1}},
		"complete what is empty":     {im, CompleteTxn{ID: "x\xff", Revision: 1}},
		"init what is open":          {ongoing, InitTxn{ID: "x\xff", Revision: 2, ProducerID: 7, TimeoutMillis: 1}},
		"forget what is open":        {ongoing, DeleteTxn{ID: "x\xff", Revision: 2}},
		"complete what is open":      {ongoing, CompleteTxn{ID: "x\xff", Revision: 2}},
		"prepare with an old epoch":  {ongoing, PrepareTxn{ID: "x\xff", Revision: 2, Epoch: -1}},
		"add to what is decided":     {prepared, AddToTxn{ID: "x\xff", Revision: 3}},
		"decide what is decided":     {prepared, PrepareTxn{ID: "x\xff", Revision: 3, Epoch: 1}},
		"forget what is decided":     {prepared, DeleteTxn{ID: "x\xff", Revision: 3}},
		"init without a producer id": {EmptyImage(), InitTxn{ID: "y", ProducerID: -1, TimeoutMillis: 1}},
		"add to what is not there":   {EmptyImage(), AddToTxn{ID: "y"}},
	} {
		var rejected *PreconditionError
		if after, _, err := c.im.Apply(9, c.cmd); !errors.As(err, &rejected) || after.Checksum() != c.im.Checksum() {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// The order in which the partitions are added does not matter.
func TestAddingPartitionsTwiceChangesNothing(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		im, _, _ := EmptyImage().Apply(1, InitTxn{ID: "x", ProducerID: 1, TimeoutMillis: 1})
		all := map[TxnPartition]bool{}
		revision := uint64(1)
		for i := range rapid.IntRange(1, 6).Draw(r, "adds") {
			var ps []TxnPartition
			for _, n := range rapid.SliceOfN(rapid.Int32Range(0, 9), 1, 5).Draw(r, "partitions") {
				p := TxnPartition{uuid.UUID{byte(n % 2)}, n}
				ps, all[p] = append(ps, p), true
			}
			var err error
			if im, _, err = im.Apply(uint64(i+2), AddToTxn{ID: "x", Revision: revision, Partitions: ps}); err != nil {
				r.Fatal(err)
			}
			x, _ := im.Txn("x")
			revision = x.Revision
		}
		x, _ := im.Txn("x")
		for p := range all {
			if !x.HasPartition(p) {
				r.Fatalf("%v is missing in %v", p, x.Partitions)
			}
		}
		if len(x.Partitions) != len(all) || im.Checksum() != x.sum() {
			r.Fatalf("%d partitions, want %d", len(x.Partitions), len(all))
		}
	})
}

// scatteredPartition returns the ith of up to 100,000 partitions of three topics, in no sorted order.
func scatteredPartition(i int) TxnPartition {
	return TxnPartition{uuid.UUID{byte(1 + i%3)}, int32(i * 7919 % MaxTxnPartitions)}
}

// Brokers of different releases compare their checksums. The expected values are those of 0.8.0.
func TestChecksumsOfAGrowingTransactionAreStable(t *testing.T) {
	im, history := EmptyImage(), newHasher(0)
	apply := func(c Command) {
		t.Helper()
		var err error
		if im, _, err = im.Apply(im.Index()+1, c); err != nil {
			t.Fatal(err)
		}
		history.addWord(im.Checksum())
	}
	revision := func() uint64 { x, _ := im.Txn("x"); return x.Revision }
	apply(InitTxn{ID: "x", ProducerID: 1, TimeoutMillis: 1})
	for i := range 200 {
		add := AddToTxn{ID: "x", Revision: revision(), Version: 2, NowMillis: int64(i)}
		for j := range i % 5 { // none, one or several, with duplicates and partitions that it already has
			add.Partitions = append(add.Partitions, scatteredPartition(i+j*j%4*3))
		}
		before, _ := im.Txn("x")
		earlier, sent := slices.Clone(before.Partitions), slices.Clone(add.Partitions)
		apply(add)
		if !slices.Equal(before.Partitions, earlier) || !slices.Equal(add.Partitions, sent) {
			t.Fatalf("addition %d has modified the previous image or the command", i)
		}
		if i == 100 {
			im = throughSnapshot(t, im)
		}
	}
	apply(PrepareTxn{ID: "x", Revision: revision(), Commit: true, Epoch: 1, NextProducerID: -1})
	apply(CompleteTxn{ID: "x", Revision: revision()})
	const wantHistory, wantLast = 0x5a6df832cdd76280, 0xf946425137cd68ac
	if history.sum() != wantHistory || im.Checksum() != wantLast {
		t.Errorf("the checksums hash to %#x, and the last one is %#x", uint64(history), im.Checksum())
	}
}

// BenchmarkAddToTxn measures a transaction to which partitions are added one at a time.
func BenchmarkAddToTxn(b *testing.B) {
	for _, size := range []int{500, 5000} {
		b.Run(strconv.Itoa(size), func(b *testing.B) {
			for b.Loop() {
				im, _, err := EmptyImage().Apply(1, InitTxn{ID: "x", ProducerID: 1, TimeoutMillis: 1})
				for i := 0; i < size && err == nil; i++ {
					x, _ := im.Txn("x")
					add := AddToTxn{ID: "x", Revision: x.Revision, Partitions: []TxnPartition{scatteredPartition(i)}}
					im, _, err = im.Apply(im.Index()+1, add)
				}
				if err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func FuzzTxnSnapshot(f *testing.F) {
	im := EmptyImage()
	for i, c := range txnCommands()[:3] {
		im, _, _ = im.Apply(uint64(i+1), c)
		var b bytes.Buffer
		if err := im.WriteSnapshot(&b); err != nil {
			f.Fatal(err)
		}
		f.Add(b.Bytes())
	}
	f.Fuzz(func(t *testing.T, p []byte) {
		im, err := ReadSnapshot(bytes.NewReader(p))
		if err != nil {
			return
		}
		throughSnapshot(t, im)
	})
}
