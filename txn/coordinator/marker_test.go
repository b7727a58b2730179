package coordinator

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

// TestRepeatedMarkerEndsNoLaterTransaction: a marker comes once more when the next transaction of the producer has begun,
// which the partitions of the broker do not know yet.
//
// A late write cannot enter another transaction or cause a hanging one.
func TestRepeatedMarkerEndsNoLaterTransaction(t *testing.T) {
	for _, begin := range []struct {
		name string
		with func(*Coordinator, txn.Producer, []metadata.TxnPartition) error
	}{
		{"begun by the write", func(c *Coordinator, p txn.Producer, at []metadata.TxnPartition) error {
			return c.Begin(context.Background(), "x-0", p, at)
		}},
		{"begun before", func(c *Coordinator, p txn.Producer, at []metadata.TxnPartition) error {
			im := c.o.Quorum.(*seat).log
			im.must(metadata.AddToTxn{ID: "x-0", Revision: im.txn("x-0").Revision, Partitions: at})
			return c.Verify(context.Background(), "x-0", p, at)[0]
		}},
	} {
		t.Run(begin.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newMetalog(t)
				c, s := l.join(2, nil)
				at := l.topic("t", 2)
				l.open(1, at)
				part, err := s.set.ByID(at[0].Topic, 0)
				if err != nil {
					t.Fatal(err)
				}
				writeIn(t, part, txn.Producer{ID: 1000})
				l.must(metadata.PrepareTxn{ID: "x-0", Revision: l.txn("x-0").Revision, Epoch: 1, NextProducerID: -1})
				m := Marks{ID: "x-0", Revision: l.txn("x-0").Revision, CoordinatorEpoch: 1, Partitions: at}
				wantMarked(t, c, m)
				l.hold(s, true)
				l.must(metadata.CompleteTxn{ID: m.ID, Revision: m.Revision})
				go func() {
					next := txn.Producer{ID: 1000, Epoch: 1}
					if err := begin.with(c, next, at); err != nil {
						t.Error(err)
						return
					}
					writeIn(t, part, next)
				}()
				synctest.Wait()
				wantMarked(t, c, m)
				l.hold(s, false)
				synctest.Wait()
				wantMarked(t, c, m)
				if g, err := part.TxnGuard(1000); err != nil || g.Epoch != 1 || g.First < 0 {
					t.Errorf("the second transaction stands at %+v, %v", g, err)
				}
			})
		})
	}
}

// writeIn appends the first record of a transaction.
func writeIn(t *testing.T, part *replica.Partition, p txn.Producer) {
	build := batch.NewBuilder(batch.BuilderOptions{HasProducer: true, ProducerID: p.ID, ProducerEpoch: p.Epoch, Transactional: true})
	if err := build.Append(batch.Record{Value: []byte("v")}); err != nil {
		t.Error(err)
	}
	b, err := build.Build()
	if err == nil {
		_, err = part.Append(b, replica.AppendOptions{Acks: -1, Now: time.Now()})
	}
	if err != nil {
		t.Error(err)
	}
}

func wantMarked(t *testing.T, c *Coordinator, m Marks) {
	t.Helper()
	answer := make(chan []error, 1)
	c.Mark(m, func(errs []error) { answer <- errs })
	for _, err := range <-answer {
		if err != nil {
			t.Error(err)
		}
	}
}

func TestEarlyMarksExpireWhileTheImageKeepsChanging(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newMetalog(t)
		c, _ := l.join(2, nil)
		answer := make(chan []error, 1)
		c.Mark(Marks{ID: "unknown", Revision: 1, Partitions: l.topic("t", 2)}, func(errs []error) { answer <- errs })
		for range 3 {
			time.Sleep(earlyWait / 2)
			c.marker.retryParkedRequests()
		}
		synctest.Wait()
		if len(answer) == 0 {
			t.Fatal("the request is still parked")
		}
		if errs := <-answer; !errors.Is(errs[0], ErrNotAvailable) {
			t.Errorf("answer %v, want %v", errs, ErrNotAvailable)
		}
	})
}

