package metadata

import (
	"errors"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/util/uuid"
)

func genIngest(t *rapid.T) *Ingest {
	if rapid.Bool().Draw(t, "plain") {
		return nil
	}
	return &Ingest{Phase: IngestPhase(rapid.Int8Range(0, 4).Draw(t, "phase")), HoldRetention: rapid.Bool().Draw(t, "hold")}
}

func genIngestChange(t *rapid.T) IngestChange {
	c := IngestChange{
		TopicID: uuid.UUID{15: rapid.ByteRange(0, 5).Draw(t, "id")}, To: rapid.Int64Range(-1, 1).Draw(t, "to"),
		Partition: rapid.Int32Range(-2, 2).Draw(t, "partition"), Step: IngestStep(rapid.Int8Range(0, 6).Draw(t, "step")),
		SourceEpoch: rapid.SampledFrom([]LeaderEpoch{-1, 0, 500, MaxSourceEpoch + 1}).Draw(t, "source"),
		LeaderEpoch: rapid.SampledFrom([]LeaderEpoch{0, 1, IngestEpochHeadroom}).Draw(t, "epoch"),
	}
	if state := genIngest(t); state != nil {
		c.Ingest = *state
	}
	return c
}

var (
	ingestID = uuid.UUID{2}
	running  = Ingest{Phase: IngestPhaseRunning, Owner: "a test"}
)

// ingestFixture has two brokers, the local topic "t", and the ingesting topic "c" with two
// partitions.
type ingestFixture struct{ *txnFixture }

func newIngestFixture(t *testing.T) ingestFixture {
	r := ingestFixture{newTxnFixture(t)}
	r.must(RegisterBroker{Broker: Broker{ID: 2, Incarnation: uuid.UUID{8}}})
	r.must(AllocateProducerIDs{Broker: 1, Incarnation: uuid.UUID{9}, Count: 1000})
	r.create()
	return r
}

func (r ingestFixture) create() {
	r.must(CreateTopic{ID: ingestID, Name: "c", Partitions: [][]BrokerID{{1, 2}, {2, 1}}, Ingest: &running})
}

// step applies a change as the log does: encoded, and on an image from a snapshot.
func (r ingestFixture) step(c IngestChange) error {
	r.Helper()
	if c.TopicID.IsZero() {
		c.TopicID = ingestID
	}
	sent := []Command{AlterIngest{[]IngestChange{c}}}
	got, err := DecodeCommands(EncodeCommands(sent))
	if diff := cmp.Diff(sent, got); err != nil || diff != "" {
		r.Fatal(err, diff)
	}
	r.im = throughSnapshot(r.TB, r.im)
	return r.apply(got[0])
}

func (r ingestFixture) do(c IngestChange) Partition {
	r.Helper()
	if err := r.step(c); err != nil {
		r.Fatal(err)
	}
	return r.partition(ingestID)
}

func (r ingestFixture) partition(id uuid.UUID) Partition {
	t, _ := r.im.TopicByID(id)
	return t.Partitions[0]
}

func TestFirstIngestAdvancesProducerIDsOnce(t *testing.T) {
	r := newIngestFixture(t)
	next := r.im.NextProducerID()
	if next%(1<<32) != 0 || next < 1<<40 || next >= 1<<53 {
		t.Errorf("the counter is at %d", next)
	}
	r.do(IngestChange{TopicID: uuid.UUID{1}, Step: IngestStepBegin, Ingest: running})
	if got := r.partition(uuid.UUID{1}).Ingest.LocalIDsBelow; got != 1000 || r.im.NextProducerID() != next {
		t.Errorf("the second copy has the old counter %d, and moved the new one to %d", got, r.im.NextProducerID())
	}
}

