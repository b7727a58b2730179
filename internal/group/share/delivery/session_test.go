package delivery

import (
	"context"
	"errors"
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/replica/replicatest"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/storage"
)

// sessions is a Service without partitions, which allows two sessions.
type sessions struct {
	*Service
	t    *testing.T
	conn context.Context // of the next request
}

func withSessions(t *testing.T, test func(*testing.T, *sessions)) {
	synctest.Test(t, func(t *testing.T) {
		dirs := replicatest.OpenDirs(t, storage.DirsOptions{})
		t.Cleanup(func() { _ = dirs.Close() }) // they are in memory and empty
		s := New(Options{Set: replica.NewSet(replica.Options{Dirs: dirs}), Config: config.Share{MaxSessions: 2}})
		t.Cleanup(testkit.Run(t, s.Run))
		test(t, &sessions{Service: s, t: t, conn: t.Context()})
	})
}

// send submits a request for the given partitions. Without a fetch it is an acknowledgement.
func (s *sessions) send(member string, epoch int32, fetch *FetchParams, want error, partitions ...int32) *shareCall {
	s.t.Helper()
	x := &shareCall{Conn: s.conn, Group: "g", Member: member, Epoch: epoch, Fetch: fetch}
	for _, p := range partitions {
		x.Partitions = append(x.Partitions, PartitionAcks{Partition: p})
	}
	if err := s.advanceSession(x); !errors.Is(err, want) {
		s.t.Fatalf("%s at epoch %d: got %v, want %v", member, epoch, err, want)
	}
	return x
}

func (s *sessions) wantSources(x *shareCall, want string) {
	s.t.Helper()
	var got []int32
	for _, tp := range x.fetchable {
		got = append(got, tp.Partition)
	}
	if fmt.Sprint(got) != want {
		s.t.Errorf("the fetch reads %v, want %s", got, want)
	}
}

func TestSessionEpochs(t *testing.T) {
	withSessions(t, func(_ *testing.T, s *sessions) {
		s.send("a", 1, &FetchParams{}, ErrNoSession)
		s.send("a", OpenSessionEpoch, nil, ErrInvalidSessionEpoch)
		s.send("a", OpenSessionEpoch, &FetchParams{}, nil)
		s.send("a", 2, &FetchParams{}, ErrInvalidSessionEpoch)
		x := s.send("a", 1, nil, nil)
		s.send("a", 1, nil, ErrInvalidSessionEpoch)
		x.session.epoch = math.MaxInt32
		s.send("a", math.MaxInt32, nil, nil)
		s.send("a", 1, nil, nil) // not 0, which would open it again
		s.send("a", CloseSessionEpoch, nil, nil)
		s.send("a", 2, nil, ErrNoSession)
	})
}

func TestSessionsAreBounded(t *testing.T) {
	withSessions(t, func(_ *testing.T, s *sessions) {
		many := make([]int32, maxUnknownPartitions+1)
		for i := range many {
			many[i] = int32(i)
		}
		s.send("large", OpenSessionEpoch, &FetchParams{}, ErrSessionTooLarge, many...) // and it does not count towards the session limit
		s.send("a", OpenSessionEpoch, &FetchParams{}, nil, many[1:]...)
		s.send("a", 1, &FetchParams{}, ErrSessionTooLarge, 0)
		s.send("b", OpenSessionEpoch, &FetchParams{}, nil)
		s.send("c", OpenSessionEpoch, &FetchParams{}, ErrSessionLimit)
		s.send("b", OpenSessionEpoch, &FetchParams{}, nil)
		s.send("b", CloseSessionEpoch, nil, nil)
		s.send("c", OpenSessionEpoch, &FetchParams{}, nil)
	})
}

func TestFetchRotatesTheFirstPartition(t *testing.T) {
	withSessions(t, func(_ *testing.T, s *sessions) {
		s.wantSources(s.send("a", OpenSessionEpoch, &FetchParams{}, nil, 0, 1, 2, 1), "[0 1 2]")
		s.wantSources(s.send("a", 1, &FetchParams{}, nil), "[1 2 0]")
		s.wantSources(s.send("a", 2, &FetchParams{Forget: []share.TopicPartition{{Partition: 1}}}, nil, 3), "[3 0 2]")
		s.wantSources(s.send("a", OpenSessionEpoch, &FetchParams{}, nil, 9), "[9]")
	})
}

func TestNewFetchInterruptsThePreviousFetch(t *testing.T) {
	withSessions(t, func(t *testing.T, s *sessions) {
		first := s.send("a", OpenSessionEpoch, &FetchParams{}, nil)
		s.send("a", 1, nil, nil)
		if first.waiting.Err() != nil {
			t.Fatal("an acknowledgement ended the wait")
		}
		if second := s.send("a", 2, &FetchParams{}, nil); first.waiting.Err() == nil || second.waiting.Err() != nil {
			t.Errorf("the waits are %v and %v", first.waiting.Err(), second.waiting.Err())
		}
	})
}

func TestSessionEndsWithTheConnectionThatOpenedItLast(t *testing.T) {
	withSessions(t, func(t *testing.T, s *sessions) {
		var closers [2]context.CancelFunc
		for i := range closers {
			s.conn, closers[i] = context.WithCancel(t.Context())
			s.send("a", OpenSessionEpoch, &FetchParams{}, nil)
		}
		for i, want := range []error{nil, ErrNoSession} {
			closers[i]()
			synctest.Wait()
			s.send("a", int32(i+1), nil, want)
		}
	})
}

func TestRotationIsDelayedOnlyBrieflyForAcknowledgements(t *testing.T) {
	var r rotation
	for i, fetch := range []struct {
		at   time.Duration
		acks bool
		want int
	}{{0, true, 0}, {0, false, 1}, {rotationInterval - 1, true, 1}, {rotationInterval, true, 2}, {rotationInterval + 1, true, 2}} {
		if got := r.next(fetch.at, fetch.acks); got != fetch.want {
			t.Errorf("fetch %d begins with partition %d, want %d", i, got, fetch.want)
		}
	}
}
