package quorum

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
)

// proposeLargeEntry appends an entry of 256 KiB that does not change the image.
func proposeLargeEntry(t *testing.T, q *Quorum) {
	t.Helper()
	padding := map[string]string{"padding": strings.Repeat("x", 256<<10)}
	cmd := metadata.SetConfigs{Resource: metadata.Resource{Type: metadata.ResourceTopic, Name: "unknown"}, Set: padding}
	if err := q.Propose(t.Context(), cmd); !errors.As(err, new(*metadata.UnknownTopicError)) {
		t.Fatal(err)
	}
}

func TestLogIsBoundedByBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, err := Open(Options{LocalID: 1})
		if err != nil {
			t.Fatal(err)
		}
		q.log.trimmer.minSpan = 1 << 20
		run(t, q)
		for i := range 40 {
			proposeLargeEntry(t, q)
			synctest.Wait()
			first, _ := q.log.FirstIndex()
			last, _ := q.log.LastIndex()
			if kept := last - first + 1; i > 10 && (kept < 4 || kept > 8) {
				t.Fatalf("%d entries of a quarter of a span are kept", kept)
			}
		}
	})
}

// slowConn takes a second for each MiB that it writes.
type slowConn struct{ net.Conn }

func (c slowConn) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(len(b)) * time.Second >> 20)
	return c.Conn.Write(b)
}

func TestFollowerCatchesUpOnLargeEntriesOverASlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slow atomic.Bool
		var rejected atomic.Int32 // dials of the leader
		tr := begin(t, quorumConfig{nodes: 3, pipes: true, tune: func(q *Quorum) {
			dial := q.o.Network.Dial
			q.o.Network.Dial = func(ctx context.Context, to metadata.BrokerID) (net.Conn, error) {
				c, err := dial(ctx, to)
				if err != nil && q.IsLeader() {
					rejected.Add(1)
				}
				if err == nil && slow.Load() {
					c = slowConn{c}
				}
				return c, err
			}
		}})
		leader, behind := tr.leader(), tr.followers()[0]
		tr.isolate(behind.id, true)
		for range 20 {
			proposeLargeEntry(t, leader.Quorum)
		}
		failed := rejected.Load() // the leader dials only when its pool of fast streams is empty
		testkit.Eventually(t, "the leader's pooled streams to break", func() bool { return rejected.Load() > failed })
		slow.Store(true)
		tr.isolate(behind.id, false)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := behind.Barrier(ctx); err != nil {
			t.Fatal(err)
		}
	})
}

func TestLeadershipGoesToAVoterThatCanWrite(t *testing.T) {
	for hung := range 2 {
		synctest.Test(t, func(t *testing.T) {
			disks := map[metadata.BrokerID]*hangingStore{}
			tr := begin(t, quorumConfig{nodes: 3, pipes: true, tune: func(q *Quorum) {
				disks[q.o.LocalID] = &hangingStore{LogStore: q.log.LogStore}
				q.log.LogStore = disks[q.o.LocalID]
			}})
			tr.leader().create(t, 0, 1)
			tr.awaitSameImage()
			leader, followers := tr.leader(), tr.followers()
			defer disks[followers[hung].id].hang()()
			if err := leader.TransferLeadership(t.Context()); err != nil {
				t.Fatal(err)
			}
			if got, want := tr.leader().id, followers[1-hung].id; got != want {
				t.Errorf("node %d leads, want %d", got, want)
			}
		})
	}
}

func TestFullDiskIsRecognizedFromErrorText(t *testing.T) {
	flat := fmt.Errorf("permissions test failed: open permTest: %s", syscall.ENOSPC.Error())
	if err := withErrno(flat); !errors.Is(err, syscall.ENOSPC) || !errors.Is(err, flat) || err.Error() != flat.Error() {
		t.Errorf("%v", err)
	}
}
