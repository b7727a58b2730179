package replica

import (
	"context"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/storage/producer"
)

func TestIngestEndDropsSourceProducersWithoutMarker(t *testing.T) {
	if metadata.EpochGapAfterIngest < producer.IngestEpochGap {
		t.Fatal("the end of a copy may raise the leader epoch too little for the log to notice")
	}
	s := newIngestBroker(t, 1, 1)
	s.mustIngest(0, producerBatch(t, 0))
	s.step(metadata.IngestChange{Step: metadata.IngestStepEnd})
	p := s.get("c", 0)
	testkit.Eventually(t, "the copy ends", func() bool { return p.log.Sync() == nil && !s.round() })
	a, err := p.Append(producerBatch(t, 0), AppendOptions{Now: testTime})
	if err != nil || a.Duplicate || a.First != 1 {
		t.Errorf("a local producer gets %+v, %v", a, err)
	}
}

func TestDrainingIngestIsSyncedOnlyOnceLogStartIsSaved(t *testing.T) {
	s := newIngestBroker(t, 1, 1, 2)
	p := s.get("c", 0)
	follower, _ := s.im.Broker(2)
	session := &FollowerSession{follower: Follower{Broker: 2, Epoch: BrokerEpoch(follower.Incarnation)}}
	report := func(savedStart int64) {
		c, q := &cursor{p: p, session: session}, fetchPosition{logStart: savedStart, syncedEnd: p.log.End()}
		q.From, q.LastEpoch, q.Epoch = p.log.End(), metadata.LeaderEpoch(p.log.LastEpoch()), s.state(0).Epoch
		if err := p.handleFetch(c, q); err != nil {
			t.Fatal(err)
		}
		p.detachCursor(c)
	}
	wantSynced := func(want int64, when string) {
		t.Helper()
		if got := s.state(0).Synced; got != want {
			t.Errorf("%s, the copy is synced up to %d", when, got)
		}
	}
	report(0)
	s.mustIngest(0, keyed(t, 0, "k", "v", 0))
	s.step(metadata.IngestChange{Step: metadata.IngestStepUpdate, Ingest: metadata.Ingest{Phase: metadata.IngestPhaseDraining}})
	report(0)
	if err := p.log.Sync(); err != nil {
		t.Fatal(err)
	}
	wantSynced(1, "before the trim")
	if err := AsIngester(p).AdvanceLogStart(1); err != nil {
		t.Fatal(err)
	}
	report(1)
	wantSynced(-1, "before the leader has saved the start")

	ctx, stop := context.WithCancel(t.Context())
	stopped := make(chan struct{})
	go func() { defer close(stopped); s.saveLogStarts(ctx) }()
	defer func() { stop(); <-stopped }()
	testkit.Eventually(t, "both have saved the start", func() bool { return s.state(0).Synced == 1 })
	report(0)
	wantSynced(-1, "while the follower has not saved the start")
}
