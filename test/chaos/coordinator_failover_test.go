package chaos

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/groupoffsets"
)

// committer commits one offset after the other for a group without members.
type committer struct {
	group               string
	adm                 *kadm.Client
	tried, acknowledged atomic.Int64
	last                atomic.Int64 // when the last commit was acknowledged, on the test's clock
	gap                 atomic.Int64 // the longest time between two responses since the last reset
}

func (c *committer) run(ctx context.Context, l *load) {
	c.last.Store(int64(l.Now()))
	for n := int64(1); ctx.Err() == nil; n++ {
		c.tried.Store(n)
		for ctx.Err() == nil {
			offsets := kadm.Offsets{}
			offsets.Add(kadm.Offset{Topic: topic, At: n, LeaderEpoch: -1})
			limited, cancel := context.WithTimeout(ctx, 10*time.Second)
			resp, err := c.adm.CommitOffsets(limited, c.group, offsets)
			cancel()
			if err == nil {
				err = resp.Error()
			}
			if err == nil {
				c.acknowledged.Store(n)
				now := int64(l.Now())
				c.gap.Store(max(c.gap.Load(), now-c.last.Swap(now)))
				break
			}
		}
		time.Sleep(5 * time.Millisecond) // the commit rate
	}
}

// TestGroupsSurviveKilledCoordinator kills a group coordinator under load. No acknowledged commit
// is lost, no offset decreases, no group stalls for more than five seconds, and members keep their
// generation.
func TestGroupsSurviveKilledCoordinator(t *testing.T) {
	testkit.Slow(t)
	const groups = 12
	c := newCluster(t, "offsets.topic.num.partitions=6", "group.initial.rebalance.delay.ms=0")
	c.Start()
	c.AwaitHealth()
	l := newLoad(t, c.BootstrapServers(), 6)
	l.createTopic(3)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var wg sync.WaitGroup
	var all []*committer
	for i := range groups {
		k := &committer{group: fmt.Sprint("group-", i), adm: kadm.NewClient(l.Client())}
		all = append(all, k)
		wg.Go(func() { k.run(ctx, l) })
	}
	member := l.Client(kgo.ConsumerGroup("members"), kgo.ConsumeTopics(topic), kgo.SessionTimeout(30*time.Second), kgo.DisableAutoCommit())
	wg.Go(func() {
		for ctx.Err() == nil {
			member.PollFetches(ctx)
		}
	})
	var id string
	var generation int32
	for generation <= 0 {
		id, generation = member.GroupMetadata()
		time.Sleep(10 * time.Millisecond)
	}
	l.start(loadOptions{Producers: 1, Consumers: 0, Interval: time.Millisecond})
	adm := kadm.NewClient(l.Client())
	var gaps []time.Duration
	for round := range *rounds {
		runWithoutFaults()
		name := all[round%groups].group
		if round%3 == 2 {
			name = "members"
		}
		coordinator := coordinatorOf(t, ctx, adm, name)
		for _, k := range all {
			k.gap.Store(0)
		}
		least := map[string]int64{}
		for _, k := range all {
			least[k.group] = k.acknowledged.Load()
		}
		c.Broker(coordinator).Kill()
		killed := int64(l.Now())
		for _, k := range all { // every group resumes before the killed broker restarts
			for k.last.Load() <= killed {
				if time.Duration(int64(l.Now())-killed) > 20*time.Second {
					t.Fatalf("%s stands still since its coordinator %d was killed", k.group, coordinator)
				}
				time.Sleep(time.Millisecond)
			}
		}
		for _, k := range all {
			gaps = append(gaps, time.Duration(k.gap.Load()))
			if g := time.Duration(k.gap.Load()); g > 5*time.Second {
				t.Errorf("round %d: %s waited %v", round, k.group, g)
			}
			acknowledged := k.acknowledged.Load()
			at, err := committedOf(ctx, adm, k.group)
			if err != nil || at < max(acknowledged, least[k.group]) || at > k.tried.Load() {
				t.Errorf("round %d: %s is at %d (%v); %d was answered, %d tried", round, k.group, at, err, acknowledged, k.tried.Load())
			}
		}
		c.Broker(coordinator).Start()
		c.AwaitHealth()
	}
	if nowID, now := member.GroupMetadata(); nowID != id || now != generation {
		t.Errorf("the member was %s in generation %d, and is %s in %d", id, generation, nowID, now)
	}
	stop()
	wg.Wait()
	l.Stop()
	logDurations(t, "kill -9 of a coordinator, longest pause of a group's commits", gaps)
}

var errNoOffset = errors.New("no offset")

func coordinatorOf(t *testing.T, ctx context.Context, adm *kadm.Client, group string) int {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		found := adm.FindGroupCoordinators(ctx, group)[group]
		if found.Err == nil {
			return int(found.NodeID)
		}
		if time.Now().After(deadline) {
			t.Fatal(found.Err)
		}
	}
}

// committedOf retries until a broker responds, because the first broker that it tries may be the
// killed one.
func committedOf(ctx context.Context, adm *kadm.Client, group string) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	for {
		resp, err := groupoffsets.Fetch(ctx, adm, group)
		if err == nil {
			o, ok := resp.Lookup(topic, 0)
			if !ok || o.Err != nil {
				return -1, errors.Join(errNoOffset, o.Err)
			}
			return o.At, nil
		}
		if ctx.Err() != nil {
			return -1, err
		}
		time.Sleep(10 * time.Millisecond)
	}
}
