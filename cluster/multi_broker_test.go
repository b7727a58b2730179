package cluster

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/transport"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
)

// member is one broker process, with its cluster port, quorum and Cluster. It has no partitions.
type member struct {
	*Cluster
	id     metadata.BrokerID
	link   *transport.Transport
	quorum *quorum.Quorum
	result chan error // of Cluster.Run
	kill   func()
	ends   map[int32]int64               // the log ends that it reports
	hangs  atomic.Pointer[chan struct{}] // log end queries block until it is closed

	full, stuck, corrupt atomic.Bool
	syncTime             atomic.Int64
	applies              atomic.Pointer[func()] // runs while the partitions take their roles
}

type testCluster struct {
	t       testing.TB
	addrs   []string
	servers []quorum.Server
	members []*member
	static  map[string]string // settings of every broker
}

func startCluster(t testing.TB, n int) *testCluster {
	t.Helper()
	return startWith(t, n, nil)
}

func startWith(t testing.TB, n int, static map[string]string) *testCluster {
	t.Helper()
	s := &testCluster{t: t, static: static}
	var listeners []net.Listener
	for i := 1; i <= n; i++ {
		l := testkit.ListenReserved(t, "127.0.0.1")
		listeners = append(listeners, l)
		s.addrs = append(s.addrs, l.Addr().String())
		id := metadata.BrokerID(i)
		s.servers = append(s.servers, quorum.Server{ID: quorum.ServerID(id, uuid.UUID{1, byte(i)}), Broker: id})
	}
	for i, l := range listeners {
		s.members = append(s.members, s.start(metadata.BrokerID(i+1), l, 1))
	}
	var wg sync.WaitGroup
	for _, m := range s.members {
		wg.Go(func() { s.register(m) })
	}
	wg.Wait()
	return s
}

func incarnationOf(id metadata.BrokerID, n byte) uuid.UUID { return uuid.UUID{6, byte(id), n} }

func (s *testCluster) start(id metadata.BrokerID, l net.Listener, n byte) *member {
	s.t.Helper()
	m := &member{id: id, result: make(chan error, 1), ends: map[int32]int64{}}
	m.link = transport.New(transport.Options{
		Listener: l, Identity: func() transport.BrokerIdentity {
			return transport.BrokerIdentity{ClusterID: uuid.UUID{5}, Broker: id, Incarnation: incarnationOf(id, n)}
		},
		Addr: func(id metadata.BrokerID) (string, bool) { return s.addrs[id-1], true },
	})
	var err error
	m.quorum, err = quorum.Open(quorum.Options{
		LocalID: id, DirID: uuid.UUID{1, byte(id)}, Bootstrap: s.servers,
		Network: &quorum.Network{
			Listener: m.link.Listener(transport.RaftStream),
			Dial: func(ctx context.Context, to metadata.BrokerID) (net.Conn, error) {
				return m.link.Dial(ctx, to, transport.RaftStream)
			},
			Forward: wire.ProposalForwarder(m.link, transport.IsNotSent),
		},
	})
	if err != nil {
		s.t.Fatal(err)
	}
	m.Cluster, err = New(Options{
		Quorum: m.quorum, BrokerID: id, ClusterID: uuid.UUID{5}, Peers: m.link, Config: &config.Broker{Topics: config.Topics{NumPartitions: 3}}, Static: s.static,
		Startup: StartupInfo{
			Incarnation: incarnationOf(id, n), StartupIDs: []uuid.UUID{incarnationOf(id, n-1), incarnationOf(id, n)},
			Completeness: metadata.LogCompletenessFull,
		},
		CannotWrite: m.full.Load,
		MeasureSync: func() time.Duration { return time.Millisecond + time.Duration(m.syncTime.Load()) },
		MetadataProblem: func() error {
			if m.stuck.Load() {
				return syscall.ENOSPC
			}
			return nil
		},
		AwaitApplied: func(context.Context, uint64) error {
			if wait := m.applies.Load(); wait != nil {
				(*wait)()
			}
			return nil
		},
		LogEnd: func(_ uuid.UUID, p int32) (controller.LogEnd, bool) {
			if end := m.hangs.Load(); end != nil {
				<-*end
			}
			return controller.LogEnd{End: m.ends[p], Unservable: m.corrupt.Load()}, true
		},
	})
	if err != nil {
		s.t.Fatal(err)
	}
	server, err := protocol.NewServer(protocol.ServerOptions{
		Internal: true, NodeID: int32(id), APIs: append(m.APIs(), wire.ProposeHandler(m.quorum)),
		Listeners: []protocol.ListenerOptions{{Name: "K", Listener: m.link.Listener(transport.KafkaStream), Unlimited: true}},
	})
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var parts sync.WaitGroup
	for _, run := range []func(context.Context) error{m.link.Run, m.quorum.Run, server.Run} {
		parts.Go(func() { _ = run(ctx) })
	}
	parts.Go(func() { m.result <- m.Run(ctx) })
	m.kill = sync.OnceFunc(func() {
		cancel()
		parts.Wait()
		_ = m.quorum.Close()
	})
	s.t.Cleanup(m.kill)
	return m
}

