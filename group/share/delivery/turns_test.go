package delivery_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/karsttest"
)

// sessionAtLeader opens a session of the member m with the leader of the rig's topic.
func (r *shareRig) sessionAtLeader(c *karsttest.Cluster) (s *shareSession, leader int32) {
	r.produce(r.cl, "first")
	topics, err := r.adm.ListTopics(r.Context(), r.name)
	r.want(err, nil)
	leader = topics[r.name].Partitions[0].Leader
	r.seeds = c.Broker(int(leader)).Bootstrap()
	return r.session("m"), leader
}

func TestEmptyBrokerAnswersWhenAnotherHasRecords(t *testing.T) {
	testkit.SlowParallel(t)
	c := karsttest.StartCluster(t, 3, shareOptions()...)
	r := newShareRig(t, c.Bootstrap(), "jobs")
	busy, leader := r.sessionAtLeader(c)
	r.want(r.reset(0), nil)
	var empty *shareSession
	for i, other := 0, leader; other == leader; i++ {
		empty, other = newShareRig(t, c.Bootstrap(), fmt.Sprint("empty", i)).sessionAtLeader(c)
	}
	empty.name = r.name // the same group
	empty.fetch(1, 0)
	r.want(busy.next(1), "0-0#1")

	// Nothing but a call from the other broker ends these waits, and each needs one of its own.
	endsWait := func(cause func()) {
		answered := make(chan struct{})
		go func() {
			defer close(answered)
			empty.fetch(1, time.Hour)
			empty.fetch(1, time.Hour)
		}()
		testkit.Eventually(t, "the empty broker answers", func() bool {
			cause()
			return !tick.Sleep(answered, 100*time.Millisecond)
		})
	}
	endsWait(func() {
		r.produce(r.cl, "next")
		time.Sleep(10 * time.Millisecond) // the member is away
		busy.next(1)
	})
	r.produce(r.cl, "waits")
	endsWait(func() { busy.ack(0, kgo.AckAccept) })

	// The member uses up calls without coming back. One call may be left over from before.
	testkit.Eventually(t, "one request ends three waits", func() bool {
		busy.ack(0, kgo.AckAccept)
		end := time.Now().Add(time.Second)
		for range 3 {
			empty.fetch(1, time.Second)
		}
		return time.Now().Before(end)
	})
}

func TestFetchDoesNotWaitForItsMembersOwnAcknowledgements(t *testing.T) {
	b := karsttest.Start(t, shareOptions("group.share.partition.max.record.locks=100")...)
	r := newShareRig(t, b.Bootstrap(), "jobs")
	r.produce(r.cl, make([]string, 101)...)
	r.want(r.reset(0), nil)
	s, answered := r.session("a"), make(chan struct{})
	r.want(s.next(100), "0-99#1")
	go func() {
		defer close(answered)
		s.fetch(1, time.Hour)
	}()
	testkit.Eventually(t, "the fetch is answered", func() bool { return !tick.Sleep(answered, time.Millisecond) })
	r.want(s.ack(99, kgo.AckAccept), 0) // its lock has not expired meanwhile
}

func TestRenewedLockSurvivesARestart(t *testing.T) {
	b := karsttest.Start(t, append(shareOptions(), karsttest.OnDisk(t.TempDir()))...)
	r := newShareRig(t, b.Bootstrap(), "jobs")
	r.produce(r.cl, "0", "1")
	r.want(r.reset(0), nil)
	s := r.session("a")
	r.want(s.next(2), "0-1#1")
	r.want(s.ack(0, kgo.AckRenew), 0)
	b.Restart()
	r.seeds = b.Bootstrap()
	s, other := r.session("a"), r.session("b")
	s.fetch(0, 0)
	r.await(0, func() any { return s.ack(0, kgo.AckRenew) })
	r.want(other.next(2), "1-1#2")
	s.conn.Close()
	r.want(other.next(2), "0-0#2")
}
