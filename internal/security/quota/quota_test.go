package quota

import (
	"errors"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/config"
)

var (
	start    = time.Unix(1_700_000_000, 0)
	defaults = config.Quotas{Windows: 11, Window: time.Second, MutationWindows: 11, MutationWindow: time.Second}
)

// parts reads "user=ann client-id"; a type without a name is the default.
func parts(text string) (out []Part) {
	for word := range strings.FieldsSeq(text) {
		kind, name, named := strings.Cut(word, "=")
		out = append(out, Part{Type: kind})
		if named {
			out[len(out)-1].Name = &name
		}
	}
	return out
}

func rule(entity string, k Kind, rate float64) Rule {
	e, _ := NewEntity(parts(entity))
	return Rule{Entity: e, Key: k.String(), Value: rate}
}

func rules(quotas ...Rule) *Rules { return NewRules(quotas) }

func TestPrecedenceAndSharing(t *testing.T) {
	order := []string{
		"user=ann client-id=app", "user=ann client-id", "user=ann",
		"user client-id=app", "user client-id", "user", "client-id=app", "client-id",
	}
	var quotas []Rule
	for i, entity := range slices.Backward(order) {
		quotas = append(quotas, rule(entity, KindProduce, float64(i+1)))
		r := rules(quotas...)
		got, _ := r.ClientLimit(KindProduce, "ann", "app")
		otherUser, _ := r.ClientLimit(KindProduce, "bob", "app")
		otherClient, _ := r.ClientLimit(KindProduce, "ann", "web")
		if got.Rate != float64(i+1) {
			t.Errorf("%s loses against rule %v", entity, got.Rate)
		}
		if (got.account != otherUser.account) != strings.Contains(entity, "user") ||
			(got.account != otherClient.account) != strings.Contains(entity, "client-id") {
			t.Errorf("%s: accounts %v, %v and %v", entity, got.account, otherUser.account, otherClient.account)
		}
		if _, ok := r.ClientLimit(KindFetch, "ann", "app"); ok {
			t.Errorf("%s limits another kind", entity)
		}
	}
	r := rules(rule("ip", KindConnection, 1), rule("ip=0:0:0:0:0:0:0:1", KindConnection, 2))
	for host, want := range map[string]float64{"::1": 2, "10.0.0.1": 1} {
		if got, _ := r.HostLimit(netip.MustParseAddr(host)); got.Rate != want {
			t.Errorf("%s: rate %v, want %v", host, got.Rate, want)
		}
	}
}

// The delays for bytes and mutations were measured on Apache Kafka 4.4.
func TestThrottleTimesMatchKafka(t *testing.T) {
	for _, c := range []struct {
		limit  Limit
		amount float64
		millis []int64
	}{
		{Limit{Kind: KindProduce, Rate: 1000}, 8100, []int64{0, 6200}},
		{Limit{Kind: KindProduce, Rate: 2000}, 30_114, []int64{5057, 20_114}},
		{Limit{Kind: KindMutation, Rate: 1}, 12, []int64{1000}},
		{Limit{Kind: KindRequest, Rate: 1}, 5.25, []int64{0, 500, 1000}},
		{Limit{Kind: KindMutation, Rate: math.SmallestNonzeroFloat64}, 1, []int64{math.MaxInt32}},
		{Limit{Kind: KindProduce, Rate: math.MaxFloat64}, 1e9, []int64{0}},
	} {
		l := NewLimiter(defaults)
		for i, want := range c.millis {
			if got := l.Charge(start, c.limit, c.amount); got.Milliseconds() != want {
				t.Errorf("%s=%v, charge %d: %v, want %d ms", c.limit.Kind, c.limit.Rate, i, got, want)
			}
		}
	}
}

// connection is a client in virtual time that sends one request after the other.
type connection struct {
	user      string
	size      int
	interval  time.Duration // between requests
	next      time.Time
	bytes     int
	latencies []time.Duration
}

func earliest(conns []*connection) *connection {
	return slices.MinFunc(conns, func(a, b *connection) int { return a.next.Compare(b.next) })
}

