// Package powercut cuts the power of whole brokers, to find state that is synced while something
// that it depends on is not.
//
// The logs lie on a disk in memory, and the metadata log, which is always synced, on the real one.
// No log is flushed in the background. A test decides what survives: a topic with
// karst.durability=fsync keeps everything, any other only what the broker had a reason to sync.
package powercut

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/node"
	"github.com/karstlog/karst/node/settings"
)

const (
	synced   = "fsync"
	unsynced = "cache"
	// byDefault gives the internal topics the durability that they have with default settings.
	byDefault = "karst.durability=" + unsynced
)

// site is a cluster whose machines share one power supply.
type site struct {
	*testing.T
	machines []*machine
	reads    int
	ahead    atomic.Int64 // of the brokers' wall clocks, as a time.Duration
	// mayLose is set once a topic is not synced. Until then no cut may take a committed record.
	mayLose atomic.Bool
}

type machine struct {
	settings []string
	addr     string // for clients
	// Other brokers connect to outer, which leads to the cluster port at inner. Empty for a single broker.
	outer, inner string
	unplug       func()
	dark         atomic.Bool // its cable carries nothing
	disk         *vfs.Mem
	power        *vfs.Faulty // the running broker's way to the disk
	logDir       string
	node         *node.Node
	stop         context.CancelCauseFunc
	ended        chan struct{}
}

// onEachSize runs a test on one broker and on three.
func onEachSize(t *testing.T, test func(*site), extra ...string) {
	t.Parallel()
	for _, n := range []int{1, 3} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			test(newSite(t, n, extra...))
		})
	}
}

// newSite starts n brokers. Internal topics are synced unless extra sets karst.durability.
func newSite(t *testing.T, n int, extra ...string) *site {
	s := &site{T: t}
	s.mayLose.Store(slices.Contains(extra, byDefault))
	var first string
	for i := range n {
		m := &machine{disk: vfs.NewMem(1), addr: s.freeAddr()}
		m.settings = []string{
			"karst.data=" + t.TempDir(), "listeners=" + m.addr, fmt.Sprint("node.id=", i+1),
			"karst.flush.interval.ms=3600000", "karst.durability=" + synced,
			"offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1",
			"group.initial.rebalance.delay.ms=0",
		}
		if n > 1 {
			gossip := s.freeAddr()
			m.outer, m.inner = s.freeAddr(), s.freeAddr()
			m.settings = append(m.settings,
				"karst.cluster.addr="+m.inner, "karst.cluster.advertise="+m.outer, "karst.gossip.addr="+gossip)
			if i == 0 {
				first, m.settings = gossip, append(m.settings, "karst.bootstrap=true")
			} else {
				m.settings = append(m.settings, "karst.join="+first)
			}
		}
		m.settings = append(m.settings, extra...)
		s.machines = append(s.machines, m)
	}
	t.Cleanup(s.cut)
	s.start()
	s.awaitVoters()
	return s
}

// awaitVoters waits for the last promotion. A quorum of two voters needs both.
func (s *site) awaitVoters() {
	cl := s.client()
	req := &kmsg.DescribeQuorumRequest{Topics: []kmsg.DescribeQuorumRequestTopic{
		{Topic: "__cluster_metadata", Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1)},
	}}
	testkit.Eventually(s, "all brokers vote", func() bool {
		resp, err := req.RequestWith(s.patience(), cl)
		return err == nil && len(resp.Topics) > 0 && len(resp.Topics[0].Partitions[0].CurrentVoters) == len(s.machines)
	})
}

func (s *site) freeAddr() string { return testkit.ReserveAddr(s, "127.0.0.1") }

func (s *site) start() {
	s.Helper()
	s.boot(s.machines...)
	admin := s.admin()
	testkit.Eventually(s, "all brokers are registered", func() bool {
		brokers, err := admin.ListBrokers(s.Context())
		return err == nil && len(brokers) == len(s.machines)
	})
}

// boot starts the brokers of some machines, and waits until they are ready.
func (s *site) boot(machines ...*machine) {
	s.Helper()
	var nodes []*node.Node
	for _, m := range machines {
		i := slices.Index(s.machines, m)
		loaded, err := settings.Load(settings.Options{
			Flags: map[string]string{"karst.http.addr": "", "karst.console": "false"}, Sets: m.settings, Embedded: true,
		})
		s.must(err)
		if m.outer != "" {
			m.dark.Store(false)
			m.unplug = s.plug(m.outer, m.inner, &m.dark)
		}
		m.power = vfs.NewFaulty(m.disk)
		logger := slog.New(slog.NewTextHandler(brokerLog{s}, nil)).With("broker", i+1)
		wall := func() time.Time { return time.Now().Add(time.Duration(s.ahead.Load())) }
		n := node.New(node.Options{Config: loaded.Broker, Static: loaded.Static, FS: m.power, Logger: logger, Wall: wall})
		ctx, stop := context.WithCancelCause(context.Background())
		m.node, m.logDir = n, loaded.Broker.LogDirs[0]
		m.stop, m.ended = stop, make(chan struct{})
		go func() {
			defer close(m.ended)
			err := n.Run(ctx)
			if ctx.Err() == nil {
				s.Errorf("broker %d ended: %v", i+1, err)
			}
		}()
		nodes = append(nodes, n)
	}
	for i, n := range nodes {
		select {
		case <-n.Ready():
		case <-machines[i].ended:
			s.FailNow()
		case <-time.After(time.Minute):
			s.Fatalf("broker %d is not ready", slices.Index(s.machines, machines[i])+1)
		}
	}
}

// brokerLog passes the brokers' lines to the test, and fails it on a loss that no cut explains.
type brokerLog struct{ *site }

