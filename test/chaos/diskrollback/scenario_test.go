// Package diskrollback restores older disk snapshots under a cluster of broker processes, and
// checks how the cluster handles them.
//
// A seed determines a scenario, but not its timing. The disks of three brokers are copied at
// different moments under load, and the brokers keep running for a while. Then all of them are
// killed, and some disks are rolled back. An operator restarts the cluster, either directly or with
// the manual's recovery procedure. `make disk-rollback` runs many seeds.
package diskrollback

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

var (
	first = flag.Int("first", 1, "the first seed")
	seeds = flag.Int("seeds", 3, "how many seeds to run")
)

func TestMain(m *testing.M) { os.Exit(proc.Main(m)) }

// disasters take turns, so that a few seeds in a row have different ones.
var disasters = []func(*scenario){
	(*scenario).restoreOnlyRaft,
	(*scenario).restoreAllAndRestart,
	(*scenario).restoreAllAndRecover,
	(*scenario).recoverStaleSurvivor,
	(*scenario).restoreSome,
}

func TestClusterRecoversFromDiskRollback(t *testing.T) {
	testkit.Slow(t)
	for seed := *first; seed < *first+*seeds; seed++ {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			t.Parallel()
			s := newScenario(t, seed)
			for _, b := range s.shuffled() {
				s.advance()
				s.startWrites()
				s.snapshots[b] = s.snapshot(b)
			}
			s.advance()
			s.runDisaster(disasters[seed%len(disasters)])
			if s.oneIn(3) && !t.Failed() {
				s.runDisaster((*scenario).restoreAllAndRecover)
			}
		})
	}
}

// scenario is the run of one seed.
type scenario struct {
	*proc.Cluster
	*load
	t         *testing.T
	random    *rand.Rand
	admin     *kadm.Client
	reboots   bool // false: restored volumes are mounted on machines that have kept running
	changes   int  // how often the topic's setting was raised
	snapshots map[*proc.Broker]diskState
	past      []diskState // every disk state that the scenario has seen

	// The remaining fields describe the latest disaster.
	returned     map[*proc.Broker]diskState // the logs with which each broker starts
	restarted    time.Duration              // when the first broker was started
	recovered    bool                       // `cluster recover` has run before that
	failedStarts []*proc.Broker
}

func newScenario(t *testing.T, seed int) *scenario {
	s := &scenario{t: t, random: rand.New(rand.NewPCG(uint64(seed), 0)), snapshots: map[*proc.Broker]diskState{}}
	s.reboots = seed%4 != 0
	s.Cluster = proc.NewCluster(t, 3, "min.insync.replicas=2", "offsets.topic.num.partitions=1",
		"transaction.abort.timed.out.transaction.cleanup.interval.ms=1000")
	s.Start()
	s.load = newLoad(t, s.BootstrapServers())
	s.admin = kadm.NewClient(s.Client())
	t.Cleanup(s.admin.Close)
	testkit.AwaitCostly(t, func() error {
		_, voters := proc.DescribeQuorum(t, s.sendRequest)
		return testkit.ErrorUnless(len(voters) == len(s.Brokers), "the voters are %v", voters)
	})
	s.kctl("topic", "create", topic, "-p", strconv.Itoa(partitions), "-r", "3", "-c", s.setting())
	s.addWriters(s.random)
	return s
}

