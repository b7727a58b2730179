package process

import (
	"bytes"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/test/internal/e2ekit"
)

// steppedClock is a wall clock that a test sets.
type steppedClock struct{ offset atomic.Int64 }

func (s *steppedClock) now() time.Time        { return time.Now().Add(time.Duration(s.offset.Load())) }
func (s *steppedClock) set(off time.Duration) { s.offset.Store(int64(off)) }

// text is a log that may be read while it is written.
type text struct {
	mu struct {
		sync.Mutex
		bytes.Buffer
	}
}

func (x *text) Write(p []byte) (int, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.mu.Write(p)
}

func (x *text) has(s string) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return bytes.Contains(x.mu.Bytes(), []byte(s))
}

// Durations use the monotonic clock: a step of the wall clock, in either direction, neither
// shortens nor extends a wait, and closes no connection. Timestamps follow the wall clock.
func TestWallClockStepAffectsTimestampsButNotDurations(t *testing.T) {
	testkit.Slow(t)
	var clock steppedClock
	b := karsttest.Start(t, karsttest.Clock(clock.now), karsttest.Setting("connections.max.idle.ms", "600000"),
		karsttest.Topic("stamped", 1, "message.timestamp.type", "LogAppendTime"), karsttest.Topic("silent", 1))
	addr := b.Bootstrap()[0]
	for _, step := range []time.Duration{time.Hour, -time.Hour} {
		clock.set(0)
		idle, waiting := dial(t, addr), dial(t, addr)
		idle.roundTrip(kmsg.NewPtrApiVersionsRequest())
		const wait = 500 * time.Millisecond
		req := fetchRequest("silent", 0, wait, 1<<20)
		began := time.Now()
		if _, err := waiting.Write(waiting.frame(req)); err != nil {
			t.Fatal(err)
		}
		idle.roundTrip(kmsg.NewPtrMetadataRequest()) // the fetch is parked, or will be
		clock.set(step)
		if _, err := waiting.readResponse(req); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took < wait || took > 20*time.Second {
			t.Errorf("step %s: a fetch that waits %s was answered after %s", step, wait, took)
		}
		idle.roundTrip(kmsg.NewPtrMetadataRequest()) // still connected

		if err := dial(t, addr).produce("stamped", oneRecord([]byte("x"))); err != nil {
			t.Fatalf("step %s: %v", step, err)
		}
	}
	records := e2ekit.Read(t, addr, "stamped")
	for i, step := range []time.Duration{time.Hour, -time.Hour} {
		if off := records[i].Timestamp.Sub(time.Now().Add(step)).Abs(); off > 5*time.Minute {
			t.Errorf("after a step of %s a record is stamped %s, %s off", step, records[i].Timestamp, off)
		}
	}
}

// A clock that jumps forward by hours must not make retention delete everything. With a clock that
// advances normally, retention works as usual.
func TestRetentionPausesWhenTheClockJumpsForward(t *testing.T) {
	testkit.Slow(t)
	var clock steppedClock
	var log text
	b, err := karst.New(karst.Config{
		DataDir: filepath.Join(t.TempDir(), "data"), Listen: "127.0.0.1:0", Clock: clock.now, Logger: slog.New(slog.NewTextHandler(&log, nil)),
		Settings: map[string]string{"log.retention.check.interval.ms": "50"},
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Start(e2ekit.Within(t)); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := b.Shutdown(e2ekit.Within(t)); err != nil {
			t.Error(err)
		}
	}()
	cl := e2ekit.Client(t, b.Addr())
	e2ekit.Create(t, cl, "aged", 1, "retention.ms", "1800000")
	e2ekit.Produce(t, cl, "aged", 0, 20, 100)

	clock.set(48 * time.Hour)
	testkit.Eventually(t, "the alarm about the clock", func() bool { return log.has("system clock jumped") })
	e2ekit.Produce(t, cl, "aged", 20, 25, 100)
	e2ekit.Create(t, cl, "short", 1, "retention.ms", "200")
	e2ekit.Produce(t, cl, "short", 0, 5, 100)
	testkit.Eventually(t, "retention by the monotonic clock", func() bool {
		start, end := e2ekit.Offsets(t, cl, "short")
		return start == 5 && end == 5
	})
	if start, end := e2ekit.Offsets(t, cl, "aged"); start != 0 || end != 25 {
		t.Fatalf("after a jump of two days the log is [%d, %d), want [0, 25)", start, end)
	}
	e2ekit.RequireNumbers(t, e2ekit.Read(t, b.Addr(), "aged"), 25)

	// The clock is corrected, and then advances by less than an hour, which the broker trusts.
	clock.set(0)
	e2ekit.Produce(t, cl, "aged", 25, 26, 100)
	clock.set(50 * time.Minute)
	testkit.Eventually(t, "retention of what is older than half an hour", func() bool {
		start, end := e2ekit.Offsets(t, cl, "aged")
		return start == 26 && end == 26
	})
}

// Group sessions use the monotonic clock, so a step of the wall clock in either direction evicts no
// member.
func TestWallClockStepEndsNoSession(t *testing.T) {
	testkit.Slow(t)
	var clock steppedClock
	b := karsttest.Start(t, karsttest.Clock(clock.now), karsttest.Topic("shared", 1), karsttest.Setting("group.initial.rebalance.delay.ms", "0"))
	addr := b.Bootstrap()[0]
	producer := e2ekit.Client(t, addr)
	member := e2ekit.Client(t, addr, kgo.ConsumerGroup("steps"), kgo.ConsumeTopics("shared"),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.SessionTimeout(30*time.Second), kgo.HeartbeatInterval(20*time.Millisecond), kgo.DisableAutoCommit())
	use := func(n uint64) (string, int32) {
		e2ekit.Produce(t, producer, "shared", n, n+1, 10)
		if err := member.PollFetches(e2ekit.Within(t)).Err(); err != nil {
			t.Fatal(err)
		}
		if err := member.CommitUncommittedOffsets(e2ekit.Within(t)); err != nil {
			t.Fatalf("commit %d: %v", n, err)
		}
		return member.GroupMetadata()
	}
	id, generation := use(0)
	for n, step := range []time.Duration{time.Hour, -time.Hour, 0} {
		clock.set(step)
		// Another group goes through its whole lifecycle on the same coordinator, which exercises
		// the coordinator's timers.
		other := e2ekit.Client(t, addr, kgo.ConsumerGroup("steps-other"), kgo.ConsumeTopics("shared"),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		if err := other.PollFetches(e2ekit.Within(t)).Err(); err != nil {
			t.Fatal(err)
		}
		other.Close()
		if i, g := use(uint64(n) + 1); i != id || g != generation {
			t.Errorf("step %s: member %s of generation %d is now %s of %d", step, id, generation, i, g)
		}
	}
	groups, err := kadm.NewClient(producer).DescribeGroups(e2ekit.Within(t), "steps")
	if err != nil {
		t.Fatal(err)
	}
	if g := groups["steps"]; g.State != "Stable" || len(g.Members) != 1 {
		t.Errorf("the group is %s with %d members, want Stable with one", g.State, len(g.Members))
	}
}