func (s *testCluster) register(m *member) {
	b := metadata.Broker{ClusterAddr: s.addrs[m.id-1], Endpoints: []metadata.Endpoint{{Name: "PLAINTEXT", Host: "h", Port: 1}}}
	if err := m.Register(s.within(), b); err != nil {
		s.t.Errorf("register %d: %v", m.id, err)
	}
}

func (s *testCluster) within() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	s.t.Cleanup(cancel)
	return ctx
}

// until waits until a member's image satisfies a condition.
func (s *testCluster) until(m *member, what string, is func(*metadata.Image) bool) {
	s.t.Helper()
	for begin := time.Now(); !is(m.Image()); time.Sleep(time.Millisecond) {
		if time.Since(begin) > time.Minute {
			s.t.Fatalf("broker %d never saw: %s\n%s", m.id, what, s.show(m))
		}
	}
}

func (s *testCluster) show(m *member) (text string) {
	for t := range m.Image().Topics() {
		for i, p := range t.Partitions {
			text += t.Name + " " + string(rune('0'+i)) + ": " + cmpString(p) + "\n"
		}
	}
	return text
}

func (s *testCluster) leader() *member {
	s.t.Helper()
	for begin := time.Now(); time.Since(begin) < time.Minute; time.Sleep(time.Millisecond) {
		for _, m := range s.members {
			if m.quorum.IsLeader() {
				return m
			}
		}
	}
	s.t.Fatal("nobody leads")
	return nil
}

func (s *testCluster) other(not ...*member) *member {
	i := slices.IndexFunc(s.members, func(m *member) bool { return !slices.Contains(not, m) })
	return s.members[i]
}

// topic creates a topic with the given replicas.
func (s *testCluster) topic(by *member, replicas ...[]metadata.BrokerID) *metadata.Topic {
	s.t.Helper()
	n := controller.NewTopic{Name: "t", Partitions: controller.UseDefault, ReplicationFactor: controller.UseDefault}
	for i, r := range replicas {
		n.Assignment = append(n.Assignment, controller.Assignment{Partition: int32(i), Brokers: r})
	}
	two := "2"
	n.Configs = []controller.ConfigValue{{Name: "min.insync.replicas", Value: &two}}
	r := by.CreateTopics(s.within(), []controller.NewTopic{n}, CreateTopicsOptions{})[0]
	if r.Err != nil {
		s.t.Fatal(r.Err)
	}
	for _, m := range s.members {
		s.until(m, "the topic", func(im *metadata.Image) bool { _, ok := im.Topic("t"); return ok })
	}
	return r.Topic
}

func partition(im *metadata.Image, i int) metadata.Partition {
	t, ok := im.Topic("t")
	if !ok || i >= len(t.Partitions) {
		return metadata.Partition{Leader: metadata.NoBroker}
	}
	return t.Partitions[i]
}

func fenced(im *metadata.Image, id metadata.BrokerID) bool {
	b, ok := im.Broker(id)
	return ok && b.Fenced
}

var all = [][]metadata.BrokerID{{1, 2, 3}, {2, 3, 1}, {3, 1, 2}}

// Another broker may have applied and acknowledged a change that the leader of the metadata log has
// yet to apply. So the leader must not reject a request until it has applied an entry that was
// appended after the request arrived.
func TestControllerAwaitsLatestImageBeforeDeciding(t *testing.T) {
	s := startCluster(t, 3)
	leader := s.leader()
	before := leader.quorum.Stats().LastIndex
	unknown := controller.NewTopic{
		Name: "t", Partitions: controller.UseDefault, ReplicationFactor: controller.UseDefault,
		Assignment: []controller.Assignment{{Partition: 0, Brokers: []metadata.BrokerID{9}}},
	}
	if r := leader.CreateTopics(s.within(), []controller.NewTopic{unknown}, CreateTopicsOptions{})[0]; r.Err == nil {
		t.Error("a replica on a broker that there is not")
	}
	if after := leader.quorum.Stats().CommitIndex; after <= before {
		t.Errorf("decided at index %d, begun at %d", after, before)
	}
}

