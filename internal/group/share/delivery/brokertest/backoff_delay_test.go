package brokertest

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/karsttest"
)

func TestWaitingFetchWakesWhenARecordIsDue(t *testing.T) {
	const wait, patience = 100 * time.Millisecond, time.Minute
	r := newShareFixture(t, karsttest.Start(t, shareOptions()...).Bootstrap(), "jobs",
		"karst.share.retry.backoff.ms=100", "karst.share.delivery.delay.ms=100")
	r.want(r.reset(0), nil)
	r.produce(r.cl, "first")
	s := r.session("a")
	r.want(s.next(1), "0-0#1")
	r.want(s.ack(0, kgo.AckAccept), 0)
	after := func(least time.Duration, want string, cause func()) {
		began := time.Now()
		cause()
		r.want(s.fetch(1, patience), want)
		if took := time.Since(began); took < least || took >= patience {
			t.Fatalf("%s came after %v, and was due after %v", want, took, least)
		}
	}
	after(wait, "1-1#1", func() {
		r.want(r.cl.ProduceSync(t.Context(), &kgo.Record{Timestamp: time.Now().Add(30 * time.Minute)}).FirstErr(), nil)
	})
	after(wait, "1-1#2", func() { r.want(s.ack(1, kgo.AckRelease), 0) })
	after(2*wait, "1-1#3", s.reconnect)
}

func (s *shareSession) reconnect() {
	s.conn.Close()
	*s = *s.session(s.member + "+")
}
