//go:build zones && linux

package zones

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sys/unix"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/network"
	"github.com/karstlog/karst/test/internal/proc"
)

// maxWait limits every wait.
const maxWait = time.Minute

// layout describes how a cluster is built.
type layout struct {
	size      int // the first third of the brokers is in rack a, and so on
	tls       bool
	named     bool   // brokers know each other by name, not by address
	slowDisks bool   // their syncs can be delayed
	binary    string // default: the one under test
}

// brokerProgram is Karst or Kafka.
type brokerProgram interface {
	launch(id int) // on the broker's current host, unless it is running
	kill(id int)
	peerPorts() []int
	syncSetting() (name, value string) // makes a topic sync before it acknowledges
}

// zonedCluster is a cluster in three zones, with its load. Its slices are in the order of the
// brokers' ids.
type zonedCluster struct {
	layout
	brokerProgram
	t     *testing.T
	karst *proc.Cluster // nil for Kafka, which is measured but not checked
	dir   string        // in memory, so that only the test makes a disk slow
	hosts []int
	names []string
	disks []slowDisk
	load  *load
}

var maxBrokers = flag.Int("brokers", 9*runtime.NumCPU(), "how many brokers may run at once")

// brokerSlots counts the brokers of the running tests. With too many, the machine itself would
// cause the stalls.
var brokerSlots struct {
	queue sync.Mutex
	taken atomic.Int64
}

func awaitBrokerSlots(t *testing.T, brokers int) {
	brokerSlots.queue.Lock()
	defer brokerSlots.queue.Unlock()
	for int(brokerSlots.taken.Load()) > max(0, *maxBrokers-brokers) {
		time.Sleep(lookupInterval)
	}
	brokerSlots.taken.Add(int64(brokers))
	t.Cleanup(func() { brokerSlots.taken.Add(-int64(brokers)) })
}

func newZonedCluster(t *testing.T, l layout) *zonedCluster {
	testkit.Slow(t)
	testkit.NeedsRoot(t)
	awaitBrokerSlots(t, l.size)
	s := &zonedCluster{layout: l, t: t, dir: proc.DirInMemory(t), disks: make([]slowDisk, l.size)}
	for i := range l.size {
		s.hosts = append(s.hosts, network.AddHost(t))
		s.names = append(s.names, fmt.Sprintf("k%d-%d.test", i+1, s.hosts[0]))
		network.SetHostName(t, s.names[i], s.hosts[i])
	}
	return s
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (s *zonedCluster) logf(format string, args ...any) {
	s.t.Helper()
	s.t.Log(logTime(time.Now()), fmt.Sprintf(format, args...))
}

// expect fails a test of Karst unless ok.
func (s *zonedCluster) expect(ok bool, format string, args ...any) {
	s.t.Helper()
	if !ok && s.karst != nil {
		s.t.Errorf("%s MISSED: %s", logTime(time.Now()), fmt.Sprintf(format, args...))
	}
}

// until polls, and reports whether ok held before the deadline.
func until(deadline time.Time, ok func() bool) bool {
	for !ok() {
		if time.Now().After(deadline) {
			return false
		}
		time.Sleep(opInterval)
	}
	return true
}

func (s *zonedCluster) rack(id int) string { return string(rune('a' + (id-1)*3/s.size)) }

// counterpart returns the broker that has the same position in the next zone.
func (s *zonedCluster) counterpart(id int) int { return (id-1+s.size/3)%s.size + 1 }

// zone returns the brokers in a broker's rack.
func (s *zonedCluster) zone(id int) []int {
	return slices.DeleteFunc(s.allBut(), func(other int) bool { return s.rack(other) != s.rack(id) })
}

func (s *zonedCluster) allBut(ids ...int) (others []int) {
	for id := 1; id <= s.size; id++ {
		if !slices.Contains(ids, id) {
			others = append(others, id)
		}
	}
	return others
}

// hostsOf returns the hosts of brokers.
func (s *zonedCluster) hostsOf(ids ...int) (hosts []int) {
	for _, id := range ids {
		hosts = append(hosts, s.hosts[id-1])
	}
	return hosts
}

// otherHosts returns the hosts of all other brokers.
func (s *zonedCluster) otherHosts(ids ...int) []int { return s.hostsOf(s.allBut(ids...)...) }

func (s *zonedCluster) data(id int) string { return filepath.Join(s.dir, strconv.Itoa(id)) }

// spawn calls launch on a thread whose priority and seccomp filter the broker inherits. Brokers
// have a lower priority than the test, which provides their network and their clients. The locked
// thread ends with its goroutine.
func (s *zonedCluster) spawn(id int, launch func()) {
	var err error
	var spawning sync.WaitGroup
	spawning.Go(func() {
		runtime.LockOSThread()
		own, _ := unix.Getpriority(unix.PRIO_PROCESS, 0) // 20 less the nice value; it cannot fail
		err = unix.Setpriority(unix.PRIO_PROCESS, 0, 20-own+5)
		if err == nil && s.slowDisks {
			err = s.disks[id-1].attach(s.t)
		}
		launch()
	})
	spawning.Wait()
	must(s.t, err)
}

// heal ends all faults, and starts the brokers that do not run.
func (s *zonedCluster) heal() {
	network.Heal(s.t, s.hosts...)
	for _, id := range s.allBut() {
		s.disks[id-1].delay.Store(0)
		s.launch(id)
	}
}

func (s *zonedCluster) seeds() (addrs []string) {
	for _, name := range s.names {
		addrs = append(addrs, name+":9092")
	}
	return addrs
}

func (s *zonedCluster) connect(opts ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(s.seeds()...), kgo.MetadataMinAge(lookupInterval))...)
	must(s.t, err)
	s.t.Cleanup(c.Close)
	return c
}

