package coordinator

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/txn"
)

func (l *fakeMetadataLog) setDurability(r metadata.Resource, durability string) {
	l.t.Helper()
	l.must(metadata.SetConfigs{Resource: r, Set: map[string]string{"karst.durability": durability}})
}

func TestOnlyCommitsWithMixedDurabilityRequestASync(t *testing.T) {
	type settings map[metadata.Resource]string
	topicA := metadata.Resource{Type: metadata.ResourceTopic, Name: "a"}
	brokers := metadata.Resource{Type: metadata.ResourceBroker}
	for name, c := range map[string]struct {
		set    settings
		commit bool
		want   []metadata.BrokerID // topic a is on broker 2, and b on 3
	}{
		"no fsync":         {settings{brokers: "cache"}, true, nil},
		"only fsync":       {settings{brokers: "fsync"}, true, nil},
		"fsync by topic":   {settings{brokers: "cache", topicA: "fsync"}, true, []metadata.BrokerID{3}},
		"fsync by default": {settings{brokers: "fsync", topicA: "cache"}, true, []metadata.BrokerID{2}},
		"an abort":         {settings{brokers: "cache", topicA: "fsync"}, false, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newFakeMetadataLog(t)
			partitions := slices.Concat(l.topic("a", 2, 2), l.topic("b", 3, 3))
			for r, durability := range c.set {
				l.setDurability(r, durability)
			}
			co, s := l.join(1, nil)
			if err := s.set.Apply(t.Context(), s.Image(), metadata.Delta{}); err != nil {
				t.Fatal(err)
			}
			l.open(1, partitions)
			s.lead(1)
			var asked []metadata.BrokerID
			s.change(func() {
				s.mu.sync = func(broker metadata.BrokerID, _ SyncRequest) error { asked = append(asked, broker); return nil }
			})
			_, err := co.EndTxn(t.Context(), "x-0", txn.EndTxnRequest{Producer: txn.Producer{ID: 1000}, Commit: c.commit, BumpEpoch: true})
			if err != nil || !slices.Equal(asked, c.want) {
				t.Errorf("%s: asked %v, want %v: %v", name, asked, c.want, err)
			}
		})
	}
}

func TestCommitIsNotPreparedUntilItsSyncSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		l.open(1, slices.Concat(l.topic("a", 2), l.topic("b", 3)))
		l.setDurability(metadata.Resource{Type: metadata.ResourceTopic, Name: "a"}, "fsync")
		c, s := l.join(1, nil)
		s.lead(1)
		for result, want := range map[error]error{
			errors.New("unreachable"): txn.ErrConcurrentTransactions, txn.ErrRecordsLost: txn.ErrRecordsLost,
		} {
			s.change(func() { s.mu.sync = func(metadata.BrokerID, SyncRequest) error { return result } })
			_, err := c.commit("x-0", txn.Producer{ID: 1000})
			wantError(t, result.Error(), err, want)
			if state := l.txn("x-0").State; state != metadata.TxnOngoing {
				t.Fatalf("%v: the transaction is %s", result, state)
			}
		}
	})
}
