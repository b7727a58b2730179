package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/protocol"
)

// The tagged fields of package protocol.
const syncNowTag, aheadTag, runTag = 10003, 10005, 10006

// sendAheadLeader is a leader that lets fetches wait on both lanes.
type sendAheadLeader struct {
	*testBroker
	main, bulk fakeLeader
	grant      replication.SendAheadWindow // the last one
	drained    atomic.Bool                 // what the follower's connections report
	syncNow    bool                        // responses ask for a sync, as with karst.durability=fsync
}

// followerConn is the follower's end of a pipe. A write blocks until the leader reads it.
type followerConn struct {
	net.Conn
	drained *atomic.Bool
}

func (c followerConn) Drained() bool { return c.drained.Load() }

func followsAhead(t *testing.T) *sendAheadLeader {
	dials := make(chan fakeLeader)
	l := &sendAheadLeader{}
	l.testBroker = follows(t, FetchSettings{Timeout: time.Hour}, func(ctx context.Context) (net.Conn, error) {
		here, there := net.Pipe()
		return followerConn{here, &l.drained}, sendUnlessDone(ctx, dials, fakeLeader{t, there})
	})
	l.main = <-dials
	l.nextGrant()
	l.main.respond(0, sendAheadResponse(0))
	l.bulk = <-dials
	for range protocol.MaxPipelinedFetches {
		l.main.next()
		l.bulk.next()
	}
	return l
}

func sendAheadResponse(after int64) *kmsg.FetchResponse {
	resp := &kmsg.FetchResponse{SessionID: 9}
	resp.UnknownTags.Set(aheadTag, binary.BigEndian.AppendUint64(nil, uint64(after)))
	return resp
}

// nextGrant reads requests up to one that lists the partition, and returns its fetch offset.
func (l *sendAheadLeader) nextGrant() int64 {
	for {
		if req, _ := l.main.next(); len(req.Topics) > 0 {
			p, be := &req.Topics[0].Partitions[0], binary.BigEndian
			p.UnknownTags.Each(func(tag uint32, b []byte) {
				if tag == runTag {
					l.grant = replication.SendAheadWindow{Run: int64(be.Uint64(b)), Received: int64(be.Uint64(b[8:])), Ahead: int32(be.Uint32(b[16:]))}
				}
			})
			return p.FetchOffset
		}
	}
}

// discardRequests reads the main lane's requests until the follower has no more.
func (l *sendAheadLeader) discardRequests() {
	_ = l.main.conn.SetReadDeadline(time.Now().Add(time.Second))
	_, _ = io.Copy(io.Discard, l.main.conn)
	_ = l.main.conn.SetReadDeadline(time.Time{})
}

// send responds with one record at an offset, and returns the end of the follower's log afterwards.
func (l *sendAheadLeader) send(lane fakeLeader, run, offset, after int64) int64 {
	p, resp := kmsg.NewFetchResponseTopicPartition(), sendAheadResponse(after)
	p.RecordBatches = keyed(lane.t, offset, "k", "v", 0)
	p.UnknownTags.Set(runTag, binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(run)), uint64(offset)))
	if l.syncNow {
		p.UnknownTags.Set(syncNowTag, nil)
	}
	resp.Topics = []kmsg.FetchResponseTopic{{TopicID: l.get("t", 0).TopicID(), Partitions: []kmsg.FetchResponseTopicPartition{p}}}
	lane.respond(0, resp)
	synctest.Wait()
	return l.get("t", 0).log.End()
}

func (l *sendAheadLeader) sync() {
	if err := l.get("t", 0).log.Sync(); err != nil {
		l.t.Fatal(err)
	}
}

// The follower's own setting is fsync, which the leader's need not be during an upgrade.
func TestSmallWriteIsAcknowledgedImmediatelyIfTheLeaderNeedsNoSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := followsAhead(t)
		sent := time.Now()
		l.send(l.main, l.grant.Run, 0, 0)
		if offset := l.nextGrant(); offset != 1 || time.Since(sent) > 0 {
			t.Errorf("the first request fetches from offset %d after %v", offset, time.Since(sent))
		}
	})
}

func TestSmallWriteIsAcknowledgedBySyncReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := followsAhead(t)
		l.syncNow = true
		l.send(l.main, l.grant.Run, 0, 0)
		l.send(l.main, l.grant.Run, 1, 0)
		l.sync()
		if offset := l.nextGrant(); offset != 2 {
			t.Errorf("the first request fetches from offset %d", offset)
		}
		l.discardRequests()
		for offset := range int64(protocol.MaxPipelinedFetches) { // without a sync, the leader must not run out of fetches
			l.send(l.main, l.grant.Run, 2+offset, 0)
		}
		if offset := l.nextGrant(); offset <= 2 {
			t.Errorf("the next request fetches from offset %d", offset)
		}
	})
}