func (s *zonedCluster) create(topic string, partitions int, replicas int16) {
	_, err := kadm.NewClient(s.connect()).CreateTopic(s.t.Context(), int32(partitions), replicas,
		map[string]*string{"min.insync.replicas": new("2")}, topic)
	must(s.t, err)
}

// sendRequest sends one request to a broker.
func (s *zonedCluster) sendRequest(id int, req kmsg.Request) (kmsg.Response, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Second)
	defer cancel()
	c := connection{host: s.names[id-1]}
	defer c.close()
	return c.Request(ctx, req)
}

// awaitMetadata waits until check accepts a broker's Metadata response.
func (s *zonedCluster) awaitMetadata(id int, check func(*kmsg.MetadataResponse) error) {
	s.t.Helper()
	testkit.Poll(s.t, lookupInterval, 2*maxWait, func() error {
		resp, err := s.sendRequest(id, &kmsg.MetadataRequest{Version: 9})
		if err != nil {
			return err
		}
		return check(resp.(*kmsg.MetadataResponse))
	})
}

// awaitFullyRecovered waits until all brokers are listed, each replica is in sync, and the
// preferred replicas lead.
func (s *zonedCluster) awaitFullyRecovered() {
	s.t.Helper()
	for _, id := range s.allBut() {
		s.awaitMetadata(id, func(m *kmsg.MetadataResponse) error {
			for _, topic := range m.Topics {
				for _, p := range topic.Partitions {
					if len(p.ISR) < len(p.Replicas) || p.Leader != p.Replicas[0] {
						return fmt.Errorf("the cluster is not whole: broker %d has %s %+v", id, *topic.Topic, p)
					}
				}
			}
			return testkit.ErrorUnless(len(m.Brokers) == s.size, "broker %d lists %d brokers", id, len(m.Brokers))
		})
	}
}

func (s *zonedCluster) awaitProgress() {
	s.t.Helper()
	since := time.Now()
	if !until(since.Add(maxWait), func() bool { return s.load.progressedSince(since) }) {
		s.t.Fatal("the load stands still: ", s.load.longestStall(since))
	}
}

func (s *zonedCluster) replicas(topic string) kadm.PartitionDetails {
	topics, err := kadm.NewClient(s.connect()).ListTopics(s.t.Context(), topic)
	must(s.t, cmp.Or(err, topics.Error()))
	return topics[topic].Partitions
}

// quorum returns the controller and the voters.
func (s *zonedCluster) quorum() (controller int, voters []int) {
	return proc.DescribeQuorum(s.t, func(req kmsg.Request) (kmsg.Response, error) { return s.sendRequest(1, req) })
}
