package interop

import (
	"bufio"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// busyGroups are consumer groups with two members each, which read the topic "work" from its end,
// 20 records at a time. A group's name encodes its client, its protocol and how it commits.
type busyGroups struct {
	*cluster
	t       *testing.T
	client  *kgo.Client
	names   []string
	running sync.WaitGroup

	mu   sync.Mutex
	seen map[delivery]bool
}

type delivery struct {
	group     string
	partition int32
	offset    int64
}

func (b *busyGroups) saw(d delivery) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.seen[d] = true
}

func (b *busyGroups) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *busyGroups) groupsOf(client string) (names []string) {
	for _, protocol := range []string{"classic", "consumer"} {
		for _, way := range []string{"auto", "static", "static-txn"} {
			names = append(names, client+"-"+protocol+"-"+way)
		}
	}
	b.names = append(b.names, names...)
	return names
}

func (b *busyGroups) startProgram(client, program string, args ...string) {
	cmd := exec.CommandContext(b.t.Context(), program, append(args, b.groupsOf(client)...)...)
	var printed strings.Builder
	cmd.Stderr = &printed
	out, err := cmd.StdoutPipe()
	b.must(err)
	b.must(cmd.Start())
	b.running.Go(func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			var d delivery
			if _, err := fmt.Sscan(lines.Text(), &d.group, &d.partition, &d.offset); err != nil {
				b.t.Errorf("%s prints %q", client, lines.Text())
			}
			b.saw(d)
		}
		err := cmd.Wait()
		if b.t.Context().Err() == nil {
			b.t.Errorf("%s has ended: %v\n%s", client, err, tail(printed.String()))
		}
	})
}

func (b *busyGroups) startFranz(group, member string) {
	ctx := b.t.Context()
	opts := []kgo.Opt{
		kgo.SeedBrokers(b.BootstrapServers()...), kgo.ConsumerGroup(group), kgo.ConsumeTopics("work"),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.FetchMaxWait(500 * time.Millisecond),
		kgo.MetadataMinAge(time.Second), kgo.MetadataMaxAge(3 * time.Second),
	}
	if strings.Contains(group, "consumer") {
		opts = append(opts, kgo.ServerSideBalancer())
	}
	if strings.Contains(group, "static") {
		opts = append(opts, kgo.InstanceID(member))
	}
	work := func(cl *kgo.Client) {
		for _, r := range cl.PollRecords(ctx, 20).Records() {
			b.saw(delivery{group, r.Partition, r.Offset})
		}
		timeutil.Sleep(ctx.Done(), 200*time.Millisecond)
	}
	if !strings.Contains(group, "txn") {
		cl, err := kgo.NewClient(append(opts, kgo.AutoCommitInterval(200*time.Millisecond))...)
		b.must(err)
		b.running.Go(func() {
			defer cl.Close()
			for ctx.Err() == nil {
				work(cl)
			}
		})
		return
	}
	s, err := kgo.NewGroupTransactSession(append(opts, kgo.TransactionalID(member))...)
	b.must(err)
	b.running.Go(func() {
		defer s.Close()
		for err == nil && ctx.Err() == nil {
			work(s.Client())
			if err = s.Begin(); err == nil {
				_, err = s.End(ctx, kgo.TryCommit)
			}
		}
		if ctx.Err() == nil {
			b.t.Errorf("%s has ended: %v", member, err)
		}
	})
}

// write adds n records to each of the partitions.
func (b *busyGroups) write(n int, partitions ...int32) {
	var records []*kgo.Record
	for i := range n * len(partitions) {
		records = append(records, &kgo.Record{Topic: "work", Partition: partitions[i/n], Value: []byte("v")})
	}
	b.must(b.client.ProduceSync(b.t.Context(), records...).FirstErr())
}

// awaitRead waits until every group has read a range of offsets in each of the partitions.
func (b *busyGroups) awaitRead(from, to int64, partitions ...int32) {
	b.t.Helper()
	testkit.Await(b.t, func() error {
		b.mu.Lock()
		defer b.mu.Unlock()
		var missing []delivery
		for _, group := range b.names {
			for _, p := range partitions {
				d := delivery{group, p, from}
				for d.offset < to && b.seen[d] {
					d.offset++
				}
				if d.offset < to {
					missing = append(missing, d)
				}
			}
		}
		return testkit.ErrorUnless(missing == nil, "not read: %v", missing)
	})
}

func (b *busyGroups) killCoordinator() {
	found := kadm.NewClient(b.client).FindGroupCoordinators(b.t.Context(), "any")["any"]
	b.must(found.Err)
	b.restart(b.Broker(int(found.NodeID)))
}