func TestBulkResponseWaitsForEarlierMainLaneResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := followsAhead(t)
		if end := l.send(l.bulk, l.grant.Run, 1, 2); end != 0 {
			t.Fatalf("the log ends at %d before its first record has come", end)
		}
		if end := l.send(l.main, l.grant.Run, 0, 0); end != 2 {
			t.Errorf("the log ends at %d, want 2", end)
		}
	})
}

// A pipe has no buffer, so a follower that acknowledges on its receiving goroutine does not read
// the next response until the leader has read the acknowledgement.
func TestReceiverAcknowledgesOnlyIfTheWriteCannotBlock(t *testing.T) {
	for name, c := range map[string]struct {
		drained    bool
		partitions int // of a second topic, which the request names too
		want       bool
	}{
		"empty socket":  {true, 1, true},
		"unsent bytes":  {false, 1, false},
		"large request": {true, 100, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := followsAhead(t)
				l.apply(metadata.CreateTopic{ID: newID(), Name: "u", Partitions: slices.Repeat([][]metadata.BrokerID{{2, 1}}, c.partitions)})
				l.discardRequests()
				l.drained.Store(c.drained)
				l.fetchers.mu.of[l.get("t", 0)].f.markAllDirty()
				l.main.respond(0, sendAheadResponse(0))
				_ = l.main.conn.SetWriteDeadline(time.Now().Add(time.Second))
				_, err := l.main.conn.Write([]byte{0})
				if got := errors.Is(err, os.ErrDeadlineExceeded); got != c.want {
					t.Errorf("the receiver was writing: %t, want %t (%v)", got, c.want, err)
				}
				if req, _ := l.main.next(); len(req.Topics) == 0 {
					t.Error("the next request names no partition")
				}
			})
		})
	}
}

// Preparing a partition can truncate its log, which would delay the responses of all other partitions.
func TestReceivingGoroutineDoesNotPreparePartitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := followsAhead(t)
		for _, name := range []string{"u", "v"} { // the sender blocks in writing the request for u
			l.apply(metadata.CreateTopic{ID: newID(), Name: name, Partitions: [][]metadata.BrokerID{{2, 1}}})
			synctest.Wait()
		}
		d := l.fetchers.mu.of[l.get("v", 0)]
		here, there := net.Pipe()
		defer func() { _ = here.Close() }()
		go func() { _, _ = io.Copy(io.Discard, there) }()
		l.drained.Store(true)
		receiver := &session{f: d.f, main: fetchLane{conn: followerConn{here, &l.drained}}}
		if err := receiver.sendIfNonBlocking(); err != nil {
			t.Fatal(err)
		}
		if d.machine.Phase() != replication.PhasePreparing {
			t.Error("the receiver has prepared the partition")
		}
		l.discardRequests()
		if d.machine.Phase() == replication.PhasePreparing {
			t.Error("the sender has not prepared the partition")
		}
	})
}

// A follower appends only what continues its log, whatever is lost or overtaken in flight.
func TestFollowerBeginsANewRunAfterAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := followsAhead(t)
		old := l.grant.Run
		if end := l.send(l.main, old, 1, 0); end != 0 {
			t.Fatalf("the log has jumped to %d", end)
		}
		if from := l.nextGrant(); from != 0 || l.grant.Run == old {
			t.Fatalf("it fetches from %d with %+v", from, l.grant)
		}
		if end := l.send(l.main, old, 0, 0); end != 0 {
			t.Errorf("a response of the ended run was appended")
		}
		if end := l.send(l.main, l.grant.Run, 0, 0); end != 1 {
			t.Errorf("a response of the new run was not appended")
		}
	})
}

func TestThrottledFollowerDisablesSendAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := followsAhead(t)
		l.send(l.main, l.grant.Run, 0, 0)
		l.sync()
		l.nextGrant()
		if l.grant.Ahead == 0 {
			t.Fatal("a follower without a throttle grants nothing")
		}
		p := l.get("t", 0)
		leader, _ := l.im.Broker(2)
		l.apply(
			metadata.SetConfigs{
				Resource: metadata.Resource{Type: metadata.ResourceTopic, Name: "t"},
				Set:      map[string]string{"follower.replication.throttled.replicas": "*"},
			},
			metadata.SetConfigs{Resource: metadata.Resource{Type: metadata.ResourceBroker}, Set: map[string]string{followerRate: "1000000"}},
			metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{{
				TopicID: p.TopicID(), Leader: 2, Replicas: []metadata.BrokerID{2, 1}, ISR: []metadata.Member{{Broker: 2, Incarnation: leader.Incarnation}},
			}}},
		)
		if ahead := l.fetchers.mu.of[p].bytesAhead(); ahead != 0 {
			t.Errorf("a throttled follower grants %d bytes", ahead)
		}
	})
}
