package node

import (
	"context"
	"net"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// testTimeout is long, to allow for heavily loaded machines.
const testTimeout = time.Minute

// startNode runs a node in memory until the test ends. settings are name=value.
func startNode(t testing.TB, fs vfs.FS, sets ...string) *Node {
	t.Helper()
	return startNodeWith(t, Options{FS: fs}, sets...)
}

func startNodeWith(t testing.TB, o Options, sets ...string) *Node {
	t.Helper()
	loaded, err := configload.Load(configload.Options{
		Flags: map[string]string{"listeners": "127.0.0.1:0"}, Sets: append([]string{"karst.http.addr="}, sets...),
	})
	if err != nil {
		t.Fatal(err)
	}
	o.Config, o.Static, o.InMemory = loaded.Broker, loaded.Static, true
	n := New(o)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { err = n.Run(ctx) })
	t.Cleanup(func() {
		cancel()
		wg.Wait()
	})
	select {
	case <-n.Ready():
	case <-time.After(testTimeout):
		t.Fatal("not ready")
	}
	return n
}

func (n *Node) admin(t *testing.T) *kadm.Client {
	t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(n.Addr("PLAINTEXT").String()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return kadm.NewClient(cl)
}

// set changes a setting of one broker, or of all when none is named, at run time.
func set(t *testing.T, adm *kadm.Client, name, value string, brokers ...int32) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	resp, err := adm.AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Op: kadm.SetConfig, Name: name, Value: &value}}, brokers...)
	if err == nil {
		err = resp[0].Err
	}
	if err != nil {
		t.Fatalf("%s=%s: %v", name, value, err)
	}
}

// Each setting for the background work of the log directories reaches the matching option.
func TestLogDirSettingsAreApplied(t *testing.T) {
	b, _, err := config.ParseBroker(map[string]string{
		"log.cleaner.threads": "3", "log.cleaner.dedupe.buffer.size": "1000000", "log.cleaner.io.buffer.load.factor": "0.6",
		"log.cleaner.io.max.bytes.per.second": "5000", "log.cleaner.backoff.ms": "700",
		"karst.page.cache.window.bytes": "4096", "karst.replay.bytes.per.second": "77",

		"karst.flush.interval.ms": "250", "karst.disk.stall.ms": "3000", "karst.disk.reserve": "123456", "cordoned.log.dirs": "/a", "log.dirs": "/a,/b",
	})
	if err != nil {
		t.Fatal(err)
	}
	if got := cleanerOptions(b.Storage.Cleaner, 4_000_000).DedupeBytes; got != 500_000 {
		t.Errorf("compaction's table takes %d bytes of a memory limit of 4 MB", got)
	}
	c := cleanerOptions(b.Storage.Cleaner, 0)
	if c.Threads != 3 || c.DedupeBytes != 1_000_000 || c.LoadFactor != 0.6 || c.BytesPerSecond != 5000 || c.Backoff != 700*time.Millisecond {
		t.Errorf("%+v", c)
	}
	l := dirsLimits(b.Storage)
	if l.PageCacheWindow != 4096 || replayRate(b.Storage) != 77 {
		t.Errorf("%+v", l)
	}
	if l.FlushInterval != 250*time.Millisecond || l.StallTimeout != 3*time.Second || l.Reserve.MaxBytes != 123456 ||
		!reflect.DeepEqual(l.Cordoned, []string{"/a"}) {
		t.Errorf("%+v", l)
	}
}

// Dynamic settings apply when the logs are opened after a restart.
func TestDynamicSettingsApplyAfterRestart(t *testing.T) {
	n := startNode(t, nil, "num.recovery.threads.per.data.dir=3")
	if got := n.startupSettings().Storage.RecoveryThreads; got != 3 {
		t.Errorf("%d threads", got)
	}
	adm := n.admin(t)
	set(t, adm, "num.recovery.threads.per.data.dir", "5")
	testkit.Eventually(t, "five threads", func() bool { return n.startupSettings().Storage.RecoveryThreads == 5 })
	set(t, adm, "num.recovery.threads.per.data.dir", "7", n.ID())
	testkit.Eventually(t, "seven threads", func() bool { return n.startupSettings().Storage.RecoveryThreads == 7 })
}

// A client may rely on a setting in its next request, for example on the throttle of a replica move.
func TestDynamicSettingIsInEffectWhenItsChangeIsAcknowledged(t *testing.T) {
	n := startNode(t, nil)
	adm := n.admin(t)
	n.applying.Lock() // delays watchSettings, as a busy machine does
	time.AfterFunc(100*time.Millisecond, n.applying.Unlock)
	set(t, adm, "karst.disk.reserve", "1234", n.ID())
	if got := n.dirs.DescribeSpace()[0].Reserve; got != 1234 {
		t.Errorf("the reserve is still %d bytes", got)
	}
}

func TestConflictingDynamicSettingDoesNotBlockOthers(t *testing.T) {
	n := startNode(t, nil, "log.cleaner.max.compaction.lag.ms=10")
	adm := n.admin(t)
	set(t, adm, "log.cleaner.min.compaction.lag.ms", "20")
	set(t, adm, "karst.disk.reserve", "1234")
	testkit.Eventually(t, "the new reserve", func() bool { return n.dirs.DescribeSpace()[0].Reserve == 1234 })
	if _, conflicts := n.effectiveSettings(n.quorum.Image()); len(conflicts) != 1 {
		t.Errorf("conflicts: %v", conflicts)
	}
}

