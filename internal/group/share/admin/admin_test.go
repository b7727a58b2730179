package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/replica/replicatest"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/group/share/store"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage"
)

// The topics, of two partitions each.
var topics = map[string]uuid.UUID{"jobs": {1}, "mail": {2}}

// fixture is an Admin with a real coordinator and store. The store fails until openStore is called.
type fixture struct {
	*Admin
	t      *testing.T
	change func(metadata.Command)
}

func withFixture(t *testing.T, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		quiet, im, feed := slog.New(slog.DiscardHandler), metadata.EmptyImage(), make(replicatest.Updates, 10)
		r, dirs := &fixture{t: t}, replicatest.OpenDirs(t, storage.DirsOptions{})
		t.Cleanup(func() { r.is(dirs.Close(), nil) })
		set := replica.NewSet(replica.Options{BrokerID: 1, Dirs: dirs, Static: replicatest.CacheDurabilitySettings(), Logger: quiet})
		r.change = func(c metadata.Command) {
			u := replicatest.Apply(t, im, set, c)
			im = u.Image
			feed <- u
		}
		r.change(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{1}}})
		r.change(metadata.CreateTopic{ID: uuid.UUID{3}, Name: coordinator.OffsetsTopic, Partitions: [][]metadata.BrokerID{{1}}})
		for name, id := range topics {
			r.change(metadata.CreateTopic{ID: id, Name: name, Partitions: [][]metadata.BrokerID{{1}, {1}}})
		}
		states := store.New(store.Options{
			BrokerID: 1, Set: set, Wall: time.Now, Logger: quiet, CreateTopic: func() {},
			Config: config.Share{WriteTimeout: time.Second, LoadBufferBytes: 1000},
		})
		groups := coordinator.New(coordinator.Options{
			BrokerID: 1, Set: set, ShareStates: states, Subscribe: func() replica.Subscription { return feed },
			Config: config.Groups{
				Retention: time.Hour, RetentionCheck: time.Hour, CommitTimeout: time.Hour, LoadBufferBytes: 1000,
			},
		})
		r.Admin = New(groups, states, quiet)
		t.Cleanup(testkit.Run(t, dirs.Run, states.Run, groups.Run, r.Run))
		testkit.Eventually(t, "the coordinator to load", r.gone)
		test(t, r)
	})
}

func (r *fixture) openStore() {
	r.change(metadata.CreateTopic{ID: uuid.UUID{4}, Name: store.ShareStateTopic, Partitions: [][]metadata.BrokerID{{1}}})
}

func (r *fixture) is(err, want error) {
	r.t.Helper()
	if !errors.Is(err, want) {
		r.t.Fatalf("got error %v, want %v", err, want)
	}
}

func (r *fixture) gone() bool {
	_, err := r.callShareGroup(r.t.Context(), "g", share.SyncStates{})
	return errors.Is(err, group.ErrNotFound)
}

// reset moves the start of partition 0.
func (r *fixture) reset(topic string, offset int64) error {
	at := share.PartitionOffset{Name: topic, Topic: topics[topic], Offset: offset}
	return r.ResetStartOffsets(r.t.Context(), "g", []share.PartitionOffset{at})
}

// starts returns the stored start offsets of a topic.
func (r *fixture) starts(topic string) string {
	var starts []int64
	for p := range int32(2) {
		key := share.Key{Group: "g", Topic: topics[topic], Partition: p}
		result := r.store.ApplyOps(r.t.Context(), share.Op{Kind: share.OpReadSummary, Key: key})[0]
		r.is(result.Err, nil)
		if result.State != nil {
			starts = append(starts, result.State.Start)
		}
	}
	return fmt.Sprint(starts)
}

func (r *fixture) wantStarts(jobs, mail string) {
	r.t.Helper()
	if got, want := r.starts("jobs")+r.starts("mail"), jobs+mail; got != want {
		r.t.Fatalf("the start offsets are %s, want %s", got, want)
	}
}

func TestStatesFollowResetsAndDeletions(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.openStore()
		r.is(r.reset("jobs", 5), nil)
		r.is(r.reset("mail", 6), nil)
		r.is(r.reset("jobs", 2), nil)
		r.wantStarts("[2 -1]", "[6 -1]")

		found, err := r.DeleteOffsets(t.Context(), "g", []string{"jobs", "other"})
		r.is(err, nil)
		if len(found) != 1 || found["jobs"] != topics["jobs"] {
			t.Errorf("deleted the offsets of %v", found)
		}
		r.wantStarts("[]", "[6 -1]")

		r.is(r.DeleteGroup(t.Context(), "g"), nil)
		r.wantStarts("[]", "[]")
		r.is(r.DeleteGroup(t.Context(), "g"), group.ErrNotFound)
	})
}

func TestGroupWithAMemberKeepsItsStates(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.openStore()
		r.is(r.reset("jobs", 5), nil)
		_, err := r.callShareGroup(t.Context(), "g", &share.HeartbeatRequest{MemberID: "m", Topics: []string{"jobs"}})
		r.is(err, nil)
		r.is(r.reset("jobs", 0), group.ErrNonEmpty)
		_, err = r.DeleteOffsets(t.Context(), "g", []string{"jobs"})
		r.is(err, group.ErrNonEmpty)
		r.is(r.DeleteGroup(t.Context(), "g"), group.ErrNonEmpty)
		r.wantStarts("[5 -1]", "[]")
	})
}

func TestPendingChangeSurvivesStoreFailure(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.is(r.reset("jobs", 5), store.ErrNotAvailable)
		r.openStore()
		r.wantStarts("[]", "[]")
		r.SyncStatesInBackground("g")
		testkit.Eventually(t, "the states to exist", func() bool { return r.starts("jobs") == "[0 0]" })
	})
}

func TestGroupIsNotDeletedBeforeItsStates(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.is(r.reset("jobs", 5), store.ErrNotAvailable)
		r.is(r.DeleteGroup(t.Context(), "g"), store.ErrNotAvailable)
		if r.gone() {
			t.Fatal("the group is gone, and nobody would delete its states")
		}
		r.openStore()
		r.is(r.DeleteGroup(t.Context(), "g"), nil)
	})
}

func TestChangesToOneGroupAreSerialized(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.openStore()
		r.is(r.withGroupLock(t.Context(), "g", func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			r.is(r.DeleteGroup(ctx, "g"), context.DeadlineExceeded)
			r.is(r.DeleteGroup(t.Context(), "other"), group.ErrNotFound)
			return nil
		}), nil)
		r.is(r.reset("jobs", 1), nil)
	})
}