func TestIngestKeepsLeaderEpochAboveTheSources(t *testing.T) {
	r := newIngestFixture(t)
	for _, c := range []struct{ source, want LeaderEpoch }{{99, 100}, {100, 200}, {500, 600}, {501, 600}} {
		if p := r.do(IngestChange{Step: IngestStepRaiseEpoch, SourceEpoch: c.source}); p.LeaderEpoch != c.want {
			t.Fatalf("epoch %d with the source at %d, want %d", p.LeaderEpoch, c.source, c.want)
		}
	}
	end := IngestChange{Partition: AllPartitions, Step: IngestStepEnd, SourceEpoch: 700}
	p := r.do(end)
	if !p.Ingest.Ending() || p.LeaderEpoch < 10_700 {
		t.Fatalf("after the end: %+v", p)
	}
	late := []IngestChange{
		end,
		{Step: IngestStepUpdate, Ingest: running},
		{Step: IngestStepRaiseEpoch, SourceEpoch: MaxSourceEpoch},
		{Step: IngestStepClear, LeaderEpoch: p.LeaderEpoch - 1},
	}
	for range 2 {
		for _, c := range late {
			if got := r.do(c); !partitionEqual(got, p) {
				t.Fatalf("a late step %d changed %+v to %+v", c.Step, p, got)
			}
		}
		if p = r.do(IngestChange{Step: IngestStepClear, LeaderEpoch: p.LeaderEpoch}); p.Ingest != nil {
			t.Fatal("the leader cannot clear the copy")
		}
	}
}

func TestIngestRejectsLocalPartitionsAndOtherOwners(t *testing.T) {
	r := newIngestFixture(t)
	more := CreatePartitions{ID: ingestID, Count: 2, New: [][]BrokerID{{1}}}
	other := IngestChange{Step: IngestStepBegin, Ingest: Ingest{Phase: IngestPhaseRunning, Owner: "another"}}
	for _, err := range []error{r.apply(more), r.step(other)} {
		if !errors.As(err, new(*IngestingError)) {
			t.Errorf("got %v", err)
		}
	}
	more.Ingest = &running
	r.must(more)
	if c, _ := r.im.TopicByID(ingestID); !c.Partitions[2].Ingest.AcceptsBatches() {
		t.Errorf("the new partition: %+v", c.Partitions[2])
	}
}

func TestReadOnlyPhaseFencesProducersAndEndsImmediately(t *testing.T) {
	r, id := newIngestFixture(t), uuid.UUID{1}
	r.do(IngestChange{TopicID: id, Step: IngestStepBegin, SourceEpoch: -1, Ingest: Ingest{Phase: IngestPhaseReadOnly}})
	if p := r.partition(id); p.LeaderEpoch != 1 || p.Ingest == nil || p.Ingest.SourceOwnsLog() {
		t.Fatalf("read-only: %+v", p)
	}
	r.do(IngestChange{TopicID: id, Step: IngestStepEnd})
	if r.partition(id).Ingest != nil {
		t.Error("it is still read-only")
	}
}

func TestRewindShrinksISRToLeaderAndPersistsAfterIngest(t *testing.T) {
	r := newIngestFixture(t)
	rewind := IngestChange{Step: IngestStepRewind, LeaderEpoch: 100, To: 7}
	want := IngestRewind{Epoch: 101, Previous: 100, To: 7}
	if p := r.do(rewind); p.Rewind != want || !slices.Equal(p.ISR, []BrokerID{1}) {
		t.Fatalf("after the rewind: %+v", p)
	}
	if r.step(rewind) == nil {
		t.Error("a repeated rewind drops what was copied since")
	}
	p := r.do(IngestChange{Step: IngestStepClear, LeaderEpoch: r.do(IngestChange{Step: IngestStepEnd}).LeaderEpoch})
	r.must(AlterPartitions{Broker: NoBroker, Changes: []PartitionChange{{
		TopicID: ingestID, LeaderEpoch: p.LeaderEpoch, PartitionEpoch: p.PartitionEpoch, Leader: 1, NewEpoch: true,
		ISR: []Member{{Broker: 1}}, Replicas: p.Replicas,
	}}})
	if got := r.partition(ingestID).Rewind; got != want {
		t.Errorf("after the copy the rewind is %+v", got)
	}
}

func TestReusedTopicIDGetsAHigherLeaderEpoch(t *testing.T) {
	r := newIngestFixture(t)
	old := r.do(IngestChange{Step: IngestStepEnd}).LeaderEpoch
	r.must(DeleteTopic{ingestID})
	r.im = throughSnapshot(t, r.im)
	r.create()
	if p := r.partition(ingestID); p.LeaderEpoch <= old || p.Rewind != (IngestRewind{Epoch: p.LeaderEpoch}) {
		t.Errorf("after epoch %d: %+v", old, p)
	}
}
