package brokertest

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/karsttest"
)

func TestFetchDoesNotWaitForItsMembersOwnAcknowledgements(t *testing.T) {
	b := karsttest.Start(t, shareOptions("group.share.partition.max.record.locks=100")...)
	r := newShareFixture(t, b.Bootstrap(), "jobs")
	r.produce(r.cl, make([]string, 101)...)
	r.want(r.reset(0), nil)
	s, responded := r.session("a"), make(chan struct{})
	r.want(s.next(100), "0-99#1")
	go func() {
		defer close(responded)
		s.fetch(1, time.Hour)
	}()
	testkit.Eventually(t, "the fetch is answered", func() bool { return !timeutil.Sleep(responded, time.Millisecond) })
	r.want(s.ack(99, kgo.AckAccept), 0) // its lock has not expired meanwhile
}

func TestRenewedLockSurvivesARestart(t *testing.T) {
	b := karsttest.Start(t, append(shareOptions(), karsttest.OnDisk(t.TempDir()))...)
	r := newShareFixture(t, b.Bootstrap(), "jobs")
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