func (b *busyGroups) awaitMembers() {
	for _, group := range b.names {
		b.MustKctl("group", "wait", group, "--members", "2", "--state", "Stable", "--timeout", "2m")
	}
}

// reset resets the offset of partition 0 in all groups concurrently, and returns a function that
// waits for the commands.
func (b *busyGroups) reset(to int64) (wait func()) {
	b.awaitMembers()
	var resets sync.WaitGroup
	for _, group := range b.names {
		cmd := exec.Command(kctl(b.t), "group", "reset", group, "--topic", "work:0", "--to", fmt.Sprint(to),
			"--allow-new-topics", "--live", "--yes", "--timeout", "1m", "-b", b.bootstrap())
		resets.Go(func() {
			if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "done") {
				b.t.Errorf("%s: %v: %s", group, err, out)
			}
		})
	}
	b.t.Cleanup(resets.Wait)
	return resets.Wait
}

// awaitReset waits until the coordinator has stored the reset of every group.
func (b *busyGroups) awaitReset(to int64) {
	testkit.Await(b.t, func() error {
		all := kadm.NewClient(b.client).FetchManyOffsets(b.t.Context(), b.names...)
		for _, group := range b.names {
			if at := all[group].Fetched["work"][0].At; at < to || at >= to+stretch {
				return fmt.Errorf("%s is still at %d", group, at)
			}
		}
		return all.Error()
	})
}

// expectCommitted checks for some seconds, in which the members rejoin, that all offsets of
// partition 0 stay in a range that is too long to be read in this test.
func (b *busyGroups) expectCommitted(from int64) {
	b.t.Helper()
	for range 40 {
		var all kadm.FetchOffsetsResponses
		testkit.Await(b.t, func() error { // the connection may be to a broker that has been killed
			all = kadm.NewClient(b.client).FetchManyOffsets(b.t.Context(), b.names...)
			return all.Error()
		})
		for group, r := range all {
			if at := r.Fetched["work"][0].At; at < from || at >= from+stretch {
				b.t.Fatalf("%s was reset to %d, and is at %d", group, from, at)
			}
		}
		time.Sleep(200 * time.Millisecond)
	}
}

// awaitCommits writes to partition 0 until every group has committed an offset there.
func (b *busyGroups) awaitCommits() {
	testkit.AwaitCostly(b.t, func() error {
		b.write(1, 0)
		all := kadm.NewClient(b.client).FetchManyOffsets(b.t.Context(), b.names...)
		for _, group := range b.names {
			if all[group].Fetched["work"][0].At <= 0 {
				return fmt.Errorf("%s has not committed", group)
			}
		}
		return nil
	})
}

const stretch = 20_000

func TestLongBusyGroupsGetNewPartitionsAndLiveResets(t *testing.T) {
	b := &busyGroups{cluster: serveCluster(t, "offsets.topic.num.partitions=1"), t: t, seen: map[delivery]bool{}}
	b.MustKctl("topic", "create", "work", "-p", "2")
	var err error
	b.client, err = kgo.NewClient(kgo.SeedBrokers(b.BootstrapServers()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	b.must(err)
	t.Cleanup(b.client.Close)
	t.Cleanup(b.running.Wait)
	b.write(5*stretch, 0)
	b.startProgram("java", "java", javaArgs(tool(t, "KAFKA_JARS"), "clients/BusyMembers.java", b.bootstrap())...)
	b.startProgram("librdkafka", tool(t, "PYTHON"), "clients/busy_members.py", b.bootstrap())
	for _, group := range b.groupsOf("franz") {
		b.startFranz(group, group+"-1")
		b.startFranz(group, group+"-2")
	}
	b.awaitMembers()
	b.awaitCommits()

	b.MustShell("kctl topic add-partitions work --to 4 --yes && for p in 2 3; do seq 300 | kctl produce work -p $p; done")
	b.killCoordinator()
	b.awaitRead(0, 300, 2, 3)

	for _, step := range []struct {
		to   int64
		kill string
	}{{2 * stretch, ""}, {stretch, ""}, {4 * stretch, "during"}, {0, "after"}, {3 * stretch, ""}} {
		t.Logf("%+v", step)
		wait := b.reset(step.to)
		if step.kill == "during" {
			b.killCoordinator()
		}
		b.awaitReset(step.to) // the commands end only when the members are back
		if step.kill == "after" {
			b.killCoordinator()
		}
		b.expectCommitted(step.to)
		wait()
		b.awaitRead(step.to, step.to+100, 0)
		testkit.Await(t, func() error {
			for group, r := range kadm.NewClient(b.client).FetchManyOffsets(t.Context(), b.names...) {
				if r.Fetched["work"][0].At <= step.to {
					return fmt.Errorf("%s does not commit again", group)
				}
			}
			return nil
		})
	}
}
