package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage/commitlog"
)

// fakeLeader is the other end of a fetcher's connection.
type fakeLeader struct {
	t    *testing.T
	conn net.Conn
}

// next reads a request.
func (l fakeLeader) next() (*kmsg.FetchRequest, uint32) {
	l.t.Helper()
	var size [4]byte
	if _, err := io.ReadFull(l.conn, size[:]); err != nil {
		l.t.Fatal(err)
	}
	frame := make([]byte, binary.BigEndian.Uint32(size[:]))
	if _, err := io.ReadFull(l.conn, frame); err != nil {
		l.t.Fatal(err)
	}
	// key, version, correlation, client id, and no tagged fields
	correlation, client := binary.BigEndian.Uint32(frame[4:]), max(0, int16(binary.BigEndian.Uint16(frame[8:])))
	req := kmsg.NewPtrFetchRequest()
	req.SetVersion(protocol.FollowerFetchVersion)
	if err := req.ReadFrom(frame[10+int(client)+1:]); err != nil {
		l.t.Fatal(err)
	}
	return req, correlation
}

// ignore reads requests without responding, until the connection is closed.
func (l fakeLeader) ignore() { _, _ = io.Copy(io.Discard, l.conn) }

// begin responds without records, and assigns the session an id.
func (l fakeLeader) begin(correlation uint32, session int32) {
	l.t.Helper()
	l.respond(correlation, &kmsg.FetchResponse{SessionID: session})
}

func (l fakeLeader) respond(correlation uint32, resp *kmsg.FetchResponse) {
	l.t.Helper()
	resp.SetVersion(protocol.FollowerFetchVersion)
	frame := append(binary.BigEndian.AppendUint32(make([]byte, 4), correlation), 0)
	frame = resp.AppendTo(frame)
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
	if _, err := l.conn.Write(frame); err != nil {
		l.t.Fatal(err)
	}
}

// follows runs a set whose only partition follows broker 2.
func follows(t *testing.T, settings FetchSettings, dial func(context.Context) (net.Conn, error)) *testBroker {
	t.Helper()
	s := newTestBroker(t, vfs.NewMem(1))
	incarnation := newID()
	s.Set = NewSet(Options{
		BrokerID: 1, Dirs: s.dirs, Logger: slog.New(slog.DiscardHandler), Fetch: settings, Static: s.static,
		Incarnation: func() uuid.UUID { return incarnation },
		Subscribe:   func() Subscription { return &images{} },
		Dial:        func(ctx context.Context, _ metadata.BrokerID) (net.Conn, error) { return dial(ctx) },
	})
	s.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: incarnation}},
		metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Incarnation: newID()}},
		metadata.CreateTopic{
			ID: newID(), Name: "t", Partitions: [][]metadata.BrokerID{{2, 1}},
			Configs: map[string]string{"karst.durability": "fsync"},
		})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return s
}

// sendUnlessDone sends v to the test, unless ctx has ended.
func sendUnlessDone[T any](ctx context.Context, to chan<- T, v T) error {
	select {
	case to <- v:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// A follower's requests use the configured sizes and wait time, and it waits for the configured
// timeout for a leader that does not respond.
func TestFollowerFetchesUseConfiguredSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dials := make(chan fakeLeader)
		follows(t, FetchSettings{
			MaxWait: 123 * time.Millisecond, MinBytes: 7, MaxBytes: 4321, MaxResponseBytes: 8765, Timeout: 20 * time.Second,
		}, func(ctx context.Context) (net.Conn, error) {
			here, there := net.Pipe()
			return here, sendUnlessDone(ctx, dials, fakeLeader{t, there})
		})
		leader := <-dials
		first, correlation := leader.next()
		if len(first.Topics) != 1 || len(first.Topics[0].Partitions) != 1 {
			t.Fatalf("%+v", first)
		}
		got := [3]int32{first.MinBytes, first.MaxBytes, first.Topics[0].Partitions[0].PartitionMaxBytes}
		if want := [3]int32{7, 8765, 4321}; got != want {
			t.Errorf("least bytes, bytes of an answer and of a partition: %d, want %d", got, want)
		}
		leader.begin(correlation, 9)
		asked := time.Now()
		second, _ := leader.next()
		go leader.ignore()
		go (<-dials).ignore() // the bulk lane
		if second.SessionID != 9 || second.MaxWaitMillis != 123 {
			t.Errorf("session %d waits for %d ms, want 9 and 123", second.SessionID, second.MaxWaitMillis)
		}
		<-dials
		if waited := time.Since(asked).Round(time.Second / 10); waited != 20_100*time.Millisecond {
			t.Errorf("a leader that says nothing was given up after %s", waited)
		}
	})
}