// A directory whose disk hangs in a write for longer than karst.disk.stall.ms is reported as
// offline. The setting is changed while the disk hangs.
func TestDiskStallLimitIsDynamic(t *testing.T) {
	open := make(chan struct{})
	defer close(open)
	f := vfs.NewFaulty(vfs.NewMem(1))
	n := startNode(t, f, "log.dirs=/a,/b", "karst.disk.stall.ms=0", "karst.flush.interval.ms=1000")
	adm := n.admin(t)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	if _, err := adm.CreateTopic(ctx, 2, 1, nil, "t"); err != nil {
		t.Fatal(err)
	}
	hung := make(chan struct{})
	var once sync.Once
	f.SetHook(func(op vfs.Op) *vfs.Fault {
		if op.Kind == vfs.OpWrite && strings.HasPrefix(op.Path, "/a/t-") {
			once.Do(func() { close(hung) })
			<-open
		}
		return nil
	})
	cl, err := kgo.NewClient(kgo.SeedBrokers(n.Addr("PLAINTEXT").String()), kgo.DefaultProduceTopic("t"), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	for range 4 {
		cl.Produce(ctx, kgo.StringRecord("x"), nil)
	}
	select {
	case <-hung:
	case <-ctx.Done():
		t.Fatal("no write to /a")
	}
	if len(n.dirs.Problems()) != 0 {
		t.Fatal("stalled without a limit")
	}
	set(t, adm, "karst.disk.stall.ms", "1000")
	testkit.Eventually(t, "the directory is stalled", func() bool {
		p := n.dirs.Problems()
		return len(p) == 1 && p[0].Path == "/a" && p[0].Kind == "stalled"
	})
}

// A broker whose cleaner is disabled starts to compact as soon as log.cleaner.threads and the
// related settings enable it.
func TestLogCleanerSettingsAreDynamic(t *testing.T) {
	n := startNode(t, nil, "log.cleaner.threads=0", "log.cleaner.backoff.ms=3600000", "log.segment.bytes=1048576")
	adm := n.admin(t)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	compact, ratio, age := "compact", "0.01", "1"
	if _, err := adm.CreateTopic(ctx, 1, 1,
		map[string]*string{"cleanup.policy": &compact, "min.cleanable.dirty.ratio": &ratio, "segment.ms": &age}, "t"); err != nil {
		t.Fatal(err)
	}
	cl, err := kgo.NewClient(kgo.SeedBrokers(n.Addr("PLAINTEXT").String()), kgo.DefaultProduceTopic("t"))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	l, ok := n.dirs.Get(files.TopicPartition{Topic: "t"})
	if !ok {
		t.Fatal("no log")
	}
	write := func() {
		if err := cl.ProduceSync(ctx, kgo.KeyStringRecord("k", "v")).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	largest := l.Size()
	for range 20 {
		write()
		if l.Size() < largest {
			t.Fatal("cleaned without a thread")
		}
		largest = l.Size()
	}
	set(t, adm, "log.cleaner.backoff.ms", "20")
	set(t, adm, "log.cleaner.threads", "1")
	testkit.Eventually(t, "a smaller log", func() bool {
		write()
		return l.Size() < largest
	})
}

// Other brokers get the addresses of karst.cluster.advertise and karst.gossip.advertise instead of
// the bound ones, and reach the broker there.
func TestBrokersConnectThroughAdvertisedAddresses(t *testing.T) {
	testkit.NeedsLoopbackHosts(t)
	first := startNode(t, nil, "node.id=1", "karst.bootstrap=true", "karst.cluster.addr=0.0.0.0:0", "karst.gossip.addr=0.0.0.0:0",
		"karst.cluster.advertise=127.0.0.2:0", "karst.gossip.advertise=127.0.0.3:0")
	for what, addr := range map[string][2]string{"cluster": {first.ClusterAddr(), "127.0.0.2"}, "gossip": {first.GossipAddr(), "127.0.0.3"}} {
		if host, port, err := net.SplitHostPort(addr[0]); err != nil || host != addr[1] || port == "0" {
			t.Errorf("the %s address is %s", what, addr[0])
		}
	}
	second := startNode(t, nil, "node.id=2", "karst.cluster.addr=127.0.0.1:0", "karst.gossip.addr=127.0.0.1:0", "karst.join="+first.GossipAddr())
	b, ok := second.quorum.Image().Broker(1)
	if !ok || b.ClusterAddr != first.ClusterAddr() {
		t.Errorf("the second broker knows the first as %+v", b)
	}
	testkit.Eventually(t, "the first broker by gossip", func() bool {
		m, ok := second.member.Gossip().FindBroker(1)
		return ok && m.ClusterAddr == first.ClusterAddr()
	})
	if plain := second.ClusterAddr(); !strings.HasPrefix(plain, "127.0.0.1:") {
		t.Errorf("without a setting: %s", plain)
	}
}
