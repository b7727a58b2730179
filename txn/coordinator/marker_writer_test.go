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

// A marker request is delivered again after the producer's next transaction has begun, which the
// broker's partitions do not know yet.
//
// A late write cannot enter another transaction or cause a hanging one.
func TestDuplicateMarkerDoesNotEndALaterTransaction(t *testing.T) {
	for _, begin := range []struct {
		name string
		with func(*Coordinator, txn.Producer, []metadata.TxnPartition) error
	}{
		{"begun by the write", func(c *Coordinator, p txn.Producer, at []metadata.TxnPartition) error {
			return c.AddPartitionsOnFirstWrite(context.Background(), "x-0", p, at)
		}},
		{"begun before", func(c *Coordinator, p txn.Producer, at []metadata.TxnPartition) error {
			im := c.o.Quorum.(*fakeBroker).log
			im.must(metadata.AddToTxn{ID: "x-0", Revision: im.txn("x-0").Revision, Partitions: at})
			return c.VerifyPartitions(context.Background(), "x-0", p, at)[0]
		}},
	} {
		t.Run(begin.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newFakeMetadataLog(t)
				c, s := l.join(2, nil)
				at := l.topic("t", 2)
				l.open(1, at)
				part, err := s.set.ByID(at[0].Topic, 0)
				if err != nil {
					t.Fatal(err)
				}
				writeIn(t, part, txn.Producer{ID: 1000})
				l.must(metadata.PrepareTxn{ID: "x-0", Revision: l.txn("x-0").Revision, Epoch: 1, NextProducerID: -1})
				m := MarkerRequest{ID: "x-0", Revision: l.txn("x-0").Revision, CoordinatorEpoch: 1, Partitions: at}
				requireMarkersWritten(t, c, m)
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
				requireMarkersWritten(t, c, m)
				l.hold(s, false)
				synctest.Wait()
				requireMarkersWritten(t, c, m)
				if g, err := part.ProducerTxnState(1000); err != nil || g.Epoch != 1 || g.First < 0 {
					t.Errorf("the second transaction stands at %+v, %v", g, err)
				}
			})
		})
	}
}

// The replica set is busy, as it is while it creates the logs of a topic.
func TestTransactionsDoNotWaitForOtherTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		coordinator, first := l.join(1, nil)
		leader, second := l.join(2, nil)
		second.change(func() { second.mu.coordinator = coordinator })
		first.change(func() {
			first.mu.mark = func(ctx context.Context, broker metadata.BrokerID, m MarkerRequest) ([]error, error) {
				return leader.requestMarkersFrom(ctx, broker, m), nil
			}
		})
		first.lead(1)
		at := l.topic("t", 2)
		l.open(1, at)
		l.hold(first, true)
		l.hold(second, true)
		l.topic("other", 1, 2)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		p, began := txn.Producer{ID: 1000}, time.Now()
		for range 3 {
			var err error
			p, err = coordinator.commit("x-0", p)
			wantError(t, "commit", err, nil)
			wantError(t, "Begin", leader.AddPartitionsOnFirstWrite(ctx, "x-0", p, at), nil)
			wantError(t, "Verify", leader.VerifyPartitions(ctx, "x-0", p, at)[0], nil)
		}
		if now, _ := leader.marker.Progress(at[0]); now.End != 3 || time.Since(began) != 0 {
			t.Errorf("%d markers in %s", now.End, time.Since(began))
		}
	})
}

// A former leader that has not yet applied the leader change may be missing the transaction's
// records, and its successor may not know the transaction. Under outdated settings, a leader may
// not sync the records.
func TestTransactionsWaitForAChangeOfTheirOwnPartition(t *testing.T) {
	topic := metadata.CreateTopic{ID: newID(t), Name: "t", Partitions: [][]metadata.BrokerID{{2, 3}}}
	fsync := func(kind metadata.ResourceType, name string) metadata.Command {
		r := metadata.Resource{Type: kind, Name: name}
		return metadata.SetConfigs{Resource: r, Set: map[string]string{"karst.durability": "fsync"}}
	}
	for name, change := range map[string]metadata.Command{
		"leader": metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{{
			TopicID: topic.ID, Leader: 3, ISR: []metadata.Member{{Broker: 2}, {Broker: 3}}, Replicas: topic.Partitions[0],
			MinInsync: 1,
		}}},
		"topic setting":   fsync(metadata.ResourceTopic, "t"),
		"broker setting":  fsync(metadata.ResourceBroker, "2"),
		"cluster setting": fsync(metadata.ResourceBroker, ""),
		"brokers":         metadata.RegisterBroker{Broker: metadata.Broker{ID: 4, Incarnation: newID(t)}},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newFakeMetadataLog(t)
			c, s := l.join(2, nil)
			l.must(topic)
			at := []metadata.TxnPartition{{Topic: topic.ID}}
			l.hold(s, true)
			l.must(change)
			l.open(2, at)
			l.decide("x-1")
			responses := make(chan []error, 2)
			go func() { responses <- c.VerifyPartitions(t.Context(), "x-0", txn.Producer{ID: 1000}, at) }()
			c.WriteMarkers(MarkerRequest{ID: "x-1", Revision: l.txn("x-1").Revision, Partitions: at}, func(errs []error) { responses <- errs })
			synctest.Wait()
			if now, _ := c.marker.Progress(at[0]); len(responses) > 0 || now.End > 0 {
				t.Errorf("%s: %d answers and %d markers before the change is applied", name, len(responses), now.End)
			}
			l.hold(s, false)
			<-responses
			<-responses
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

func requireMarkersWritten(t *testing.T, c *Coordinator, m MarkerRequest) {
	t.Helper()
	result := make(chan []error, 1)
	c.WriteMarkers(m, func(errs []error) { result <- errs })
	for _, err := range <-result {
		if err != nil {
			t.Error(err)
		}
	}
}

func TestParkedMarkerRequestsExpireWhileTheImageKeepsChanging(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		c, _ := l.join(2, nil)
		result := make(chan []error, 1)
		c.WriteMarkers(MarkerRequest{ID: "unknown", Revision: 1, Partitions: l.topic("t", 2)}, func(errs []error) { result <- errs })
		for range 3 {
			time.Sleep(parkedRequestWait / 2)
			c.marker.retryParkedRequests()
		}
		synctest.Wait()
		if len(result) == 0 {
			t.Fatal("the request is still parked")
		}
		if errs := <-result; !errors.Is(errs[0], ErrNotAvailable) {
			t.Errorf("answer %v, want %v", errs, ErrNotAvailable)
		}
	})
}

