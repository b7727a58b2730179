package store

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/protocol/batch"
)

// randomState returns a tombstone, or a state in which each tagged field may be set. The lengths of
// the member ids cover length prefixes of one, two and three bytes.
func randomState(rng *rand.Rand) *share.State {
	if rng.IntN(10) == 0 {
		return nil
	}
	s := &share.State{Complete: rng.Int32N(3) - 1, UnseenEpoch: rng.Int32N(3)}
	s.Discarded.Records = rng.Int64N(3)
	s.Batches = make([]share.StateBatch, rng.IntN(1<<rng.IntN(12)))
	member := strings.Repeat("m", rng.IntN(1<<rng.IntN(16)))
	s.Locks = slices.Repeat([]share.AcquisitionLock{{Member: member}}, rng.IntN(1<<rng.IntN(18))/(19+len(member)))
	return s
}

func TestRecordSizeIsAtLeastTheEncodedSize(t *testing.T) {
	for seed := range uint64(1000) {
		rng := rand.New(rand.NewPCG(seed, 0))
		build, bound := batch.NewBuilder(batch.BuilderOptions{}), batch.HeaderSize
		for range 1 + rng.IntN(3) {
			key := share.Key{Group: strings.Repeat("g", rng.IntN(1<<rng.IntN(16)))}
			r := share.StateRecord{Key: key, State: randomState(rng)}
			bound += recordSize(r.Key, r.State)
			if err := build.Append(batch.Record{Key: r.EncodeKey(), Value: r.EncodeValue()}); err != nil {
				t.Fatal(err)
			}
		}
		b, err := build.Build()
		if err != nil {
			t.Fatal(err)
		}
		if len(b) > bound {
			t.Fatalf("seed %d: the batch has %d bytes, but its bound is %d", seed, len(b), bound)
		}
	}
}

func TestStateWithTheMostLocksFitsTheDefaultLimit(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.startSyncing()
		r.createTopic(nil, 1)
		r.do(op(share.OpInitialize, "g", 0), nil)
		write := op(share.OpWrite, "g", 0)
		for at := range int64(64 << 10 / 20) { // a leader stores 64 KiB of locks, and each of these has 20 bytes
			write.Locks = append(write.Locks, share.AcquisitionLock{First: at, Last: at, Deliveries: 1, Member: "m"})
		}
		r.do(write, nil)
		r.register(1)
		if s := r.do(op(share.OpRead, "g", 0), nil); !slices.Equal(s.Locks, write.Locks) {
			t.Errorf("the next leader has %d of %d locks", len(s.Locks), len(write.Locks))
		}
	})
}