// A follower does not fetch. The answer holds up the coordinator's connection, so it comes soon, and
// at once for a retry, which does not repeat the marker.
func TestUncommittedMarkerIsAnsweredSoonAndWrittenOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newMetalog(t)
		c, _ := l.join(2, nil)
		topic := metadata.CreateTopic{ID: newID(t), Name: "t", Partitions: [][]metadata.BrokerID{{2, 3}}}
		l.must(topic)
		at := []metadata.TxnPartition{{Topic: topic.ID}}
		l.open(1, at)
		l.decide("x-0")
		began := time.Now()
		for range 3 {
			answer := make(chan []error, 1)
			c.Mark(Marks{ID: "x-0", Revision: l.txn("x-0").Revision, Partitions: at}, func(errs []error) { answer <- errs })
			wantError(t, "the marker", (<-answer)[0], ErrNotCommitted)
		}
		if now, _ := c.marker.Progress(at[0]); now.End != 1 || time.Since(began) != answerWait {
			t.Errorf("%d markers in %v", now.End, time.Since(began))
		}
	})
}

// An imported log remembers the coordinator epochs of Apache Kafka.
func TestOnlyACoordinatorOfThisClusterFencesMarkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newMetalog(t)
		c, s := l.join(2, nil)
		at := l.topic("t", 2)
		l.open(1, at)
		c.Write("t", 0, batch.Marker{ProducerID: 1000, CoordinatorEpoch: 15}, func(err error) { wantError(t, "Write", err, nil) })
		l.decide("x-0")
		m := Marks{ID: "x-0", Revision: l.txn("x-0").Revision, CoordinatorEpoch: 2, Partitions: at}
		s.change(func() { s.mu.term = 15 })
		c.Mark(m, func(errs []error) {
			if !errors.As(errs[0], new(*producer.CoordinatorEpochError)) {
				t.Errorf("a deposed coordinator: %v", errs[0])
			}
		})
		s.change(func() { s.mu.term = 2 })
		wantMarked(t, c, m)
	})
}

// A commit has lost its marker. The next transaction of the same epoch aborts, with a record in the
// partition or without, before the background round has come to it.
func TestLostMarkerComesBeforeTheNextTransaction(t *testing.T) {
	for _, writes := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			l := newMetalog(t)
			c, s := l.join(2, nil)
			at, p := l.topic("t", 2), txn.Producer{ID: 1000}
			l.open(1, at)
			part, err := s.set.ByID(at[0].Topic, 0)
			if err != nil {
				t.Fatal(err)
			}
			writeIn(t, part, p)
			synctest.Wait() // the round sleeps from here on
			l.must(metadata.PrepareTxn{ID: "x-0", Revision: l.txn("x-0").Revision, Commit: true, NextProducerID: -1})
			l.must(metadata.CompleteTxn{ID: "x-0", Revision: l.txn("x-0").Revision})
			l.must(metadata.AddToTxn{ID: "x-0", Revision: l.txn("x-0").Revision, Partitions: at})
			if writes {
				wantError(t, "EndEarlier", c.EndEarlier(t.Context(), "x-0", p, at[0]), nil)
				if g, err := part.TxnGuard(p.ID); err != nil || g.First >= 0 {
					t.Errorf("the batch would join the transaction at %+v, %v", g, err)
				}
			}
			l.must(metadata.PrepareTxn{ID: "x-0", Revision: l.txn("x-0").Revision, NextProducerID: -1})
			wantMarked(t, c, Marks{ID: "x-0", Revision: l.txn("x-0").Revision, Partitions: at})
			if now, _ := c.marker.Progress(at[0]); now.End != 3 {
				t.Errorf("writes %v: the log ends at %d, want a record and two markers", writes, now.End)
			}
		})
	}
}
