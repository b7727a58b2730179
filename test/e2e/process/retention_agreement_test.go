package process

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

const aDay, aYear = 24 * time.Hour, 365 * 24 * time.Hour

// writeAged writes a record of the given age to each of three partitions.
func writeAged(t *testing.T, cl *kgo.Client, topic string, age time.Duration) {
	t.Helper()
	for p := range int32(3) {
		r := &kgo.Record{Topic: topic, Partition: p, Timestamp: time.Now().Add(-age)}
		if err := cl.ProduceSync(e2ekit.Within(t), r).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
}

// awaitKept waits until a topic serves this many records. Only their timestamps protect them from
// retention.
func awaitKept(t *testing.T, c *proc.Cluster, cl *kgo.Client, topic string, want int64) {
	t.Helper()
	testkit.AwaitCostly(t, func() error {
		c.EndRetentionGracePeriod()
		starts, err := kadm.NewClient(cl).ListStartOffsets(e2ekit.Within(t), topic)
		ends, again := kadm.NewClient(cl).ListEndOffsets(e2ekit.Within(t), topic)
		var n int64
		ends.Each(func(o kadm.ListedOffset) { n += o.Offset - starts[topic][o.Partition].Offset })
		return errors.Join(err, again, starts.Error(), ends.Error(),
			testkit.ErrorUnless(n == want, "%s has %d records, want %d", topic, n, want))
	})
}

// requireRetention lets retention run twice on the topic "expired", and then counts the topic "kept".
func requireRetention(t *testing.T, c *proc.Cluster, addr string, kept int64) {
	t.Helper()
	cl := e2ekit.Client(t, addr)
	for range 2 {
		writeAged(t, cl, "expired", 2*aYear)
		awaitKept(t, c, cl, "expired", 0)
	}
	awaitKept(t, c, cl, "kept", kept)
}

func TestBrokerWithoutItsRetentionSettingDeletesNothing(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 3, "log.retention.hours=8760", "log.retention.check.interval.ms=100")
	c.Start()
	c.AwaitHealth()
	for _, topic := range []string{"kept", "expired"} {
		c.MustKctl("topic", "create", topic, "-p", "3")
	}
	b := c.Broker(3)
	writeAged(t, e2ekit.Client(t, b.Addr), "kept", 30*aDay)
	b.Kill()
	if err := os.RemoveAll(b.Data); err != nil {
		t.Fatal(err)
	}
	b.AddSettings("log.retention.hours=168")
	b.SetFlags("--id", "3", "--join", c.GossipSeeds())
	b.Start()
	c.AwaitHealth()
	c.MustKctl("partition", "elect", "--all")
	requireRetention(t, c, b.Addr, 3)
	e2ekit.RequireText(t, c.AwaitFinding("settings-differ").Evidence, "on broker 3")
	if _, status, _ := c.Findings("settings-differ"); status != 0 {
		t.Error("what may be a rolling change is an alarm")
	}

	// The last broker with the long retention counts while it is down, also after restarts.
	for _, b := range c.Brokers {
		b.Stop()
	}
	c.Broker(2).AddSettings("log.retention.hours=168")
	c.Broker(2).StartWithoutWaiting()
	b.Start()
	requireRetention(t, c, b.Addr, 3)
	plan := c.MustShell("kctl config set broker default log.retention.ms=7d --dry-run")
	e2ekit.RequireText(t, plan, "kept will lose the records")
	c.Broker(2).Stop()
	c.Broker(2).AddSettings("log.retention.hours=8760")
	c.Start()
	c.AwaitHealth()
	proc.AwaitKctl(t, c, "on brokers 1 and 2", "doctor", "--only", "settings-differ")
	c.ApplyDoctorFix("settings-changing")
	c.MustKctl("config", "set", "broker", "2", "log.retention.ms=1000", "--yes")
	requireRetention(t, c, b.Addr, 3)
	c.ApplyDoctorFix("settings-differ")
	requireRetention(t, c, b.Addr, 3)
}

// inTurn is an option of karsttest that gives each broker the next of several.
func inTurn[O ~func(*T), T any](options ...O) O {
	return func(o *T) {
		options[0](o)
		options = options[1:]
	}
}

// operatorOf runs kctl against embedded brokers, whose data is below dir.
func operatorOf(t *testing.T, addrs []string, dir string) *proc.Cluster {
	c := proc.NewCluster(t, len(addrs))
	for i, addr := range addrs {
		c.Brokers[i].Addr, c.Brokers[i].Data = addr, dir
	}
	return c
}

func agingTopics(dir string, clock karsttest.Option) []karsttest.Option {
	return []karsttest.Option{
		clock, karsttest.OnDisk(dir), karsttest.Setting("log.retention.check.interval.ms", "100"),
		karsttest.Topic("kept", 3), karsttest.Topic("expired", 3),
	}
}

func TestOneWrongClockDeletesAndRejectsNothing(t *testing.T) {
	testkit.SlowParallel(t)
	var clock steppedClock
	right, dir := karsttest.Clock(time.Now), t.TempDir()
	brokers := karsttest.StartCluster(t, 3, agingTopics(dir, inTurn(right, right, karsttest.Clock(clock.now)))...)
	c, addr := operatorOf(t, brokers.Bootstrap(), dir), brokers.Bootstrap()[0]
	writeAged(t, e2ekit.Client(t, addr), "kept", 0)
	brokers.Broker(3).Stop()
	clock.set(aYear)
	brokers.Broker(3).Restart()
	c.MustKctl("cluster", "health", "--wait", "--brokers", "3")
	c.MustKctl("partition", "elect", "--all")
	requireRetention(t, c, addr, 3)
	if f := c.AwaitFinding("clock-skew"); f.Subject != "broker 3" || !strings.Contains(f.Evidence, "ahead") {
		t.Errorf("%+v", f)
	}

	clock.set(-2 * time.Hour)
	writeAged(t, e2ekit.Client(t, addr), "kept", 0)
	e2ekit.RequireText(t, proc.AwaitKctl(t, c, "broker 3 leads no partition", "doctor", "--only", "broker-impaired"), "2h behind")
	clock.set(0)
	c.AwaitNoFinding("clock-skew")
	c.AwaitNoFinding("retention-held")
	requireRetention(t, c, addr, 6)
}

func TestSingleBrokerWhoseClockIsAYearAheadDeletesNothing(t *testing.T) {
	testkit.SlowParallel(t)
	var clock steppedClock
	dir := t.TempDir()
	b := karsttest.Start(t, agingTopics(dir, karsttest.Clock(clock.now))...)
	c, addr := operatorOf(t, b.Bootstrap(), dir), b.Bootstrap()[0]
	writeAged(t, e2ekit.Client(t, addr), "kept", 0)
	b.Stop()
	clock.set(aYear)
	b.Restart()
	requireRetention(t, c, addr, 3)
	e2ekit.RequireText(t, c.AwaitFinding("retention-held").Evidence, "the broker was down for")
	clock.set(0)
	writeAged(t, e2ekit.Client(t, addr), "kept", 0)
	requireRetention(t, c, addr, 6)
	c.AwaitNoFinding("retention-held")
}