// A barrier advances the commit index, but not the index of the image, which heartbeats report.
func TestQuorumLagCountsOnlyMetadataChanges(t *testing.T) {
	s := startCluster(t, 3)
	leader := s.leader()
	lagging := func(by *member) (ids []metadata.BrokerID, ok bool) {
		info, err := by.DescribeQuorum(s.within())
		for _, server := range info.Servers {
			if server.LogEnd < info.CommitIndex {
				ids = append(ids, server.Broker)
			}
		}
		return ids, err == nil && len(info.Servers) == 3 && info.CommitIndex > by.Image().Index()
	}
	for _, m := range s.members {
		s.until(m, "a quorum without lag", func(*metadata.Image) bool {
			_ = leader.quorum.Barrier(s.within()) // a failure shows up as lag
			ids, ok := lagging(m)
			return ok && len(ids) == 0
		})
	}
	victim := s.other(leader)
	victim.kill()
	s.until(leader, "the dead broker lag", func(im *metadata.Image) bool {
		ids, _ := lagging(leader)
		return fenced(im, victim.id) && slices.Contains(ids, victim.id)
	})
}

// The partitions of an exited broker get new leaders, whichever broker is the controller, and keep
// them when the broker returns.
//
// An exited broker is fenced immediately, and a silent one after a timeout. Gossip alone fences no
// broker, and simultaneous failures are treated as unconfirmed.
func TestExitedBrokerIsFencedImmediately(t *testing.T) {
	s := startCluster(t, 3)
	s.topic(s.members[0], all...)
	for _, which := range []string{"another broker", "the controller"} {
		victim := s.leader()
		if which == "another broker" {
			victim = s.other(victim)
		}
		rest := s.other(victim)
		id := victim.id
		began := time.Now()
		victim.kill()
		s.until(rest, "the broker fenced and its leaderships elsewhere", func(im *metadata.Image) bool {
			for i := range all {
				if p := partition(im, i); p.Leader == id || p.Leader == metadata.NoBroker || slices.Contains(p.ISR, id) {
					return false
				}
			}
			return fenced(im, id)
		})
		t.Logf("%s: %s", which, time.Since(began))
		if which == "the controller" {
			break
		}
		l, err := net.Listen("tcp", s.addrs[id-1])
		if err != nil {
			t.Fatal(err)
		}
		back := s.start(id, l, 2)
		s.members[id-1] = back
		s.register(back)
		s.until(rest, "the broker back", func(im *metadata.Image) bool { return !fenced(im, id) })
	}
}

// A broker that was wrongly fenced loses its leaderships, but nothing else.
func TestFencedBrokerRegistersAgain(t *testing.T) {
	s := startCluster(t, 3)
	s.topic(s.members[0], all...)
	victim := s.other(s.leader())
	fence, ok := victim.ControllerView().FenceBroker(victim.id)
	if !ok || len(fence.Changes) != len(all) {
		t.Fatalf("%v, %d changes", ok, len(fence.Changes))
	}
	index := victim.Image().Index()
	if err := s.leader().quorum.Propose(s.within(), fence); err != nil {
		t.Fatal(err)
	}
	s.until(victim, "fenced and back", func(im *metadata.Image) bool { return im.Index() > index+1 && !fenced(im, victim.id) })
	if got := victim.Incarnation(); got != incarnationOf(victim.id, 1) {
		t.Errorf("incarnation %s", got)
	}
}

// A process stops when another one has registered with its broker id.
func TestReplacedProcessStops(t *testing.T) {
	s := startCluster(t, 3)
	victim := s.other(s.leader())
	fence, _ := victim.ControllerView().FenceBroker(victim.id)
	twin := metadata.RegisterBroker{
		Broker:            metadata.Broker{ID: victim.id, Incarnation: incarnationOf(victim.id, 99)},
		KnownIncarnations: []uuid.UUID{incarnationOf(victim.id, 1)}, Completeness: metadata.LogCompletenessFull,
	}
	if err := s.leader().quorum.Propose(s.within(), fence, twin); err != nil {
		t.Fatal(err)
	}
	if err := <-victim.result; !errors.As(err, new(*ReplacedError)) {
		t.Errorf("ended with %v", err)
	}
}

