package cluster

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// hungPeers are brokers whose ports are open, but that respond to nothing.
type hungPeers struct{}

var errHung = errors.New("no response")

func (hungPeers) Call(context.Context, metadata.BrokerID, kmsg.Request) (kmsg.Response, error) {
	return nil, errHung
}

func (hungPeers) CallUrgent(context.Context, metadata.BrokerID, kmsg.Request) (kmsg.Response, error) {
	return nil, errHung
}

func (hungPeers) Probe(context.Context, metadata.BrokerID, kmsg.Request) (kmsg.Response, bool, error) {
	return nil, false, errHung
}

func (hungPeers) IsListening(context.Context, metadata.BrokerID) bool { return true }
func (hungPeers) KeepConnected([]metadata.BrokerID)                   {}
func (hungPeers) OnProcessExit(func(metadata.BrokerID, uuid.UUID))    {}
func (hungPeers) DisconnectIncarnation(metadata.Member)               {}
func (hungPeers) SupportedClusterLevel(metadata.Member) metadata.ClusterLevel {
	return metadata.UnknownLevel
}
func (hungPeers) SetClusterLevelCheck(func(metadata.Member, metadata.ClusterLevel) error) {}

// withFollowers registers a broker for each letter of racks, from id 2 on, and creates the topic t.
func (r *singleBroker) withFollowers(t *testing.T, racks string, partitions ...[]metadata.BrokerID) *singleBroker {
	t.Helper()
	var cmds []metadata.Command
	for i, rack := range racks {
		id := metadata.BrokerID(i + 2)
		b := metadata.Broker{ID: id, Incarnation: incarnationOf(id, 1), Rack: string(rack)}
		cmds = append(cmds, metadata.RegisterBroker{Broker: b})
	}
	cmds = append(cmds, metadata.CreateTopic{Name: "t", ID: uuid.UUID{1}, Partitions: partitions})
	if err := r.quorum.Propose(t.Context(), cmds...); err != nil {
		t.Fatal(err)
	}
	return r
}

// runWithHeartbeats lets virtual time pass, during which only the given brokers send heartbeats.
func (r *singleBroker) runWithHeartbeats(span time.Duration, ids ...metadata.BrokerID) {
	for range span / heartbeatInterval {
		time.Sleep(heartbeatInterval)
		for _, id := range ids {
			r.liveness.recordHeartbeat(metadata.Member{Broker: id, Incarnation: incarnationOf(id, 1)}, r.Member.o.Mono())
		}
	}
	synctest.Wait()
}

// slowAvoidanceHandler is a log handler that makes each pass of avoidImpaired take a minute.
type slowAvoidanceHandler struct {
	slog.Handler
	begun *atomic.Int32
}

func (slowAvoidanceHandler) Enabled(context.Context, slog.Level) bool { return true }

func (h slowAvoidanceHandler) Handle(_ context.Context, r slog.Record) error {
	if strings.HasPrefix(r.Message, "moving partition leadership") {
		h.begun.Add(1)
		time.Sleep(time.Minute)
	}
	return nil
}

func TestHungBrokerIsFencedDuringLongMaintenance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		passes := slowAvoidanceHandler{slog.DiscardHandler, new(atomic.Int32)}
		o := Options{Peers: hungPeers{}, Logger: slog.New(passes), CannotWrite: func() bool { return true }}
		r := registered(t, "", o).withFollowers(t, "ab", all...)
		r.runWithHeartbeats(5*time.Second, 2, 3)
		if passes.begun.Load() != 1 {
			t.Fatal("the controller is not busy with the impaired broker")
		}
		r.runWithHeartbeats(3*time.Second, 2)
		if im := r.Image(); !fenced(im, 3) || fenced(im, 2) || partition(im, 2).Leader != 2 {
			t.Errorf("want only broker 3 fenced, and replaced by broker 2: %s", cmpString(partition(im, 2)))
		}
	})
}

func TestPausedControllerFencesNoBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var paused atomic.Int64
		o := Options{Peers: hungPeers{}, Mono: func() time.Time { return time.Now().Add(time.Duration(paused.Load())) }}
		r := registered(t, "", o).withFollowers(t, "ab", all...)
		r.runWithHeartbeats(3*time.Second, 2, 3)
		paused.Store(int64(time.Minute))
		r.runWithHeartbeats(time.Second)
		r.runWithHeartbeats(5*time.Second, 2, 3)
		if fenced(r.Image(), 2) || fenced(r.Image(), 3) {
			t.Error("a healthy broker is fenced")
		}
	})
}

// fenceLogCounter is a log handler that counts the lines which report a fenced broker.
type fenceLogCounter struct {
	slog.Handler
	count *atomic.Int32
}

func (fenceLogCounter) Enabled(context.Context, slog.Level) bool { return true }

func (h fenceLogCounter) Handle(_ context.Context, r slog.Record) error {
	if r.Message == "broker is fenced" {
		h.count.Add(1)
	}
	return nil
}

func TestOnlyAnAppliedFenceIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lines := fenceLogCounter{slog.DiscardHandler, new(atomic.Int32)}
		r := registered(t, "", Options{Peers: hungPeers{}, Logger: slog.New(lines)}).withFollowers(t, "ab", all...)
		dead := []controller.FenceDecision{{Member: metadata.Member{Broker: 3, Incarnation: incarnationOf(3, 1)}}}
		for want, term := range []uint64{r.quorum.Term() - 1, r.quorum.Term()} { // the first term has ended
			newControllerTerm(r.loop, term, new(sync.WaitGroup)).fence(t.Context(), dead)
			if got := int(lines.count.Load()); got != want || fenced(r.Image(), 3) != (want == 1) {
				t.Errorf("term %d: %d log lines, want %d; fenced: %t", term, got, want, fenced(r.Image(), 3))
			}
		}
	})
}

func TestFailedRackIsFencedInOneEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		partitions := [][]metadata.BrokerID{{3, 4, 2}, {4, 1, 2}, {2, 5, 1}}
		r := registered(t, "", Options{Peers: hungPeers{}})
		synctest.Wait() // a new controller appends entries of its own, which must not be counted below
		r.withFollowers(t, "abbb", partitions...)
		r.runWithHeartbeats(3*time.Second, 2, 3, 4, 5)
		before := r.Image().Index()
		r.runWithHeartbeats(5*time.Second, 2)
		im := r.Image()
		if n := im.Index() - before; n != 1 || !fenced(im, 3) || !fenced(im, 4) || !fenced(im, 5) {
			t.Errorf("%d entries, want one that fences the whole rack", n)
		}
		for i := range partitions {
			if p := partition(im, i); p.PartitionEpoch != 1 || p.Leader == metadata.NoBroker || slices.Max(p.ISR) > 2 {
				t.Errorf("partition %d: %s", i, cmpString(p))
			}
		}
	})
}

func TestFailedRepairIsRetried(t *testing.T) {
	r := registered(t, "", Options{}).withFollowers(t, "a", []metadata.BrokerID{2, 1})
	if err := r.quorum.Propose(t.Context(), metadata.FenceBroker{ID: 2, Incarnation: incarnationOf(2, 1)}); err != nil {
		t.Fatal(err)
	}
	var work sync.WaitGroup
	defer work.Wait()
	term := newControllerTerm(r.loop, r.quorum.Term(), &work)
	expired, cancel := context.WithCancel(t.Context())
	cancel()
	term.repairPartitions(expired, metadata.Delta{Brokers: []metadata.BrokerID{2}})
	if partition(r.Image(), 0).Leader != 2 {
		t.Fatal("the repair has not failed")
	}
	term.runMaintenance(t.Context())
	if p := partition(r.Image(), 0); p.Leader != 1 {
		t.Errorf("the fenced broker still leads: %s", cmpString(p))
	}
}
