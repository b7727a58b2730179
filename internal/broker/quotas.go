package broker

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/quota"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol"
)

const (
	// maxRejectionDelay is how long a connection over its address's quota is held before it is
	// reset, which slows down reconnects.
	maxRejectionDelay = time.Second
	// maxAdmissionDelay bounds how long a connection waits for max.connection.creation.rate;
	// clients time out after this long.
	maxAdmissionDelay = 30 * time.Second
	// maxControlCharge caps the handler time of requests that may wait for the metadata log, since waiting costs no CPU.
	maxControlCharge = 2 * time.Millisecond
)

var errMutationQuota = errors.New("the controller_mutation_rate quota is exceeded")

// Quotas enforces client quotas and connection rates, and implements protocol.Quotas. A request to which no quota applies
// takes no lock. Handlers may use a nil Quotas, which limits nothing.
type Quotas struct {
	state           func() *metadata.Security
	limiter         *quota.Limiter
	connectionRates atomic.Pointer[map[string]int32]
	throttled       *prometheus.CounterVec
	replays         *coldReadQuota

	index    atomic.Pointer[quotaIndex]
	indexing sync.Mutex
}

type quotaIndex struct {
	source metadata.SecurityTable[metadata.Quota]
	rules  *quota.Rules
}

// NewQuotas returns a Quotas that enforces the quotas in the security metadata that state returns.
func NewQuotas(c config.Quotas, state func() *metadata.Security, r prometheus.Registerer) *Quotas {
	q := &Quotas{state: state, limiter: quota.NewLimiter(c), throttled: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "karst_quota_throttle_seconds_total", Help: "Throttle time imposed on clients, by quota.",
	}, []string{"quota"})}
	q.index.Store(&quotaIndex{rules: quota.NewRules(nil)})
	q.SetConnectionRates(c.ConnectionRates)
	q.replays = newColdReadQuota()
	r.MustRegister(q.throttled, q.replays.throttled)
	return q
}

// SetConnectionRates changes max.connection.creation.rate; see config.Quotas.
func (q *Quotas) SetConnectionRates(rates map[string]int32) { q.connectionRates.Store(&rates) }

func (q *Quotas) rules() *quota.Rules {
	if index := q.index.Load(); index.source == q.state().Quotas {
		return index.rules
	}
	q.indexing.Lock()
	defer q.indexing.Unlock()
	if source := q.state().Quotas; q.index.Load().source != source {
		var all []quota.Rule
		for r := range source.All() {
			all = append(all, quota.Rule(r))
		}
		q.index.Store(&quotaIndex{source, quota.NewRules(all)})
	}
	return q.index.Load().rules
}

func (q *Quotas) hasNoClientQuotas() bool { return q == nil || q.state().Quotas.Len() == 0 }

func (q *Quotas) limit(c *protocol.Call, k quota.Kind) (quota.Limit, bool) {
	if q.hasNoClientQuotas() {
		return quota.Limit{}, false
	}
	return q.rules().ClientLimit(k, strings.TrimPrefix(c.Identity().Principal, "User:"), c.ClientID())
}

// charge records usage if a quota applies, and returns the delay that is due.
func (q *Quotas) charge(c *protocol.Call, k quota.Kind, amount float64) (delay time.Duration, applies bool) {
	limit, ok := q.limit(c, k)
	if !ok {
		return 0, false
	}
	return q.limiter.Charge(time.Now(), limit, amount), true
}

func (q *Quotas) throttle(c *protocol.Call, k quota.Kind, d time.Duration) {
	if d > 0 {
		c.Throttle(d)
		q.throttled.WithLabelValues(k.String()).Add(d.Seconds())
	}
}

// Admit rejects a connection that exceeds its address's quota, and delays one that exceeds the
// connection rate of its listener or of the broker.
func (q *Quotas) Admit(ctx context.Context, listener string, host netip.Addr) bool {
	if limit, ok := q.rules().HostLimit(host); ok && !q.admitConnection(ctx, limit, 0) {
		return false
	}
	for _, name := range [...]string{listener, ""} {
		// With a rate of 0 Kafka still admits one connection a second.
		rate, ok := (*q.connectionRates.Load())[name]
		if ok && !q.admitConnection(ctx, quota.ListenerLimit(name, float64(max(rate, 1))), maxAdmissionDelay) {
			return false
		}
	}
	return true
}

