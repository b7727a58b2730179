package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/test/internal/workload"
)

const (
	copyTopic        = "copy"
	copyGroup        = "copiers"
	outputValueShift = int64(1) << 40 // an output's value minus its input's
)

// TestExactlyOncePipelineSurvivesBrokerKills copies one topic into another, in transactions that
// also commit the consumed offsets. Group members keep joining, leaving and crashing, while brokers
// are killed one at a time and all together. In the end, each input must have exactly one output,
// in order (KIP-98, KIP-447).
func TestExactlyOncePipelineSurvivesBrokerKills(t *testing.T) {
	testkit.Slow(t)
	c, l := startTxnCluster(t, 4, "group.min.session.timeout.ms=1000", "group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=4")
	c.MustKctl("topic", "create", copyTopic, "-p", "4", "-r", "3", "-c", "min.insync.replicas=2")
	c.AwaitHealth()
	l.start(loadOptions{Producers: 2, Interval: 4 * time.Millisecond})
	seed := scheduleSeed(t)
	g := &copiers{load: l, cluster: c, random: rand.New(rand.NewPCG(seed, 1)), eager: seed%2 == 0, log: clientLog(t)}
	for range 2 {
		g.join()
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	churned := make(chan struct{})
	go func() {
		defer close(churned)
		g.churn(ctx)
	}()
	a := newKiller(t, c, l, seed)
	a.killInRounds()
	runWithoutFaults()
	l.Stop()
	stop()
	<-churned
	s := check.PipelineStage{Source: func(out int64) int64 { return out - outputValueShift }}
	for p := range l.partitions {
		s.In = append(s.In, check.Partition{Topic: topic, Index: p})
		s.Out = append(s.Out, check.Partition{Topic: copyTopic, Index: p})
	}
	s.Offsets = g.awaitCommittedEnds()
	g.end()
	h := l.HistoryWithFinalLogs()
	outputs := 0
	for p, es := range l.ReadTopics(copyTopic) {
		h.Final[p] = es
		outputs += len(es)
	}
	workload.ReportAnomalies(t, check.Pipeline(h, s))
	if outputs == 0 {
		t.Error("nothing was copied: the load did not run")
	}
	t.Logf("%d kills of brokers; members (eager: %t): %d joined, %d left, %d died; %d transactions committed, %d not; %d records copied",
		a.kills, g.eager, g.joined, g.left, g.died, g.commits.Load(), g.aborts.Load(), outputs)
}

// copiers are the members of the group.
type copiers struct {
	*load
	cluster            *proc.Cluster
	random             *rand.Rand
	eager              bool // they revoke all partitions before each rebalance
	members            []*copier
	joined, left, died int
	commits, aborts    atomic.Int64
	running            sync.WaitGroup
	log                io.Writer // of all members' clients
}

// churn repeatedly makes a member join, leave or crash.
func (g *copiers) churn(ctx context.Context) {
	for {
		select {
		case <-time.After(500*time.Millisecond + time.Duration(g.random.IntN(1000))*time.Millisecond): // the rate of membership changes
		case <-ctx.Done():
			return
		}
		switch n := g.random.IntN(3); {
		case n == 0 && len(g.members) < 4 || len(g.members) < 2:
			g.join()
		case n == 1:
			g.leave()
		default:
			g.die()
			g.join() // it reuses the transactional id of this member, or of one that left
		}
	}
}

func (g *copiers) join() {
	free := map[int]bool{0: true, 1: true, 2: true, 3: true}
	for _, m := range g.members {
		delete(free, m.id)
	}
	for id := range 4 {
		if free[id] {
			ctx, cancel := context.WithCancel(context.Background())
			m := &copier{copiers: g, id: id, ctx: ctx, cancel: cancel, leaveRequested: make(chan struct{})}
			g.members = append(g.members, m)
			g.running.Go(m.run)
			g.joined++
			return
		}
	}
}

func (g *copiers) pick() *copier {
	i := g.random.IntN(len(g.members))
	m := g.members[i]
	g.members = append(g.members[:i], g.members[i+1:]...)
	return m
}

func (g *copiers) leave() {
	close(g.pick().leaveRequested)
	g.left++
}

func (g *copiers) die() {
	g.pick().die()
	g.died++
}

// awaitCommittedEnds waits until the group has committed the end offsets of its inputs, and returns
// the committed offsets.
func (g *copiers) awaitCommittedEnds() map[check.Partition]int64 {
	g.T.Helper()
	ends := map[int32]int64{}
	for p, inputs := range g.ReadTopics(topic) {
		ends[p.Index] = inputs[len(inputs)-1].Offset + 1
	}
	cl := g.Client()
	defer cl.Close()
	adm := kadm.NewClient(cl)
	at := map[check.Partition]int64{}
	for deadline := time.Now().Add(90 * time.Second); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(g.T.Context(), 10*time.Second) // one lost response must not end the wait
		offsets, err := groupoffsets.Fetch(ctx, adm, copyGroup)
		cancel()
		if err != nil {
			continue
		}
		there := true
		for p, end := range ends {
			o, _ := offsets.Lookup(topic, p)
			at[check.Partition{Topic: topic, Index: p}] = o.At
			there = there && o.At >= end
		}
		if there {
			return at
		}
	}
	g.T.Logf("the copying does not come to its end: it is at %v, the inputs end at %v", at, ends)
	saveDiagnostics(g.T, g.cluster)
	return at
}