// produceFor simulates a broker that serves 100 MB/s in order of arrival, and measures 100 s after a warm-up.
func produceFor(r *Rules) (greedyRate float64, modestP99 time.Duration) {
	modest := &connection{user: "modest", size: 1000, interval: 13 * time.Millisecond, next: start}
	conns := []*connection{modest}
	for range 50 {
		conns = append(conns, &connection{user: "greedy", size: 100_000, next: start})
	}
	l, now := NewLimiter(defaults), start
	for now.Sub(start) < 110*time.Second {
		c := earliest(conns)
		now = now.Add(max(c.next.Sub(now), 0) + time.Duration(c.size)*10)
		var delay time.Duration
		if limit, ok := r.ClientLimit(KindProduce, c.user, ""); ok {
			delay = l.Charge(now, limit, float64(c.size))
		}
		if now.Sub(start) > 10*time.Second {
			c.bytes, c.latencies = c.bytes+c.size, append(c.latencies, now.Sub(c.next)+delay)
		}
		c.next = now.Add(delay + c.interval)
	}
	for _, c := range conns[1:] {
		greedyRate += float64(c.bytes) / 100
	}
	slices.Sort(modest.latencies)
	return greedyRate, modest.latencies[len(modest.latencies)*99/100]
}

func TestGreedyClientDoesNotSlowOthers(t *testing.T) {
	if _, p99 := produceFor(rules()); p99 < 30*time.Millisecond {
		t.Fatalf("without a quota the modest client waits only %v: the simulation shows nothing", p99)
	}
	rate, p99 := produceFor(rules(rule("user", KindProduce, 5e6)))
	if math.Abs(rate/5e6-1) > 0.01 || p99 > 1100*time.Microsecond { // one greedy request takes 1 ms
		t.Errorf("the greedy client gets %.0f B/s of 5 MB/s, and the modest one waits %v", rate, p99)
	}
}

func TestConsumersShareAQuotaFairly(t *testing.T) {
	l, limit := NewLimiter(defaults), Limit{Kind: KindFetch, Rate: 3000}
	conns := []*connection{{interval: time.Millisecond, next: start}, {interval: 5 * time.Millisecond, next: start}}
	for c := conns[0]; c.next.Sub(start) < 1000*time.Second; c = earliest(conns) {
		bytes, delay := l.FetchAllowance(c.next, limit, uint64(slices.Index(conns, c)))
		l.Charge(c.next, limit, float64(bytes))
		c.bytes, c.next = c.bytes+bytes, c.next.Add(delay+c.interval)
	}
	for i, c := range conns {
		if math.Abs(float64(c.bytes)/1.5e6-1) > 0.05 {
			t.Errorf("consumer %d got %d bytes, want half of 3 MB", i, c.bytes)
		}
	}
}

func TestManyClientIDsUseBoundedMemory(t *testing.T) {
	l, r := NewLimiter(defaults), rules(rule("client-id", KindProduce, 1))
	charge := func(now time.Time, id int) time.Duration {
		limit, _ := r.ClientLimit(KindProduce, "", strconv.Itoa(id))
		return l.Charge(now, limit, 5)
	}
	for id := range maxBuckets + 10 {
		charge(start, id)
	}
	if n := len(l.meters[KindProduce].buckets); n > maxBuckets+1 || charge(start, -1) == 0 {
		t.Errorf("%d buckets, or further clients are not limited", n)
	}
	charge(start.Add(2*time.Minute), 0)
	if len(l.meters[KindProduce].buckets) != 1 {
		t.Error("drained buckets are kept")
	}
	if n := testing.AllocsPerRun(100, func() { charge(start, 0) }); n > 0 {
		t.Errorf("a charge allocates %v times", n)
	}
}

func TestInvalidQuotasAreRejected(t *testing.T) {
	for _, entity := range []string{"", "group=g", "user user=a", "user ip"} {
		if _, err := NewEntity(parts(entity)); !errors.Is(err, ErrInvalid) {
			t.Errorf("entity %q: %v", entity, err)
		}
	}
	for _, q := range []Rule{
		rule("user=", KindProduce, 1), rule("ip=web", KindConnection, 1), rule("ip", KindProduce, 1), rule("user", KindConnection, 1),
		rule("user", KindFetch, 0), rule("user", KindFetch, 1.5), rule("user", KindRequest, math.NaN()), rule("user", KindRequest, math.Inf(1)),
	} {
		if err := ValidateRule(q); !errors.Is(err, ErrInvalid) {
			t.Errorf("%+v: %v", q, err)
		}
	}
}