func TestFetchBackoffGrowsToMaximum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dials := make(chan time.Time)
		follows(t, FetchSettings{MaxBackoff: 37 * time.Millisecond}, func(ctx context.Context) (net.Conn, error) {
			return nil, errors.Join(sendUnlessDone(ctx, dials, time.Now()), errors.New("refused"))
		})
		var pauses []time.Duration
		last := <-dials
		for range 6 {
			next := <-dials
			pauses = append(pauses, next.Sub(last)/time.Millisecond)
			last = next
		}
		if d := cmp.Diff([]time.Duration{5, 10, 20, 37, 37, 37}, pauses); d != "" {
			t.Errorf("milliseconds: -want +got\n%s", d)
		}
	})
}

// Otherwise a write with karst.durability=fsync would wait for a report that never arrives.
func TestSyncBeforeFollowerIsPublishedIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := followsAhead(t)
		p := s.get("t", 0)
		p.topic.set(0, nil)
		if _, err := p.log.Append(records(t, 3, 10), commitlog.AppendOptions{}); err != nil {
			t.Fatal(err)
		}
		if err := p.log.Sync(); err != nil {
			t.Fatal(err)
		}
		p.publish(s.fetchers)
		if report, _ := s.main.next(); len(report.Topics) != 1 || report.Topics[0].Partitions[0].FetchOffset != 3 {
			t.Errorf("%+v", report)
		}
	})
}

// If the new log accepted the records that were fetched for the old one, it could be missing the
// records before them, and the gap would look like a result of compaction.
func TestResponseForOldLogIsNotAppendedToRebuiltLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := followsAhead(t)
		old, oldRun := l.get("t", 0), l.grant.Run
		if end := l.send(l.main, oldRun, 0, 0); end != 1 {
			t.Fatalf("the old log ends at %d", end)
		}
		l.discardRequests()

		l.applying.Lock()
		l.fetchers.mu.of[old].f.mu.parts[partitionKey{}] = &followedPartition{} // it keeps the connection open
		l.fetchers.drop(old)
		l.rebuildLog(t.Context(), old)
		l.applying.Unlock()
		if from := l.nextGrant(); from != 0 {
			t.Fatalf("the new log is fetched from %d", from)
		}
		for _, offset := range []int64{0, 1} {
			if end := l.send(l.main, oldRun, offset, 0); end != 0 {
				t.Fatalf("the new log ends at %d after a response for the old one", end)
			}
		}
		if end := l.send(l.main, l.grant.Run, 0, 0); end != 1 {
			t.Fatalf("the new log ends at %d, want 1", end)
		}
	})
}

func TestFollowerDoesNotAllocateForAFetch(t *testing.T) {
	site, p := tenRecords(t, nil, 2, 1)
	site.fetchers.dial = func(context.Context, metadata.BrokerID) (net.Conn, error) { return nil, net.ErrClosed }
	site.fetchers.follow(p, site.im)
	d := site.fetchers.mu.of[p]
	s := &session{f: d.f}
	res := &protocol.FollowerFetchResult{TopicID: p.TopicID(), HighWatermark: 10, LogStart: 5}
	allocations := testing.AllocsPerRun(100, func() {
		d.f.refetch(d)
		s.main.req.Topics = s.main.req.Topics[:0]
		if !s.buildRequest(true) {
			t.Fatal("the request is empty")
		}
		res.Position = protocol.FetchStreamPosition{Run: s.main.req.Topics[0].Partitions[0].Grant.Run, From: 10}
		s.handlePartition(d, res)
	})
	if allocations > 0 || p.log.Start() != 5 {
		t.Errorf("%v allocations, and the log starts at %d", allocations, p.log.Start())
	}
}