func (g *copiers) end() {
	for len(g.members) > 0 {
		g.leave()
	}
	g.running.Wait()
}

// copier is one member. It crashes like a killed process: its connections close immediately, and it
// does not leave the group.
type copier struct {
	*copiers
	id             int
	ctx            context.Context //nolint:containedctx // of the member's life
	cancel         context.CancelFunc
	leaveRequested chan struct{} // closed to make it leave the group

	mu struct {
		sync.Mutex
		dead  bool
		conns []net.Conn
	}
}

var errDead = errors.New("this member is dead")

func (m *copier) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.dead {
		_ = c.Close()
		return nil, errDead
	}
	m.mu.conns = append(m.mu.conns, c)
	return c, nil
}

func (m *copier) die() {
	m.mu.Lock()
	m.mu.dead = true
	conns := m.mu.conns
	m.mu.Unlock()
	for _, c := range conns {
		_ = c.Close()
	}
	m.cancel()
}

// run is a member's main loop. When a client fails, a new client retries its work.
func (m *copier) run() {
	defer m.cancel()
	polling, stop := context.WithCancel(m.ctx)
	defer stop()
	go func() {
		select {
		case <-m.leaveRequested:
			stop()
		case <-polling.Done():
		}
	}()
	for polling.Err() == nil {
		s, err := kgo.NewGroupTransactSession(m.sessionOptions()...)
		if err != nil {
			m.T.Error(err)
			return
		}
		for polling.Err() == nil && m.copy(polling, s) {
		}
		s.Close()
	}
}

func (m *copier) sessionOptions() []kgo.Opt {
	opts := []kgo.Opt{
		kgo.WithContext(m.ctx), kgo.Dialer(m.dial), kgo.TransactionalID(fmt.Sprint("copy-", m.id)), kgo.TransactionTimeout(5 * time.Second),
		kgo.ConsumerGroup(copyGroup), kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.SessionTimeout(3 * time.Second), kgo.HeartbeatInterval(300 * time.Millisecond),
		kgo.RebalanceTimeout(10 * time.Second), kgo.FetchMaxWait(100 * time.Millisecond),
	}
	if m.eager {
		opts = append(opts, kgo.Balancers(kgo.RangeBalancer()))
	}
	return m.baseOptions(opts...)
}

// baseOptions resembles retryOptions, but has no dial timeout, which cannot be combined with a
// custom dialer.
func (m *copier) baseOptions(more ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{
		kgo.WithLogger(kgo.BasicLogger(m.log, kgo.LogLevelDebug, func() string { return fmt.Sprintf("%s copy-%d ", m.Now(), m.id) })),
		kgo.SeedBrokers(m.Seeds...), kgo.MetadataMinAge(50 * time.Millisecond), kgo.MetadataMaxAge(5 * time.Second),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }), kgo.RetryTimeout(30 * time.Second),
		kgo.RequestTimeoutOverhead(time.Second), kgo.ProduceRequestTimeout(time.Second), kgo.RecordPartitioner(kgo.ManualPartitioner()),
	}, more...)
}

// copy runs one transaction. It returns false if the client is no longer usable.
func (m *copier) copy(ctx context.Context, s *kgo.GroupTransactSession) bool {
	fetches := s.PollRecords(ctx, 100)
	if fetches.NumRecords() == 0 {
		return ctx.Err() == nil
	}
	if err := s.Begin(); err != nil {
		return false
	}
	var failed atomic.Bool // not an awaited promise, because a dead client never completes one
	fetches.EachRecord(func(r *kgo.Record) {
		v, err := check.DecodePayload(r.Value)
		if err != nil {
			m.T.Error(err)
		}
		s.Produce(m.ctx, &kgo.Record{
			Topic: copyTopic, Partition: r.Partition, Value: check.EncodePayload(v + outputValueShift),
		}, func(_ *kgo.Record, err error) {
			if err != nil {
				failed.Store(true)
			}
		})
	})
	limited, cancel := context.WithTimeout(m.ctx, time.Minute)
	defer cancel()
	if s.Client().Flush(limited) != nil {
		failed.Store(true)
	}
	committed, err := s.End(limited, kgo.TransactionEndTry(!failed.Load()))
	if committed {
		m.commits.Add(1)
	} else {
		m.aborts.Add(1)
	}
	return err == nil
}