// After ControlledShutdown, the broker leads no partition, is in no ISR and is not the controller.
// It is finally fenced, and is not draining when it returns.
func TestControlledShutdownTransfersLeadership(t *testing.T) {
	s := startCluster(t, 3)
	s.topic(s.members[0], all...)
	leaver := s.leader()
	rest := s.other(leaver)
	leaver.ControlledShutdown(s.within())
	for i := range all {
		if p := partition(leaver.Image(), i); p.Leader == leaver.id || p.Leader == metadata.NoBroker || slices.Contains(p.ISR, leaver.id) || len(p.ELR) > 0 {
			t.Errorf("partition %d after it left: %s", i, cmpString(p))
		}
	}
	if leaver.quorum.IsLeader() {
		t.Error("still the controller")
	}
	leaver.Deregister(s.within())
	s.until(rest, "it fenced", func(im *metadata.Image) bool { return fenced(im, leaver.id) })
	time.Sleep(5 * tickInterval) // it must not register again
	if !fenced(rest.Image(), leaver.id) {
		t.Error("it registered again while leaving")
	}
}

// With controlled.shutdown.enable=false, other brokers take over only after the broker has stopped.
func TestDisabledControlledShutdownTransfersNothing(t *testing.T) {
	s := startWith(t, 3, map[string]string{"controlled.shutdown.enable": "false"})
	s.topic(s.members[0], all...)
	leaver := s.leader()
	mine := int(leaver.id) - 1
	leaver.ControlledShutdown(s.within())
	if p := partition(leaver.Image(), mine); p.Leader != leaver.id {
		t.Errorf("it handed over: %s", cmpString(p))
	}
	if !leaver.quorum.IsLeader() {
		t.Error("it is not the controller any more")
	}
	leaver.Deregister(s.within())
	s.until(s.other(leaver), "another leader", func(im *metadata.Image) bool {
		p := partition(im, mine)
		return p.Leader != leaver.id && p.Leader != metadata.NoBroker
	})
}

func TestPreferredLeadersReturnAfterDelay(t *testing.T) {
	testkit.SlowParallel(t)
	began := time.Now()
	s := startWith(t, 3, map[string]string{
		"karst.leader.return.delay.ms": "8000", "leader.imbalance.check.interval.seconds": "1",
	})
	leader := s.leader()
	s.topic(leader, all...)
	prefer := controller.Reassignment{Topic: "t", Replicas: all[1]}
	if err := leader.Reassign(s.within(), []controller.Reassignment{prefer})[0]; err != nil {
		t.Fatal(err)
	}
	s.until(leader, "the preferred leader", func(im *metadata.Image) bool { return partition(im, 0).Leader == 2 })
	if took := time.Since(began); took < 8*time.Second {
		t.Errorf("the leadership returned after %v", took)
	}
}

func TestLeaderRebalanceHonorsSettings(t *testing.T) {
	for _, tt := range []struct {
		name  string
		set   config.Layers
		pause time.Duration
		on    bool
	}{
		{"nothing set", config.Layers{}, rebalanceInterval, true},
		{"off", config.Layers{Static: map[string]string{"auto.leader.rebalance.enable": "false"}}, rebalanceInterval, false},
		{"seldom", config.Layers{Static: map[string]string{"leader.imbalance.check.interval.seconds": "300"}}, 5 * time.Minute, true},
	} {
		if pause, on := leaderRebalanceSettings(tt.set); pause != tt.pause || on != tt.on {
			t.Errorf("%s: every %s, %v", tt.name, pause, on)
		}
	}
}

