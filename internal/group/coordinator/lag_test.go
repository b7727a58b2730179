package coordinator

import (
	"context"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/protocol/batch"
)

// produce appends a batch of records with these timestamps to a partition of t.
func (r *fixture) produce(partition int32, timestamps ...int64) {
	r.t.Helper()
	w := batch.NewBuilder(batch.BuilderOptions{})
	for _, ts := range timestamps {
		if err := w.Append(batch.Record{Timestamp: ts, Value: []byte("v")}); err != nil {
			r.t.Fatal(err)
		}
	}
	b, err := w.Build()
	if err != nil {
		r.t.Fatal(err)
	}
	p, err := r.set.Get("t", partition)
	if err != nil {
		r.t.Fatal(err)
	}
	if _, err := p.Append(b, replica.AppendOptions{Acks: -1, Now: r.wallNow(), Records: len(timestamps)}); err != nil {
		r.t.Fatal(err)
	}
}

func (r *fixture) wallNow() time.Time { return time.UnixMilli(r.wall.Load()) }

// lag returns the lag, in records and in time, of each partition in which a group has an offset.
func (r *fixture) lag(id string) (out []measured) {
	r.t.Helper()
	lags, err := r.MeasureGroupLag(context.Background(), id)
	if err != nil {
		r.t.Fatal(err)
	}
	for _, l := range lags {
		m := measured{Partition: l.Partition, Known: l.Known, Age: -1}
		if l.Known {
			m.Records = l.Position().OffsetLag()
			if age := l.Position().TimeLagMs(r.wall.Load()); age >= 0 {
				m.Age = time.Duration(age) * time.Millisecond
			}
		}
		out = append(out, m)
	}
	return out
}

type measured struct {
	Partition int32
	Known     bool
	Records   int64
	Age       time.Duration // -1: not known
}

func (r *fixture) commitAt(id string, offsets ...int64) {
	r.t.Helper()
	c := &group.CommitRequest{Generation: -1, Retention: -1}
	for p, o := range offsets {
		c.Offsets = append(c.Offsets, group.OffsetToCommit{Topic: "t", Partition: int32(p), Offset: o, LeaderEpoch: -1})
	}
	if a := r.callWhenLoaded(id, c); a.err != nil {
		r.t.Fatal(a.err)
	}
}

func TestLagIsMeasuredInRecordsAndTime(t *testing.T) {
	r := newFixture(t, fixtureOptions{})
	now := r.wall.Load()
	r.produce(0, now-60_000, now-50_000, now-40_000)
	r.produce(0, now-10_000)
	r.produce(1, now-5_000)
	r.commitAt("g", 1, 1, 7)
	want := []measured{
		{0, true, 3, 50 * time.Second}, // in the middle of a batch
		{1, true, 0, 0},
		{2, true, -1, -1}, // beyond the end: the log was truncated
	}
	if d := cmp.Diff(want, r.lag("g")); d != "" {
		t.Error(d)
	}
	r.commitAt("g", 3)
	if got := r.lag("g")[0]; got != (measured{0, true, 1, 10 * time.Second}) {
		t.Errorf("%+v", got)
	}
	r.produce(1, now+3600_000) // a client's clock that runs ahead
	if got := r.lag("g")[1]; got != (measured{1, true, 1, 0}) {
		t.Errorf("%+v", got)
	}
	if lags := r.lag("nobody"); len(lags) != 0 {
		t.Error(lags)
	}
}

// As in Kafka's tools, the lag of an offset below the log start offset is counted from that offset.
// The time lag is the age of the oldest remaining record.
func TestLagOfOffsetBelowLogStart(t *testing.T) {
	r := newFixture(t, fixtureOptions{})
	now := r.wall.Load()
	r.produce(0, now-60_000)
	r.produce(0, now-20_000)
	r.commitAt("g", 0)
	p, err := r.set.Get("t", 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.DeleteRecords(1); err != nil {
		t.Fatal(err)
	}
	if got := r.lag("g")[0]; got != (measured{0, true, 2, 20 * time.Second}) {
		t.Errorf("%+v", got)
	}
}

// The lag in a deleted topic is unknown. The lag in a partition that another broker leads is
// measured on that broker.
func TestLagOfPartitionsLedByOtherBrokers(t *testing.T) {
	r := newFixture(t, fixtureOptions{})
	r.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Incarnation: newID(t)}})
	r.apply(metadata.CreateTopic{ID: newID(t), Name: "far", Partitions: [][]metadata.BrokerID{{2}}})
	commitFar := &group.CommitRequest{
		Generation: -1, Retention: -1, Offsets: []group.OffsetToCommit{{Topic: "far", Offset: 4, LeaderEpoch: -1}},
	}
	if a := r.callWhenLoaded("g", commitFar); a.err != nil {
		t.Fatal(a.err)
	}
	if got := r.lag("g"); got[0].Known {
		t.Errorf("nobody was asked: %+v", got)
	}
	r.remote = func(_ context.Context, leader metadata.BrokerID, places []LagQuery) []LagResult {
		if leader != 2 || len(places) != 1 || places[0] != (LagQuery{Topic: "far", Partition: 0, Offset: 4, UnseenEpoch: 0}) {
			t.Errorf("broker %d is asked for %+v", leader, places)
		}
		return []LagResult{{Known: true, End: 10, Timestamp: r.wall.Load() - 7000}}
	}
	if got := r.lag("g"); got[0] != (measured{0, true, 6, 7 * time.Second}) {
		t.Errorf("%+v", got)
	}
}
