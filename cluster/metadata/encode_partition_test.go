package metadata

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/karstlog/karst/internal/util/uuid"
)

// similarChanges returns changes that differ from each other in one field at a time, and often have
// the same state.
func similarChanges(n int) []PartitionChange {
	r := rand.New(rand.NewPCG(1, 2))
	number := func() int32 { return []int32{0, 1, -1, 300}[r.IntN(4)] }
	list := func() []BrokerID { return [][]BrokerID{nil, {1}, {1, 2}, {2, 1}}[r.IntN(4)] }
	var c PartitionChange
	edits := []func(){
		func() { c.TopicID[3] = byte(number()) }, func() { c.Partition = number() },
		func() { c.LeaderEpoch = LeaderEpoch(number()) }, func() { c.PartitionEpoch = PartitionEpoch(number()) },
		func() { c.Kind = ElectionKind(r.IntN(3)) }, func() { c.Leader = BrokerID(number()) },
		func() { c.NewEpoch = !c.NewEpoch }, func() { c.MinInsync = number() },
		func() { c.ISR = []Member{{Broker: BrokerID(r.IntN(2)), Incarnation: uuid.UUID{byte(r.IntN(2))}}} },
		func() { c.ELR = list() }, func() { c.Replicas = list() },
		func() { c.Adding = list() }, func() { c.Removing = list() },
	}
	changes := make([]PartitionChange, n)
	for i := range changes {
		edits[r.IntN(len(edits))]()
		changes[i] = c
	}
	return changes
}

// Earlier releases read and write changes with the generated code alone.
func TestPartitionChangeEncodingMatchesGeneratedCode(t *testing.T) {
	changes := similarChanges(2000)
	encoded := changesToProto(changes)
	reordered := make([][]byte, len(changes))
	for i, c := range changes {
		head := marshal(&PbPartitionChange{
			TopicId: c.TopicID[:], Partition: c.Partition,
			LeaderEpoch: int32(c.LeaderEpoch), PartitionEpoch: int32(c.PartitionEpoch),
		})
		reordered[i] = slices.Concat(encodeState(&c), head)
		var whole PbPartitionChange
		if err := proto.Unmarshal(reordered[i], &whole); err != nil || !bytes.Equal(encoded[i], marshal(&whole)) {
			t.Fatalf("%+v is %x, want %x (%v)", c, encoded[i], marshal(&whole), err)
		}
	}
	for _, list := range [][][]byte{encoded, reordered} {
		if got, err := changesFromProto(list); err != nil || !reflect.DeepEqual(got, changes) {
			t.Fatal("the changes come back different:", err)
		}
	}
}

func TestCorruptChangeIsRejectedAfterAValidOne(t *testing.T) {
	sound := changesToProto([]PartitionChange{{Partition: 300, Leader: 1}})[0]
	for name, corrupt := range map[string][]byte{
		"no topic id": sound[18:], "cut in the topic id": sound[:9], "cut in a number": sound[:20],
		"cut in the state": sound[:len(sound)-1], "newer field": slices.Concat(sound, []byte{14 << 3, 1}),
		"wrong wire type": slices.Concat([]byte{3<<3 | 2, 0}, sound),
	} {
		if _, err := changesFromProto([][]byte{sound, corrupt}); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func TestFailoverCodecAllocatesOncePerChange(t *testing.T) {
	const n = 1000
	c := FenceBroker{ID: 1, Changes: slices.Repeat(similarChanges(100)[96:], n/4)}
	allocs := testing.AllocsPerRun(1, func() {
		if _, err := DecodeCommands(EncodeCommands([]Command{c})); err != nil {
			t.Fatal(err)
		}
	})
	if allocs > 1.5*n {
		t.Errorf("%v allocations for %d changes", allocs, n)
	}
}