// The controller completes the reassignment automatically. A cancelled reassignment leaves nothing
// behind.
func TestReassignmentCompletesWhenNewReplicaJoinsISR(t *testing.T) {
	s := startCluster(t, 3)
	topic := s.topic(s.members[0], []metadata.BrokerID{1, 2})
	by := s.members[2]
	part := controller.TopicPartition{Topic: "t"}
	begin := func(replicas []metadata.BrokerID) {
		t.Helper()
		if err := by.Reassign(s.within(), []controller.Reassignment{{TopicPartition: part, Replicas: replicas}})[0]; err != nil {
			t.Fatal(err)
		}
	}
	begin([]metadata.BrokerID{2, 3})
	if p := partition(by.Image(), 0); !slices.Equal(p.Adding, []metadata.BrokerID{3}) || !slices.Equal(p.Removing, []metadata.BrokerID{1}) || p.Leader != 1 {
		t.Fatalf("begun: %s", cmpString(p))
	}
	begin(nil)
	if p := partition(by.Image(), 0); controller.IsReassigning(&p) || !slices.Contains(p.Replicas, 1) ||
		slices.Contains(p.Replicas, 3) || p.Leader != 1 {
		t.Fatalf("cancelled: %s", cmpString(p))
	}
	begin([]metadata.BrokerID{2, 3})
	lead := s.members[0]
	// The leader may still see the cancelled reassignment, so compare the partition epoch too.
	epoch := partition(by.Image(), 0).PartitionEpoch
	s.until(lead, "the reassignment", func(im *metadata.Image) bool {
		p := partition(im, 0)
		return p.PartitionEpoch >= epoch && controller.IsReassigning(&p)
	})
	p := partition(lead.Image(), 0)
	errs := lead.ChangeISR(s.within(), []controller.ISRChange{{
		TopicID: topic.ID, LeaderEpoch: p.LeaderEpoch, PartitionEpoch: p.PartitionEpoch,
		ISR: []metadata.Member{{Broker: 1}, {Broker: 2}, {Broker: 3, Incarnation: incarnationOf(3, 1)}},
	}})
	if errs[0] != nil {
		t.Fatal(errs[0])
	}
	s.until(by, "the reassignment done", func(im *metadata.Image) bool {
		p := partition(im, 0)
		return slices.Equal(p.Replicas, []metadata.BrokerID{2, 3}) && slices.Equal(p.ISR, []metadata.BrokerID{2, 3}) && p.Leader == 2
	})
}

func TestReassignmentDoesNotInheritEarlierThrottle(t *testing.T) {
	s := startCluster(t, 3)
	topic := s.topic(s.members[0], []metadata.BrokerID{1, 2})
	by, target := s.leader(), []metadata.BrokerID{2, 3}
	move := func(replicas []metadata.BrokerID, rate int64) (throttled bool) {
		t.Helper()
		r := controller.Reassignment{Topic: "t", Replicas: replicas}
		if err := by.ReassignThrottled(s.within(), []controller.Reassignment{r}, rate)[0]; err != nil {
			t.Fatal(err)
		}
		im := by.Image()
		return metadata.ThrottlesOf(im)[metadata.PartitionID{Topic: topic.ID}].AppliesTo(new(partition(im, 0)))
	}
	if !move(target, 1) || !move(target, 0) {
		t.Error("a running move has lost its throttle")
	}
	move(nil, 0)
	if move(target, 0) {
		t.Error("the throttle of a cancelled move applies to the next one")
	}
	move(nil, 0)

	failed := metadata.PartitionChange{
		TopicID: topic.ID, PartitionEpoch: partition(by.Image(), 0).PartitionEpoch, Replicas: target, Adding: target[1:],
	}
	pace := controller.SetThrottles([]metadata.PartitionChange{failed}, 1, true)
	if err := by.Admin.log.propose(s.within(), pace)[0]; err != nil {
		t.Fatal(err)
	}
	if move(target, 0) {
		t.Error("the throttle of a move that never began applies to the next one")
	}
}