func (l brokerLog) Write(line []byte) (int, error) {
	if !l.mayLose.Load() && strings.Contains(string(line), testkit.LossAlarm) {
		l.Errorf("all topics are synced, but: %s", line)
	}
	return l.Output().Write(line)
}

// cut takes the power from all machines at once.
func (s *site) cut() { cut(s.machines) }

// cut stalls the disks first, or a broker could sync its logs between its stop and the crash.
// All cables go dark before one is unplugged, or the others could still fence that broker.
func cut(machines []*machine) {
	crashed := make(chan struct{})
	for _, m := range machines {
		m.dark.Store(true)
		if m.power != nil {
			m.power.SetHook(func(vfs.Op) *vfs.Fault { <-crashed; return &vfs.Fault{Err: vfs.ErrCrashed} })
		}
	}
	for _, m := range machines {
		if m.unplug != nil {
			m.unplug()
		}
	}
	for _, m := range machines {
		if m.stop != nil {
			m.stop(errors.New("power cut"))
			m.power.Crash()
		}
	}
	close(crashed)
	for _, m := range machines {
		if m.stop != nil {
			<-m.ended
			m.disk.LoseUnsynced()
		}
	}
}

// cycle cuts the power and starts the brokers again.
func (s *site) cycle() {
	s.Helper()
	s.cut()
	s.start()
}

func (s *site) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// patience bounds a call that only a failing test waits for.
func (s *site) patience() context.Context {
	ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
	s.Cleanup(cancel)
	return ctx
}

func (s *site) client(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(s.options(opts...)...)
	s.must(err)
	s.Cleanup(cl.Close)
	return cl
}

// options are those of a client that retries quickly, and for as long as a power cut lasts.
func (s *site) options(opts ...kgo.Opt) []kgo.Opt {
	var seeds []string
	for _, m := range s.machines {
		seeds = append(seeds, m.addr)
	}
	return append([]kgo.Opt{
		kgo.SeedBrokers(seeds...), kgo.UnknownTopicRetries(-1), kgo.MetadataMinAge(20 * time.Millisecond),
		kgo.RequestRetries(3000), kgo.FetchMaxWait(100 * time.Millisecond), kgo.ProducerLinger(0),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
	}, opts...)
}

func (s *site) admin() *kadm.Client { return kadm.NewClient(s.client()) }

// create makes a topic of one partition with a replica on each broker.
func (s *site) create(topic, durability string, configs ...string) {
	s.Helper()
	set := map[string]*string{"karst.durability": &durability}
	for i := 0; i < len(configs); i += 2 {
		set[configs[i]] = &configs[i+1]
	}
	_, err := s.admin().CreateTopic(s.patience(), 1, int16(len(s.machines)), set, topic)
	s.must(err)
	s.awaitDurability(topic, durability)
	// DescribeConfigs may show a topic that OffsetCommit still calls unknown. Metadata is
	// answered from the same image as OffsetCommit: the one that the replicas have applied.
	req := &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
	for _, b := range s.client().SeedBrokers() {
		testkit.Eventually(s, "all brokers serve "+topic, func() bool {
			resp, err := req.RequestWith(s.patience(), b)
			return err == nil && resp.Topics[0].ErrorCode == 0
		})
	}
}

func (s *site) setDurability(topic, durability string) {
	s.Helper()
	_, err := s.admin().AlterTopicConfigs(s.patience(), []kadm.AlterConfig{{Name: "karst.durability", Value: &durability}}, topic)
	s.must(err)
	s.awaitDurability(topic, durability)
}

// awaitDurability waits until every broker knows the topic and this setting of it.
func (s *site) awaitDurability(topic, durability string) {
	s.Helper()
	if durability == unsynced {
		s.mayLose.Store(true)
	}
	req := &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, ConfigNames: []string{"karst.durability"}},
	}}
	for _, b := range s.client().SeedBrokers() {
		testkit.Eventually(s, "all brokers know "+topic, func() bool {
			resp, err := req.RequestWith(s.patience(), b)
			return err == nil && len(resp.Resources[0].Configs) > 0 && *resp.Resources[0].Configs[0].Value == durability
		})
	}
}

// produce writes one batch for each value.
func (s *site) produce(topic string, values ...string) {
	s.Helper()
	cl := s.client(kgo.DefaultProduceTopic(topic))
	for _, v := range values {
		s.must(cl.ProduceSync(s.patience(), kgo.StringRecord(v)).FirstErr())
	}
}

// poll reads records up to the value last.
func (s *site) poll(cl *kgo.Client, last string) (records []*kgo.Record) {
	s.Helper()
	for ctx := s.patience(); len(records) == 0 || string(records[len(records)-1].Value) != last; {
		records = append(records, cl.PollFetches(ctx).Records()...)
		if ctx.Err() != nil {
			s.Fatalf("%q did not arrive after %v", last, values(records))
		}
	}
	return records
}

// read returns the values of a topic. It writes a record of its own to know the end, and leaves those out.
func (s *site) read(topic string, opts ...kgo.Opt) []string {
	s.Helper()
	s.reads++
	end := fmt.Sprint("end ", s.reads)
	s.produce(topic, end)
	all := values(s.poll(s.client(append(opts, kgo.ConsumeTopics(topic))...), end))
	return slices.DeleteFunc(all, func(v string) bool { return strings.HasPrefix(v, "end ") })
}

func values(records []*kgo.Record) (out []string) {
	for _, r := range records {
		out = append(out, string(r.Value))
	}
	return out
}

func (s *site) want(got any, want string) {
	s.Helper()
	if fmt.Sprint(got) != want {
		s.Fatalf("got %v, want %s", got, want)
	}
}
