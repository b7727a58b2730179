package expiry

import (
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
)

const day, year = 24 * time.Hour, 365 * 24 * time.Hour

type settings = map[string]string

// testCluster is a simulated cluster in which every broker is a voter.
type testCluster struct {
	*testing.T
	now     time.Time // the true time, and every machine's uptime
	im      *metadata.Image
	brokers []*broker
	sent    int // the number of reports in all requests and responses
}

type broker struct {
	*State // nil while it is down
	member metadata.Member
	static settings
	skew   time.Duration
	stored PeerMessage
	noHash bool // like 0.7.0, it neither sends nor reads hashes
}

func newTestCluster(t *testing.T, statics ...settings) *testCluster {
	r := &testCluster{T: t, now: time.Unix(1.8e9, 0), im: metadata.EmptyImage()}
	for i, static := range statics {
		r.brokers = append(r.brokers, &broker{member: metadata.Member{Broker: metadata.BrokerID(i + 1)}, static: static})
	}
	r.start(r.brokers...)
	r.round()
	return r
}

func (r *testCluster) apply(c metadata.Command) {
	im, _, err := r.im.Apply(r.im.Index()+1, c)
	if err != nil {
		r.Fatal(err)
	}
	r.im = im
}

func (r *testCluster) read(b *broker) ClockReading { return ClockReading{r.now.Add(b.skew), r.now} }

func (r *testCluster) start(brokers ...*broker) {
	for _, b := range brokers {
		b.member.Incarnation = uuid.UUID{byte(b.member.Broker), b.member.Incarnation[1] + 1}
		if _, known := r.im.Broker(b.member.Broker); !known {
			r.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: b.member.Broker, Incarnation: b.member.Incarnation}})
		}
		b.State = New(b.member, b.static, b.stored, r.read(b))
	}
	r.track()
}

func (r *testCluster) stop(brokers ...*broker) {
	for _, b := range brokers {
		b.stored, b.State = b.MessageToPersist(r.read(b)), nil
	}
}

func (r *testCluster) running() (up []*broker) {
	for _, b := range r.brokers {
		if b.State != nil {
			up = append(up, b)
		}
	}
	return up
}

func (r *testCluster) track() {
	for _, b := range r.running() {
		c, up := ClusterMembers{Peers: map[metadata.BrokerID]Peer{}, IsVoter: true}, 0
		for _, o := range r.brokers {
			c.Peers[o.member.Broker] = Peer{o.member.Incarnation, o.State == nil, true}
			if o.State != nil {
				up++
			}
		}
		delete(c.Peers, b.member.Broker)
		c.HasController = 2*up > len(r.brokers)
		b.UpdateMembers(c)
	}
}

// round lets every broker call every other.
func (r *testCluster) round() {
	r.track()
	for _, b := range r.running() {
		for _, o := range r.running() {
			if o != b {
				r.call(b, o)
			}
		}
		b.EndExchangeRound(r.read(b))
	}
}

// call lets one broker call another, and returns both messages.
func (r *testCluster) call(from, to *broker) (q, a PeerMessage) {
	send := func(b *broker, m PeerMessage) PeerMessage {
		if b.noHash {
			m = b.MessageToPersist(r.read(b))
			m.Hash = 0
		}
		r.sent += len(m.Reports)
		return m
	}
	q = send(from, from.RequestFor(to.member.Broker, r.read(from)))
	a = send(to, to.HandleRequest(q, r.read(to)))
	from.HandleResponse(to.member.Broker, a, r.read(from), r.read(from))
	return q, a
}

func (r *testCluster) pass(d time.Duration) {
	for end := r.now.Add(d); r.now.Before(end); r.round() {
		r.now = earlier(end, r.now.Add(time.Minute))
	}
}

// wantNow checks that a broker's State.TrustedNow differs from the true time by off.
func (r *testCluster) wantNow(b *broker, off time.Duration) {
	r.Helper()
	if got := b.TrustedNow(r.read(b)).Sub(r.now); got != off {
		r.Errorf("broker %d deletes by a time that is %s off, want %s", b.member.Broker, got, off)
	}
}

func (r *testCluster) wantExpired(stamp time.Time, lifetime time.Duration, want bool) {
	r.Helper()
	for _, b := range r.running() {
		if cutoff := b.Cutoff(lifetime, r.read(b)); stamp.Before(cutoff) != want {
			r.Errorf("broker %d: the stamp is %s after the cutoff, want expired %t", b.member.Broker, stamp.Sub(cutoff), want)
		}
	}
}

func (r *testCluster) wantRetention(want time.Duration) {
	r.Helper()
	for _, b := range r.running() {
		c, err := config.ParseTopic(b.PeerDefaults().ConfigLayers(r.im, b.member.Broker, b.static))
		if err != nil || c.Retention.Age != want || !b.ReadyToExpire() {
			r.Errorf("broker %d keeps records for %s, want %s; settled %t, %v", b.member.Broker, c.Retention.Age, want,
				b.ReadyToExpire(), err)
		}
	}
}