// The preferred leader is elected on request, or automatically after a delay.
func TestPreferredLeaderIsElected(t *testing.T) {
	s := startCluster(t, 3)
	s.topic(s.members[0], all...)
	away := s.other(s.leader())
	if _, err := s.leader().Drain(s.within(), away.id, true); err != nil {
		t.Fatal(err)
	}
	mine := int(away.id) - 1
	if p := partition(s.leader().Image(), mine); p.Leader == away.id {
		t.Fatalf("drained: %s", cmpString(p))
	}
	r := s.leader().ElectLeaders(s.within(), []controller.TopicPartition{{Topic: "t", Partition: int32(mine)}}, false)
	if len(r) != 1 || !errors.As(r[0].Err, new(*controller.PreferredLeaderError)) {
		t.Errorf("election of a draining broker: %+v", r)
	}
	if _, err := s.leader().Drain(s.within(), away.id, false); err != nil {
		t.Fatal(err)
	}
	s.until(away, "the leader that its ISR is to be told to", func(im *metadata.Image) bool { return partition(im, mine).Leader != away.id })
	p := partition(s.leader().Image(), mine)
	lead := s.members[p.Leader-1]
	s.until(lead, "that", func(im *metadata.Image) bool { return partition(im, mine).PartitionEpoch == p.PartitionEpoch })
	topic, _ := lead.Image().Topic("t")
	errs := lead.ChangeISR(s.within(), []controller.ISRChange{{
		TopicID: topic.ID, Partition: int32(mine), LeaderEpoch: p.LeaderEpoch, PartitionEpoch: p.PartitionEpoch,
		ISR: []metadata.Member{
			{Broker: 1, Incarnation: incarnationOf(1, 1)},
			{Broker: 2, Incarnation: incarnationOf(2, 1)},
			{Broker: 3, Incarnation: incarnationOf(3, 1)},
		},
	}})
	if errs[0] != nil {
		t.Fatal(errs[0])
	}
	if r := lead.ElectLeaders(s.within(), nil, false); len(r) != 1 || r[0].Err != nil {
		t.Errorf("elections: %+v", r)
	}
	if p := partition(lead.Image(), mine); p.Leader != away.id {
		t.Errorf("after the election: %s", cmpString(p))
	}
}

// A dead broker is removed from the image and from the quorum. A live broker with replicas cannot
// be removed.
func TestDeadBrokerCanBeRemoved(t *testing.T) {
	s := startCluster(t, 3)
	s.topic(s.members[0], all...)
	victim := s.other(s.leader())
	by := s.other(s.leader(), victim)
	if err := by.RemoveBroker(s.within(), victim.id); !errors.As(err, new(*BrokerNotEmptyError)) {
		t.Errorf("a broker with replicas: %v", err)
	}
	victim.kill()
	s.until(by, "it fenced", func(im *metadata.Image) bool { return fenced(im, victim.id) })
	if err := by.RemoveBroker(s.within(), victim.id); err != nil {
		t.Fatal(err)
	}
	if _, ok := by.Image().Broker(victim.id); ok {
		t.Error("still registered")
	}
	info, err := by.DescribeQuorum(s.within())
	if err != nil || len(info.Servers) != 2 || info.Leader != s.leader().id || info.Term == 0 {
		t.Errorf("quorum %+v, %v", info, err)
	}
	if err := by.RemoveBroker(s.within(), victim.id); !errors.As(err, new(*metadata.UnknownBrokerError)) {
		t.Errorf("once more: %v", err)
	}
}

// Decommission is called repeatedly, until no replica is left to move.
func TestDecommissionMovesReplicasAway(t *testing.T) {
	s := startCluster(t, 3)
	topic := s.topic(s.members[0], []metadata.BrokerID{1, 2})
	left, err := s.leader().Decommission(s.within(), DecommissionRequest{Broker: 2})
	if err != nil || left != 1 {
		t.Fatalf("%d left, %v", left, err)
	}
	lead := s.members[0]
	s.until(lead, "the replica on its way", func(im *metadata.Image) bool { return slices.Contains(partition(im, 0).Adding, 3) })
	p := partition(lead.Image(), 0)
	errs := lead.ChangeISR(s.within(), []controller.ISRChange{{
		TopicID: topic.ID, LeaderEpoch: p.LeaderEpoch, PartitionEpoch: p.PartitionEpoch,
		ISR: []metadata.Member{{Broker: 1}, {Broker: 3, Incarnation: incarnationOf(3, 1)}},
	}})
	if errs[0] != nil {
		t.Fatal(errs[0])
	}
	s.until(lead, "the replica moved", func(im *metadata.Image) bool {
		return slices.Equal(partition(im, 0).Replicas, []metadata.BrokerID{1, 3})
	})
	if left, err := s.leader().Decommission(s.within(), DecommissionRequest{Broker: 2}); err != nil || left != 0 {
		t.Errorf("%d left, %v", left, err)
	}
}

