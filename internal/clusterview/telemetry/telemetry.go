// Package telemetry receives the metrics that clients push (KIP-714), and keeps the last push of
// each client instance. Clients are asked for cumulative sums, so the last push is complete and a
// client may switch brokers.
package telemetry

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
)

// The errors with which a push is rejected.
var (
	ErrInvalidInstance     = errors.New("the client instance id is missing, has been terminated or belongs to another user")
	ErrSubscriptionChanged = errors.New("the telemetry subscription has changed")
	ErrPushTooEarly        = errors.New("the client pushed metrics again before its push interval had elapsed")
	ErrTooLarge            = errors.New("the metrics exceed telemetry.max.bytes")
	ErrUnknownCodec        = errors.New("the metrics use an unknown compression type")
	ErrMalformed           = errors.New("the metrics are not in OpenTelemetry (OTLP) format")
)

const (
	defaultInterval = 5 * time.Minute
	// maxStored bounds the memory for all pushes. Further pushes are accepted and dropped.
	maxStored = 8 << 20
	// maxPerSender is the part of maxStored that one principal on one host may use.
	maxPerSender = maxStored / 4
	// maxExpansion bounds a decompressed push, as a multiple of telemetry.max.bytes.
	maxExpansion = 8
)

// Client identifies the sender of a request.
type Client struct {
	Instance                                   uuid.UUID
	ID, Software, Version, Principal, Listener string
	Addr                                       netip.AddrPort
}

// PushedMetrics holds the metrics that a client instance pushed last. Brokers exchange it in gob as
// part of the cluster view, so its exported fields, and those of Client and Metric, must not be
// renamed.
type PushedMetrics struct {
	Client
	At      time.Time
	Metrics []Metric

	subscription int32
	expires      time.Time
	terminated   bool
	bytes        int
}

// Subscription specifies which metrics a client must push, and how often.
type Subscription struct {
	ID       int32
	Metrics  []string // prefixes of names
	Interval time.Duration
}

// rule is a subscription to client metrics (a client-metrics config resource).
type rule struct {
	*config.ClientMetrics
	patterns map[string]*regexp.Regexp // by selector; nil matches nothing
}

// Receiver accepts and stores the metrics that clients push. It is safe for concurrent use.
type Receiver struct {
	MaxBytes int32 // telemetry.max.bytes

	rules atomic.Pointer[[]rule]

	mu      sync.Mutex
	pushes  map[uuid.UUID]PushedMetrics
	bytes   int
	senders map[sender]int // the stored bytes of each sender
}

type sender struct {
	principal string
	host      netip.Addr
}

func (c Client) sender() sender { return sender{c.Principal, c.Addr.Addr()} }

// NewReceiver returns a Receiver without subscriptions.
func NewReceiver(maxBytes int32) *Receiver {
	r := &Receiver{MaxBytes: maxBytes, pushes: map[uuid.UUID]PushedMetrics{}, senders: map[sender]int{}}
	r.rules.Store(&[]rule{})
	return r
}

// UpdateSubscriptions replaces the subscriptions with those of a metadata image.
func (r *Receiver) UpdateSubscriptions(im *metadata.Image) {
	var rules []rule
	for resource := range im.ConfigResources() {
		if resource.Type != metadata.ResourceClientMetrics || len(im.Configs(resource)) == 0 {
			continue
		}
		one := rule{config.ParseClientMetrics(im.Configs(resource)), map[string]*regexp.Regexp{}}
		for _, match := range one.Match {
			selector, pattern, _ := strings.Cut(match, "=")
			one.patterns[strings.TrimSpace(selector)], _ = regexp.Compile("^(?:" + strings.TrimSpace(pattern) + ")$")
		}
		rules = append(rules, one)
	}
	r.rules.Store(&rules)
}

// HasSubscriptions reports whether any subscription to client metrics exists.
func (r *Receiver) HasSubscriptions() bool { return len(*r.rules.Load()) > 0 }

func (r rule) matches(c Client) bool {
	values := map[string]string{
		"client_instance_id": c.Instance.String(), "client_id": c.ID, "client_software_name": c.Software,
		"client_software_version": c.Version, "client_source_address": c.Addr.Addr().String(),
		"client_source_port": strconv.Itoa(int(c.Addr.Port())),
	}
	for selector, pattern := range r.patterns {
		if pattern == nil || !pattern.MatchString(values[selector]) {
			return false
		}
	}
	return true
}

