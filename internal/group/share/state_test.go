package share

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/group"
)

// kafkaRecords returns the keys and values that Apache Kafka 4.4 wrote for the group "work" on the topic "jobs": its offset
// was reset, one consumer released ten records, another accepted four, and then the offsets and the group were deleted.
func kafkaRecords(t testing.TB, name string) (records [][2][]byte) {
	t.Helper()
	text, err := os.ReadFile("testdata/kafka-4.4-" + name + ".hex")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		var r [2][]byte
		for i, field := range strings.Fields(line) {
			if r[i], err = hex.DecodeString(field); err != nil {
				t.Fatal(err)
			}
		}
		records = append(records, r)
	}
	return records
}

func TestStateRecordsMatchKafka(t *testing.T) {
	want := []string{"0 []", "0 [{0 2 0 1}]", "0 [{0 9 0 1}]", "0 [{0 3 2 2} {4 9 0 1}]", "4 [{4 9 0 2}]"}
	states := map[Key]*State{}
	for i, raw := range kafkaRecords(t, "state") {
		r, err := DecodeStateRecord(raw[0], raw[1])
		is(t, err, nil)
		same(t, group.PartitionFor(r.Key.String(), 7), 6)
		if !bytes.Equal(r.EncodeKey(), raw[0]) || !r.Update && !bytes.Equal(r.EncodeValue(), raw[1]) {
			t.Errorf("record %d is encoded as %x %x", i, r.EncodeKey(), r.EncodeValue())
		}
		r.Replay(states)
		if i < len(want) {
			same(t, fmt.Sprint(states[r.Key].Start, states[r.Key].Batches), want[i])
		}
	}
	same(t, len(states), 0)
}

func FuzzDecodeStateRecord(f *testing.F) {
	for _, raw := range kafkaRecords(f, "state") {
		f.Add(raw[0], raw[1])
	}
	conf := defaults()
	f.Fuzz(func(t *testing.T, key, value []byte) {
		decodeStateMetadata(value)
		r, err := DecodeStateRecord(key, value)
		if err != nil || r.State == nil || r.Update {
			return
		}
		if again, err := DecodeStateRecord(r.EncodeKey(), r.EncodeValue()); err != nil || !reflect.DeepEqual(again, r) {
			t.Fatalf("%+v became %+v, %v", r, again, err)
		}
		take(NewPartition(clocksAt(0), *r.State, 0, conf), Acquisition{Remaining: 10}, 5, 20)
	})
}

func TestOverlapsKeepTheMostAdvancedState(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 0))
	for range 2000 {
		var batches []StateBatch
		var got, want [40]StateBatch
		for range rng.IntN(8) {
			b := StateBatch{
				First:      rng.Int64N(30),
				Status:     []RecordState{RecordAvailable, RecordArchiving, RecordArchived}[rng.IntN(3)],
				Deliveries: int16(1 + rng.IntN(3)),
			}
			b.Last = b.First + rng.Int64N(10)
			batches = append(batches, b)
			for _, o := range offsets(b) {
				if want[o].hasEarlierStateThan(b) {
					want[o] = StateBatch{Status: b.Status, Deliveries: b.Deliveries}
				}
			}
		}
		for _, b := range normalize(batches) {
			for _, o := range offsets(b) {
				got[o] = StateBatch{Status: b.Status, Deliveries: got[o].Deliveries + b.Deliveries}
			}
		}
		same(t, got, want)
	}
}

func TestEpochsFenceOperations(t *testing.T) {
	stored := &State{StateEpoch: 3, LeaderEpoch: 5}
	for _, c := range []struct {
		op   Op
		old  *State
		want error
	}{
		{Op{Kind: OpRead}, nil, ErrNoState},
		{Op{Kind: OpRead, LeaderEpoch: -1}, stored, ErrInvalidState},
		{Op{Kind: OpTakeOwnership, LeaderEpoch: 4}, stored, ErrFencedLeaderEpoch},
		{Op{Kind: OpTakeOwnership, LeaderEpoch: 4, IsLatestEpoch: true}, stored, nil},
		{Op{Kind: OpWrite, StateEpoch: 2, LeaderEpoch: 5}, stored, ErrFencedStateEpoch},
		{Op{Kind: OpWrite, StateEpoch: 4, LeaderEpoch: 6}, stored, nil},
		{Op{Kind: OpInitialize, StateEpoch: 2}, stored, ErrFencedStateEpoch},
		{Op{Kind: OpDelete, StateEpoch: 2}, stored, ErrFencedStateEpoch},
	} {
		next, err := c.op.Apply(c.old, 0)
		is(t, err, c.want)
		same(t, next == c.old, err != nil)
	}
}
