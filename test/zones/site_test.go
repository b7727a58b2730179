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

// bound is how long anything is waited for.
const bound = time.Minute

// layout says how a cluster is built.
type layout struct {
	size      int // the first third of the brokers is in rack a, and so on
	tls       bool
	named     bool   // brokers know each other by name, not by address
	slowDisks bool   // their syncs can be delayed
	binary    string // default: the one under test
}

// program is Karst or Kafka.
type program interface {
	launch(id int) // on the host that the broker has now, unless it runs
	kill(id int)
	peerPorts() []int
	syncSetting() (name, value string) // makes a topic sync before it acknowledges
}

// site is a cluster in three zones, with its load. Its slices are in the order of the brokers' ids.
type site struct {
	layout
	program
	t     *testing.T
	karst *proc.Cluster // nil for Kafka, which is measured but not judged
	dir   string        // in memory, so that only the test makes a disk slow
	hosts []int
	names []string
	disks []disk
	load  *load
}

var atOnce = flag.Int("brokers", 9*runtime.NumCPU(), "how many brokers may run at once")

// room counts the brokers of the running tests. With too many, the stalls would be the machine's.
var room struct {
	queue sync.Mutex
	taken atomic.Int64
}

func awaitRoom(t *testing.T, brokers int) {
	room.queue.Lock()
	defer room.queue.Unlock()
	for int(room.taken.Load()) > max(0, *atOnce-brokers) {
		time.Sleep(glance)
	}
	room.taken.Add(int64(brokers))
	t.Cleanup(func() { room.taken.Add(-int64(brokers)) })
}

func newSite(t *testing.T, l layout) *site {
	testkit.Slow(t)
	testkit.NeedsRoot(t)
	awaitRoom(t, l.size)
	s := &site{layout: l, t: t, dir: proc.DirInMemory(t), disks: make([]disk, l.size)}
	for i := range l.size {
		s.hosts = append(s.hosts, network.Add(t))
		s.names = append(s.names, fmt.Sprintf("k%d-%d.test", i+1, s.hosts[0]))
		network.Name(t, s.names[i], s.hosts[i])
	}
	return s
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (s *site) say(format string, args ...any) {
	s.t.Helper()
	s.t.Log(clock(time.Now()), fmt.Sprintf(format, args...))
}

// expect fails a test of Karst unless ok.
func (s *site) expect(ok bool, format string, args ...any) {
	s.t.Helper()
	if !ok && s.karst != nil {
		s.t.Errorf("%s MISSED: %s", clock(time.Now()), fmt.Sprintf(format, args...))
	}
}

// until polls, and reports whether ok held before the deadline.
func until(deadline time.Time, ok func() bool) bool {
	for !ok() {
		if time.Now().After(deadline) {
			return false
		}
		time.Sleep(pace)
	}
	return true
}

func (s *site) rack(id int) string { return string(rune('a' + (id-1)*3/s.size)) }

// across returns the broker that has the same place in the next zone.
func (s *site) across(id int) int { return (id-1+s.size/3)%s.size + 1 }

// zone returns the brokers in a broker's rack.
func (s *site) zone(id int) []int {
	return slices.DeleteFunc(s.allBut(), func(other int) bool { return s.rack(other) != s.rack(id) })
}

func (s *site) allBut(ids ...int) (others []int) {
	for id := 1; id <= s.size; id++ {
		if !slices.Contains(ids, id) {
			others = append(others, id)
		}
	}
	return others
}

// at returns the hosts of brokers.
func (s *site) at(ids ...int) (hosts []int) {
	for _, id := range ids {
		hosts = append(hosts, s.hosts[id-1])
	}
	return hosts
}

// around returns the hosts of all other brokers.
func (s *site) around(ids ...int) []int { return s.at(s.allBut(ids...)...) }

func (s *site) data(id int) string { return filepath.Join(s.dir, strconv.Itoa(id)) }

// spawn calls launch on a thread whose priority and disk the broker inherits. Brokers yield to the
// test, because it is their network and their clients. The locked thread ends with its goroutine.
func (s *site) spawn(id int, launch func()) {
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
func (s *site) heal() {
	network.Heal(s.t, s.hosts...)
	for _, id := range s.allBut() {
		s.disks[id-1].delay.Store(0)
		s.launch(id)
	}
}

func (s *site) seeds() (addrs []string) {
	for _, name := range s.names {
		addrs = append(addrs, name+":9092")
	}
	return addrs
}

func (s *site) connect(opts ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(s.seeds()...), kgo.MetadataMinAge(glance))...)
	must(s.t, err)
	s.t.Cleanup(c.Close)
	return c
}

func (s *site) create(topic string, partitions int, replicas int16) {
	_, err := kadm.NewClient(s.connect()).CreateTopic(s.t.Context(), int32(partitions), replicas,
		map[string]*string{"min.insync.replicas": new("2")}, topic)
	must(s.t, err)
}

// ask sends one request to a broker.
func (s *site) ask(id int, req kmsg.Request) (kmsg.Response, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Second)
	defer cancel()
	c := connection{host: s.names[id-1]}
	defer c.close()
	return c.Request(ctx, req)
}

// awaitMetadata waits until check accepts what a broker tells clients.
func (s *site) awaitMetadata(id int, check func(*kmsg.MetadataResponse) error) {
	s.t.Helper()
	testkit.Poll(s.t, glance, 2*bound, func() error {
		resp, err := s.ask(id, &kmsg.MetadataRequest{Version: 9})
		if err != nil {
			return err
		}
		return check(resp.(*kmsg.MetadataResponse))
	})
}

// awaitWhole waits until all brokers are in use, each replica is in sync, and the preferred ones
// lead.
func (s *site) awaitWhole() {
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
			return testkit.Unless(len(m.Brokers) == s.size, "broker %d lists %d brokers", id, len(m.Brokers))
		})
	}
}

func (s *site) awaitFlow() {
	s.t.Helper()
	since := time.Now()
	if !until(since.Add(bound), func() bool { return s.load.flowing(since) }) {
		s.t.Fatal("the load stands still: ", s.load.longestStall(since))
	}
}

func (s *site) replicas(topic string) kadm.PartitionDetails {
	topics, err := kadm.NewClient(s.connect()).ListTopics(s.t.Context(), topic)
	must(s.t, cmp.Or(err, topics.Error()))
	return topics[topic].Partitions
}

// quorum returns the controller and the voters.
func (s *site) quorum() (controller int, voters []int) {
	return proc.Quorum(s.t, func(req kmsg.Request) (kmsg.Response, error) { return s.ask(1, req) })
}