func (q *Quotas) admitConnection(ctx context.Context, limit quota.Limit, maxWait time.Duration) bool {
	now := time.Now()
	delay := q.limiter.Charge(now, limit, 1)
	if delay == 0 {
		return true
	}
	rejected := delay > maxWait
	if rejected {
		q.limiter.Charge(now, limit, -1)
		delay = min(delay, maxRejectionDelay)
	}
	q.throttled.WithLabelValues(limit.Kind.String()).Add(delay.Seconds())
	return timeutil.Sleep(ctx.Done(), delay) && !rejected
}

// Begin charges the bytes of a Produce, whatever its outcome, and throttles a client that has used up its handler time.
func (q *Quotas) Begin(c *protocol.Call) (timed bool) {
	if q.hasNoClientQuotas() {
		return false
	}
	switch kmsg.Key(c.Key()) {
	case kmsg.ApiVersions, kmsg.SASLHandshake, kmsg.SASLAuthenticate:
		return false // unauthenticated clients share one user, so one could block the others
	case kmsg.Produce:
		delay, _ := q.charge(c, quota.KindProduce, float64(c.RequestSize()))
		q.throttle(c, quota.KindProduce, delay)
	}
	delay, timed := q.charge(c, quota.KindRequest, 0)
	q.throttle(c, quota.KindRequest, delay)
	return timed
}

// RecordHandlerTime charges handler time, which delays the client's next request.
func (q *Quotas) RecordHandlerTime(c *protocol.Call, d time.Duration) {
	switch kmsg.Key(c.Key()) {
	case kmsg.Produce, kmsg.Fetch, kmsg.ListOffsets, kmsg.Metadata:
	default:
		d = min(d, maxControlCharge)
	}
	q.charge(c, quota.KindRequest, 100*d.Seconds())
}

// fetchAllowance lowers the size limit of a fetch to the client's quota. A throttled fetch must get
// an immediate response without records.
func (q *Quotas) fetchAllowance(c *protocol.Call, maxBytes int) (allowed int, throttled bool) {
	limit, ok := q.limit(c, quota.KindFetch)
	if !ok {
		return maxBytes, false
	}
	allowed, delay := q.limiter.FetchAllowance(time.Now(), limit, c.Conn().ID)
	q.throttle(c, quota.KindFetch, delay)
	return min(allowed, maxBytes), delay > 0
}

// chargeFetchedBytes charges the record bytes of a fetch response.
func (q *Quotas) chargeFetchedBytes(c *protocol.Call, bytes int) {
	q.charge(c, quota.KindFetch, float64(bytes))
}

// mutationQuota applies controller_mutation_rate to one request (KIP-599). Partitions are reserved
// before the change, so that concurrent requests see each other, and refunded if it fails.
type mutationQuota struct {
	quotas   *Quotas
	call     *protocol.Call
	strict   bool // the version can report a rejection; older ones are served and then throttled
	rejected bool
	reserved map[string]float64 // by topic
}

func (q *Quotas) mutations(c *protocol.Call, strictFrom int16, validateOnly bool) *mutationQuota {
	if validateOnly {
		q = nil
	}
	return &mutationQuota{quotas: q, call: c, strict: c.Version() >= strictFrom, reserved: map[string]float64{}}
}

// reserve charges the partitions of one topic's change. It admits a change of any size while some
// budget is left.
func (m *mutationQuota) reserve(topic string, partitions int) error {
	delay, applies := m.quotas.charge(m.call, quota.KindMutation, 0)
	switch {
	case !applies || partitions <= 0:
		return nil
	case delay > 0 && m.strict:
		m.rejected = true
		return errMutationQuota
	}
	m.reserved[topic] = float64(min(partitions, controller.MaxPartitionsPerRequest))
	m.quotas.charge(m.call, quota.KindMutation, m.reserved[topic])
	return nil
}

// recordOutcome records the outcome of a topic's change. If it succeeded, its partitions stay
// charged.
func (m *mutationQuota) recordOutcome(topic string, err error) {
	if err == nil {
		delete(m.reserved, topic)
	}
}

// finish refunds the partitions of the changes that did not succeed, and sets the throttle time.
// Call it before the reply.
func (m *mutationQuota) finish() {
	var refund float64
	for _, partitions := range m.reserved {
		refund += partitions
	}
	delay, _ := m.quotas.charge(m.call, quota.KindMutation, -refund)
	if m.rejected || !m.strict {
		m.quotas.throttle(m.call, quota.KindMutation, delay)
	}
}

// chargeAutoCreate charges a topic that Metadata or a streams heartbeat creates, and returns false
// if the budget is used up.
func (q *Quotas) chargeAutoCreate(c *protocol.Call, partitions int32) bool {
	return q.mutations(c, 0, false).reserve("", int(partitions)) == nil
}