// The test cancels before a step, and while a step computes its plan.
func TestCancelStopsRunningDecommission(t *testing.T) {
	s := startCluster(t, 3)
	s.topic(s.members[0], []metadata.BrokerID{1, 2})
	by := s.leader()
	cancel := func() controller.StorageUsage {
		if err := by.CancelDecommission(s.within(), 2); err != nil {
			t.Error(err)
		}
		return controller.StorageUsage{}
	}
	for _, whilePlanning := range []bool{false, true} {
		if _, err := by.Drain(s.within(), 2, true); err != nil {
			t.Fatal(err)
		}
		e := DecommissionRequest{Broker: 2, Since: new(by.ControllerView().DecommissionProgress(2)), Measure: cancel}
		if !whilePlanning {
			cancel()
		}
		_, err := by.Decommission(s.within(), e)
		if p := by.ControllerView().DecommissionProgress(2); err != nil || p.Draining || p.Reassigning > 0 || p.Left != 1 {
			t.Fatalf("cancelled while planning %t: %+v, %v", whilePlanning, p, err)
		}
	}
}

func TestContinueDrainMovesLeadersUntilCancelled(t *testing.T) {
	s := startCluster(t, 3)
	s.topic(s.members[0], []metadata.BrokerID{2, 1})
	by := s.leader()
	for _, c := range []struct {
		draining bool
		leader   metadata.BrokerID
	}{{false, 2}, {true, 1}} {
		mark := metadata.DrainBroker{ID: 2, Incarnation: incarnationOf(2, 1), Draining: c.draining}
		if err := by.Admin.log.propose(s.within(), []metadata.Command{mark})[0]; err != nil {
			t.Fatal(err)
		}
		draining, err := by.ContinueDrain(s.within(), 2)
		if leader := partition(by.Image(), 0).Leader; err != nil || draining != c.draining || leader != c.leader {
			t.Errorf("%+v: draining %t, leader %d, %v", c, draining, leader, err)
		}
	}
}

// The same request gets the same id from any broker.
func TestAssignBrokerIDIsIdempotent(t *testing.T) {
	s := startCluster(t, 3)
	for i, m := range s.members {
		if id, err := m.AssignBrokerID(s.within(), uuid.UUID{77}, metadata.NoBroker); err != nil || id != 4 {
			t.Errorf("from broker %d: %d, %v", i+1, id, err)
		}
	}
	if id, err := s.members[0].AssignBrokerID(s.within(), uuid.UUID{78}, 2); !errors.As(err, new(*metadata.BrokerInUseError)) {
		t.Errorf("an id in use: %d, %v", id, err)
	}
}

// The diverged broker is either one broker that differs from the others, or a controller that
// differs from most of them.
func TestBrokerWithDivergedMetadataStops(t *testing.T) {
	s := startCluster(t, 3)
	leader := s.leader()
	others := []*member{s.other(leader), s.other(leader, s.other(leader))}
	im := leader.Image()
	beat := func(m *member, sum uint64) bool {
		t.Helper()
		self := incarnationOf(m.id, 1)
		a, err := wire.HeartbeatRPC.Call(s.within(), m.link, leader.id, &wire.PbHeartbeat{
			Broker: int32(m.id), Incarnation: self[:], Index: im.Index(), Checksum: im.Checksum() ^ sum,
		})
		if err != nil {
			t.Fatal(err)
		}
		return a.GetDiverged()
	}
	if beat(others[0], 0) || beat(others[1], 0) {
		t.Error("the same image is told to be another one")
	}
	if !beat(others[0], 1) {
		t.Error("the odd one is not told")
	}
	// The broker's real heartbeats keep matching, and most brokers must differ at the same moment.
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		if !beat(others[0], 1) || !beat(others[1], 1) {
			break
		}
	}
	select {
	case err := <-leader.result:
		if !errors.As(err, new(*MetadataDivergedError)) {
			t.Errorf("ended with %v", err)
		}
	case <-time.After(time.Minute):
		t.Error("a controller that most brokers disagree with goes on")
	}
}

// A nonvoter that has caught up becomes a voter when the quorum needs one.
func TestNonvoterIsPromotedWhenVoterIsNeeded(t *testing.T) {
	s := startCluster(t, 3)
	leader := s.leader()
	servers, index := leader.quorum.Servers()
	victim := s.other(leader)
	i := slices.IndexFunc(servers, func(x quorum.Server) bool { return x.Broker == victim.id })
	if err := leader.quorum.DemoteVoter(s.within(), servers[i].ID, index); err != nil {
		t.Fatal(err)
	}
	for begin := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		servers, _ := s.leader().quorum.Servers()
		voters := 0
		for _, x := range servers {
			if x.Suffrage == quorum.Voter {
				voters++
			}
		}
		if voters == 3 {
			return
		}
		if time.Since(begin) > time.Minute {
			t.Fatalf("%d voters", voters)
		}
	}
}