// Subscription merges the subscriptions that match a client. Every broker computes the same id.
func (r *Receiver) Subscription(c Client) (s Subscription) {
	for _, rule := range *r.rules.Load() {
		if rule.matches(c) {
			s.Metrics = append(s.Metrics, rule.Metrics...)
			if s.Interval == 0 || rule.Interval < s.Interval {
				s.Interval = rule.Interval
			}
		}
	}
	s.Interval = cmp.Or(s.Interval, defaultInterval)
	slices.Sort(s.Metrics)
	if s.Metrics = slices.Compact(s.Metrics); slices.Contains(s.Metrics, "*") {
		s.Metrics = []string{""} // franz-go does not know "*"
	}
	s.ID = int32(crc32.ChecksumIEEE(fmt.Append(nil, c.Instance, s.Metrics, s.Interval)))
	return s
}

// PushRequest is a PushTelemetry request.
type PushRequest struct {
	Subscription int32
	Terminating  bool
	Compression  int8
	Data         []byte
}

// AcceptPush checks and stores a push.
func (r *Receiver) AcceptPush(now time.Time, c Client, req PushRequest) error {
	s := r.Subscription(c)
	r.mu.Lock()
	last := r.pushes[c.Instance]
	r.mu.Unlock()
	switch {
	case c.Instance.IsZero() || last.terminated || !last.At.IsZero() && last.Principal != c.Principal:
		return ErrInvalidInstance
	case req.Subscription != s.ID:
		return ErrSubscriptionChanged
	case !req.Terminating && last.subscription == s.ID && now.Sub(last.At) < s.Interval/2: // clients add jitter
		return ErrPushTooEarly
	case len(s.Metrics) == 0:
		return nil
	}
	metrics, err := r.read(req)
	if err != nil {
		return err
	}
	for _, old := range last.Metrics { // franz-go leaves out a sum that has not changed
		if strings.HasSuffix(old.Name, ".total") && len(metrics) < maxMetrics &&
			!slices.ContainsFunc(metrics, func(m Metric) bool { return m.Name == old.Name }) {
			metrics = append(metrics, old)
		}
	}
	r.store(PushedMetrics{
		Client: c, At: now, subscription: s.ID, expires: now.Add(max(time.Minute, 3*s.Interval)), terminated: req.Terminating,
		Metrics: slices.Clone(slices.DeleteFunc(metrics, func(m Metric) bool { return !s.covers(m.Name) })),
	})
	return nil
}

func (s Subscription) covers(name string) bool {
	return slices.ContainsFunc(s.Metrics, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

func (r *Receiver) read(req PushRequest) ([]Metric, error) {
	switch {
	case req.Compression < 0 || req.Compression > int8(batch.Zstd):
		return nil, ErrUnknownCodec
	case len(req.Data) > int(r.MaxBytes):
		return nil, ErrTooLarge
	case req.Compression == 0 || len(req.Data) == 0:
		return decode(req.Data)
	}
	data, err := batch.Decompress(nil, batch.Codec(req.Compression), req.Data, maxExpansion*int(r.MaxBytes))
	if err != nil {
		return nil, fmt.Errorf("%w: %s", ErrMalformed, err.Error())
	}
	return decode(data)
}

func (r *Receiver) store(p PushedMetrics) {
	const pushBytes, metricBytes = 320, 40
	p.bytes = pushBytes + len(p.ID) + len(p.Software) + len(p.Version) + len(p.Principal)
	for _, m := range p.Metrics {
		p.bytes += metricBytes + len(m.Name)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.removeLocked(p.Instance)
	if r.bytes+p.bytes <= maxStored && r.senders[p.sender()]+p.bytes <= maxPerSender {
		r.pushes[p.Instance] = p
		r.bytes += p.bytes
		r.senders[p.sender()] += p.bytes
	}
}

func (r *Receiver) removeLocked(instance uuid.UUID) {
	p := r.pushes[instance]
	delete(r.pushes, instance)
	r.bytes -= p.bytes
	if r.senders[p.sender()] -= p.bytes; r.senders[p.sender()] == 0 {
		delete(r.senders, p.sender())
	}
}

// LatestPushes returns the metrics of the instances that are still pushing, and frees expired ones.
// Call it periodically.
func (r *Receiver) LatestPushes(now time.Time) (all []PushedMetrics) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, p := range r.pushes {
		if now.After(p.expires) {
			r.removeLocked(id)
		} else if !p.terminated && len(p.Metrics) > 0 {
			all = append(all, p)
		}
	}
	return all
}