// A follower does not fetch. A pending response blocks the coordinator's connection, so the leader
// responds soon. It responds immediately to a retry, and does not write the marker again.
func TestUncommittedMarkerGetsAQuickResponseAndIsWrittenOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		c, _ := l.join(2, nil)
		topic := metadata.CreateTopic{ID: newID(t), Name: "t", Partitions: [][]metadata.BrokerID{{2, 3}}}
		l.must(topic)
		at := []metadata.TxnPartition{{Topic: topic.ID}}
		l.open(1, at)
		l.decide("x-0")
		began := time.Now()
		for range 3 {
			result := make(chan []error, 1)
			c.WriteMarkers(MarkerRequest{ID: "x-0", Revision: l.txn("x-0").Revision, Partitions: at}, func(errs []error) { result <- errs })
			wantError(t, "the marker", (<-result)[0], ErrMarkerNotReplicated)
		}
		if now, _ := c.marker.Progress(at[0]); now.End != 1 || time.Since(began) != markerResponseWait {
			t.Errorf("%d markers in %v", now.End, time.Since(began))
		}
	})
}

// An imported log remembers the coordinator epochs of Apache Kafka.
func TestOnlyACoordinatorOfThisClusterFencesMarkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		c, s := l.join(2, nil)
		at := l.topic("t", 2)
		l.open(1, at)
		c.WriteAdminMarker("t", 0, batch.TxnMarker{ProducerID: 1000, CoordinatorEpoch: 15}, func(err error) { wantError(t, "Write", err, nil) })
		l.decide("x-0")
		m := MarkerRequest{ID: "x-0", Revision: l.txn("x-0").Revision, CoordinatorEpoch: 2, Partitions: at}
		s.change(func() { s.mu.term = 15 })
		c.WriteMarkers(m, func(errs []error) {
			if !errors.As(errs[0], new(*producer.CoordinatorEpochError)) {
				t.Errorf("a deposed coordinator: %v", errs[0])
			}
		})
		s.change(func() { s.mu.term = 2 })
		requireMarkersWritten(t, c, m)
	})
}

// A commit has lost its marker. The next transaction of the same epoch aborts, with or without a
// record in the partition, before the background pass has rewritten the marker.
func TestLostMarkerIsRewrittenBeforeTheNextTransaction(t *testing.T) {
	for _, writes := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			l := newFakeMetadataLog(t)
			c, s := l.join(2, nil)
			at, p := l.topic("t", 2), txn.Producer{ID: 1000}
			l.open(1, at)
			part, err := s.set.ByID(at[0].Topic, 0)
			if err != nil {
				t.Fatal(err)
			}
			writeIn(t, part, p)
			synctest.Wait() // the background pass sleeps from here on
			l.must(metadata.PrepareTxn{ID: "x-0", Revision: l.txn("x-0").Revision, Commit: true, NextProducerID: -1})
			l.must(metadata.CompleteTxn{ID: "x-0", Revision: l.txn("x-0").Revision})
			l.must(metadata.AddToTxn{ID: "x-0", Revision: l.txn("x-0").Revision, Partitions: at})
			if writes {
				wantError(t, "EndEarlier", c.WriteMarkersBeforeBatch(t.Context(), "x-0", p, at[0]), nil)
				if g, err := part.ProducerTxnState(p.ID); err != nil || g.First >= 0 {
					t.Errorf("the batch would join the transaction at %+v, %v", g, err)
				}
			}
			l.must(metadata.PrepareTxn{ID: "x-0", Revision: l.txn("x-0").Revision, NextProducerID: -1})
			requireMarkersWritten(t, c, MarkerRequest{ID: "x-0", Revision: l.txn("x-0").Revision, Partitions: at})
			if now, _ := c.marker.Progress(at[0]); now.End != 3 {
				t.Errorf("writes %v: the log ends at %d, want a record and two markers", writes, now.End)
			}
		})
	}
}