func (s *scenario) logf(format string, args ...any) {
	s.t.Helper()
	s.t.Log(time.Now().UTC().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

func (s *scenario) kctl(args ...string) {
	s.t.Helper()
	s.logf("kctl %v", args)
	s.MustKctl(append(args, "--timeout", "60s")...)
}

func (s *scenario) oneIn(n int) bool { return s.random.IntN(n) == 0 }

func (s *scenario) id(b *proc.Broker) int { return slices.Index(s.Brokers, b) + 1 }

func (s *scenario) shuffled() []*proc.Broker {
	brokers := slices.Clone(s.Brokers)
	s.random.Shuffle(len(brokers), func(i, j int) { brokers[i], brokers[j] = brokers[j], brokers[i] })
	return brokers
}

// firstRetention is the topic's retention.ms. Each change adds one.
const firstRetention = 1_000_000_000

func (s *scenario) setting() string { return fmt.Sprint("retention.ms=", firstRetention+s.changes) }

// advance makes the cluster allocate ids and epochs, and store records, that the older disks do not
// have.
func (s *scenario) advance() {
	s.awaitWriters()
	if s.oneIn(2) {
		b := s.shuffled()[0]
		s.logf("broker %d restarts, which moves leaders", s.id(b))
		b.Stop()
		b.Start()
	}
	topics := s.awaitInSync()
	if s.oneIn(2) {
		s.logf("the preferred replicas are elected")
		_, err := s.admin.ElectLeaders(s.t.Context(), kadm.ElectPreferredReplica, topics.TopicsSet())
		must(s.t, err)
	}
	if s.oneIn(3) {
		name := fmt.Sprint("later", len(s.past))
		s.kctl("topic", "create", name, "-p", strconv.Itoa(partitions), "-r", "3")
		s.produceAndAbandon(name, "")
	}
	if s.oneIn(3) {
		s.changes++
		s.kctl("topic", "alter", topic, "-c", s.setting())
	}
	if s.oneIn(3) {
		s.logf("a producer leaves a transaction open for good")
		s.produceAndAbandon(topic, fmt.Sprint("visitor", len(s.past)))
	}
	if s.oneIn(2) {
		s.logf("the producers restart")
		s.restartWriters()
	}
	s.allowSteps(1 + s.random.IntN(2*txnSteps))
	s.awaitWriters()
}

// startWrites returns at a moment when requests are likely to be in flight.
func (s *scenario) startWrites() {
	s.allowSteps(1 + s.random.IntN(txnSteps))
	time.Sleep(time.Duration(s.random.IntN(5000)) * time.Microsecond)
}

func (s *scenario) snapshot(b *proc.Broker) diskState {
	s.logf("the disk of broker %d is copied", s.id(b))
	d := diskState{
		at: s.Now(), changes: s.changes,
		path: b.SnapshotDataDir(),
	}
	d.diskLogs = readLogs(s.t, d.path)
	s.past = append(s.past, d)
	return d
}

// runDisaster kills all brokers, lets a disaster change their disks and restart them, and checks
// the result.
func (s *scenario) runDisaster(disaster func(*scenario)) {
	s.startWrites()
	s.logf("all brokers are killed")
	s.returned, s.recovered, s.failedStarts = map[*proc.Broker]diskState{}, false, nil
	killed := s.Now()
	for _, b := range s.Brokers {
		b.Kill()
	}
	for _, b := range s.Brokers {
		s.returned[b] = diskState{at: killed, changes: s.changes, diskLogs: readLogs(s.t, b.Data)}
		s.past = append(s.past, s.returned[b])
	}
	disaster(s)
	s.awaitInSync()
	if s.recovered { // new producers beside the old ones
		s.addWriters(s.random)
	}
	s.finishWriters()
	s.checkOutcome()
}

func (s *scenario) restore(brokers ...*proc.Broker) {
	for _, b := range brokers {
		s.logf("broker %d gets its older disk; its machine boots: %t", s.id(b), s.reboots)
		s.returned[b] = s.snapshots[b]
		b.RestoreDataDir(s.snapshots[b].path, ".")
		if s.reboots {
			b.Reboot()
		}
	}
}

func (s *scenario) restoreAllAndRestart() {
	s.restore(s.Brokers...)
	s.startWithoutRecovery()
}

func (s *scenario) restoreAllAndRecover() {
	s.restore(s.Brokers...)
	s.recoverAndStart(s.Brokers...)
}

func (s *scenario) restoreSome() {
	s.restore(s.shuffled()[:1+s.random.IntN(2)]...)
	if s.oneIn(2) {
		s.startWithoutRecovery()
	} else {
		s.recoverAndStart(s.Brokers...)
	}
}

func (s *scenario) restoreOnlyRaft() {
	b := s.shuffled()[0]
	s.logf("broker %d gets its older raft/", s.id(b))
	b.RestoreDataDir(s.snapshots[b].path, "raft")
	s.startWithoutRecovery()
}

// recoverStaleSurvivor recovers a broker that has died before the others. Each of those is replaced
// by an empty broker, or returns with its newer logs.
func (s *scenario) recoverStaleSurvivor() {
	brokers := s.shuffled()
	survivor := brokers[0]
	s.logf("broker %d is as if it had died when it was copied", s.id(survivor))
	s.returned[survivor] = s.snapshots[survivor]
	survivor.RestoreDataDir(s.snapshots[survivor].path, ".")
	for _, b := range brokers[1:] {
		if s.oneIn(3) {
			s.logf("broker %d gets an empty disk", s.id(b))
			delete(s.returned, b)
			must(s.t, os.RemoveAll(b.Data))
		}
	}
	s.recoverAndStart(survivor)
}

// recoverAndStart follows the manual's recovery procedure, while the old producers keep retrying.
func (s *scenario) recoverAndStart(candidates ...*proc.Broker) {
	survivor := s.RecoverMetadata(candidates...)
	s.logf("broker %d is recovered", s.id(survivor))
	s.recovered, s.restarted = true, s.Now()
	s.startRecovered(survivor)
}

func (s *scenario) startRecovered(survivor *proc.Broker) {
	order := s.shuffled()
	if failedStarts := s.startAll(order, s.oneIn(2) && order[2] != survivor); len(failedStarts) > 0 {
		s.t.Fatalf("broker %d refuses to start after the recovery", s.id(failedStarts[0]))
	}
}

// startWithoutRecovery restarts the producers and the brokers. If a broker detects the rollback and
// exits, it follows the recovery steps in that broker's error.
func (s *scenario) startWithoutRecovery() {
	s.restartWriters()
	s.restarted = s.Now()
	s.failedStarts = s.startAll(s.shuffled(), s.oneIn(3))
	if len(s.failedStarts) == 0 {
		return
	}
	var ran []*proc.Broker
	for _, b := range s.Brokers {
		if b.Running() && b.ReportedReady() {
			ran = append(ran, b)
			b.Stop()
		}
		b.Kill()
	}
	if len(ran) == 0 {
		ran = s.Brokers
	}
	survivor := s.RecoverMetadata(ran...)
	s.logf("broker %d has refused, and broker %d is recovered", s.id(s.failedStarts[0]), s.id(survivor))
	s.startRecovered(survivor)
}

// maxStartDelay is the longest time that a late broker stays down after the others serve clients.
// Partitions may correctly wait for it, so the test cannot require the producers to make progress
// meanwhile.
const maxStartDelay = 8 * time.Second

// startAll starts the brokers while producers are already retrying, and returns the brokers that
// exited because they detected the rollback. If the last broker is late, the others accept records
// without it.
func (s *scenario) startAll(order []*proc.Broker, late bool) (failedStarts []*proc.Broker) {
	s.allowSteps(2 * txnSteps)
	for i, b := range order {
		time.Sleep(time.Duration(i*s.random.IntN(500)) * time.Millisecond)
		if late && i == len(order)-1 {
			if failedStarts = s.awaitStarts(order[:i]); len(failedStarts) > 0 {
				return failedStarts
			}
			for since := time.Now(); s.writersIdle() != nil && time.Since(since) < maxStartDelay; {
				time.Sleep(50 * time.Millisecond)
			}
			s.logf("the last broker is late; the producers have finished without it: %t", s.writersIdle() == nil)
		}
		s.logf("broker %d starts on %s", s.id(b), b.Addr)
		b.StartWithoutWaiting()
	}
	return s.awaitStarts(order)
}

// awaitStarts waits until all the brokers serve clients, or some have exited because they detected
// the rollback.
func (s *scenario) awaitStarts(brokers []*proc.Broker) (failedStarts []*proc.Broker) {
	testkit.AwaitCostly(s.t, func() (err error) {
		for _, b := range brokers {
			switch {
			case b.Running() && b.ReportedReady():
			case b.Running():
				err = fmt.Errorf("broker %d does not serve", s.id(b))
			case b.DetectedMetadataRollback():
				failedStarts = append(failedStarts, b)
			default:
				s.t.Fatalf("broker %d has ended with status %d", s.id(b), b.AwaitExit())
			}
		}
		if len(failedStarts) > 0 {
			return nil
		}
		return err
	})
	return failedStarts
}

// awaitInSync waits until every partition has three replicas in sync, and returns the topics.
func (s *scenario) awaitInSync() (topics kadm.TopicDetails) {
	s.t.Helper()
	testkit.AwaitCostly(s.t, func() (err error) {
		topics, err = s.admin.ListTopics(s.t.Context())
		topics.EachPartition(func(p kadm.PartitionDetail) {
			if p.Leader < 0 || len(p.ISR) < len(s.Brokers) {
				err = fmt.Errorf("not all replicas are in sync: %+v", p)
			}
		})
		return err
	})
	return topics
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
