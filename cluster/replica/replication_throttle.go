package replica

import (
	"math"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/ratelimit"
)

// Throttles keep a replica that is catching up, usually in a reassignment, from taking the
// bandwidth that clients need. There are two independent kinds: Kafka's throttled.rate and
// throttled.replicas settings (KIP-73), and the throttle that belongs to a reassignment
// (metadata.ReassignmentThrottle). Each kind has one rate limiter for the bytes that this broker sends, and one for
// those that it fetches.
//
// ISR members are never delayed, because producers wait for them. A throttle never sleeps on the
// connection, which other partitions share. The leader leaves the partition out of its responses
// for a while, and the follower leaves it out of its requests. A rate therefore holds only on
// average: a new replica gets its first fetch in full, and the follower then waits until the rate
// has covered it. A throttled follower does not let its leader send ahead.
const (
	throttleBurst    = time.Second
	minThrottleDelay = 10 * time.Millisecond
)

// chargeThrottle counts n transferred bytes, and returns the delay before the next transfer, or 0.
func chargeThrottle(p *ratelimit.Limiter, n int, now time.Time) time.Duration {
	if delay := p.Take(int64(n), now); delay > 0 {
		return max(delay, minThrottleDelay)
	}
	return 0
}

// throttledReplicas is the parsed value of leader.replication.throttled.replicas or
// follower.replication.throttled.replicas: the replicas of a topic that are throttled.
type throttledReplicas struct {
	all   bool
	pairs []throttledReplica
}

type throttledReplica struct {
	partition int32
	broker    metadata.BrokerID
}

// parseThrottled parses "*" or a list of partition:broker pairs. It skips anything else, since the
// setting was validated when it was set.
func parseThrottled(list []string) throttledReplicas {
	var t throttledReplicas
	for _, s := range list {
		if s == "*" {
			return throttledReplicas{all: true}
		}
		for i := range len(s) {
			if s[i] != ':' {
				continue
			}
			partition, err1 := strconv.ParseInt(s[:i], 10, 32)
			broker, err2 := strconv.ParseInt(s[i+1:], 10, 32)
			if err1 == nil && err2 == nil {
				t.pairs = append(t.pairs, throttledReplica{int32(partition), metadata.BrokerID(broker)})
			}
		}
	}
	return t
}

func (t *throttledReplicas) has(partition int32, broker metadata.BrokerID) bool {
	return t.all || slices.Contains(t.pairs, throttledReplica{partition, broker})
}

// The names of the broker settings for the throttle rates.
const (
	leaderRate   = "leader.replication.throttled.rate"
	followerRate = "follower.replication.throttled.rate"
)

// applyThrottleRates sets this broker's throttle rates from its settings in the image.
func (s *Set) applyThrottleRates(im *metadata.Image) {
	l := s.ConfigLayers(im, "")
	read := func(name string) int64 {
		for _, layer := range []map[string]string{l.Broker, l.ClusterDefault, l.Static} {
			if v, ok := layer[name]; ok {
				if n, err := strconv.ParseInt(v, 10, 64); err == nil {
					return n
				}
			}
		}
		return math.MaxInt64
	}
	s.env.leaderThrottle.SetRate(float64(read(leaderRate)))
	s.env.followerThrottle.SetRate(float64(read(followerRate)))
}

// reassignmentThrottles limits the reassignments that have a throttle of their own (metadata.ReassignmentThrottle). Its
// rate limiters are separate from those of Kafka's settings, so neither kind of throttle changes
// the other.
type reassignmentThrottles struct {
	all                atomic.Pointer[map[metadata.PartitionID]metadata.ReassignmentThrottle] // nil: there are none
	leading, following ratelimit.Limiter
}

// loadFromImage loads the throttles of reassignments from the metadata image. If their rates
// differ, the lowest applies to all.
func (m *reassignmentThrottles) loadFromImage(im *metadata.Image) {
	all := metadata.ThrottlesOf(im)
	if len(all) == 0 {
		m.all.Store(nil)
		return
	}
	rate := int64(math.MaxInt64)
	for _, p := range all {
		rate = min(rate, p.BytesPerSecond)
	}
	m.leading.SetRate(float64(rate))
	m.following.SetRate(float64(rate))
	m.all.Store(&all)
}

// isThrottledReassignment reports whether a throttled reassignment is adding the follower, and the follower
// is not in sync yet.
func (p *Partition) isThrottledReassignment(follower metadata.BrokerID) bool {
	all := p.env.reassignmentThrottles.all.Load()
	if all == nil {
		return false
	}
	meta := &p.role.Load().meta
	return slices.Contains(meta.Adding, follower) && !slices.Contains(meta.ISR, follower) &&
		(*all)[metadata.PartitionID{Topic: p.topic.id, Partition: p.index}].AppliesTo(meta)
}

// isThrottledLeader reports whether Kafka's settings throttle this broker as the leader.
func (p *Partition) isThrottledLeader() bool {
	return p.env.leaderThrottle.IsLimited() && p.Settings().leaderThrottled.has(p.index, p.env.self)
}

// throttleDelay returns how long the leader must hold records back from a throttled follower
// outside the ISR, or 0.
func (p *Partition) throttleDelay(follower metadata.BrokerID, isr []metadata.BrokerID) (delay time.Duration) {
	if p.isThrottledLeader() && !slices.Contains(isr, follower) {
		delay = chargeThrottle(&p.env.leaderThrottle, 0, p.env.mono())
	}
	if p.isThrottledReassignment(follower) {
		delay = max(delay, chargeThrottle(&p.env.reassignmentThrottles.leading, 0, p.env.mono()))
	}
	return delay
}

// countSent charges n bytes that were sent to a follower to the throttles that apply. Bytes for
// the ISR count too, as in Kafka. But nothing slows them, so they add only to a short debt: a long
// one would hold back the other followers long after the writes have ended.
func (p *Partition) countSent(follower metadata.BrokerID, n int) {
	if p.isThrottledLeader() {
		throttle, now := &p.env.leaderThrottle, p.env.mono()
		if !slices.Contains(p.role.Load().meta.ISR, follower) || throttle.Take(0, now) < ratelimit.MaxDelay {
			throttle.Take(int64(n), now)
		}
	}
	if p.isThrottledReassignment(follower) {
		p.env.reassignmentThrottles.leading.Take(int64(n), p.env.mono())
	}
}

// isThrottledFollower reports whether Kafka's settings throttle this broker as a follower.
func (p *Partition) isThrottledFollower() bool {
	return p.env.followerThrottle.IsLimited() && p.Settings().followerThrottled.has(p.index, p.env.self) &&
		!slices.Contains(p.role.Load().meta.ISR, p.env.self)
}

// fetchDelay charges n fetched bytes to the throttles that apply. It returns how long this broker,
// as a follower outside the ISR, must wait for them or for its disk before it fetches the partition
// again, or 0.
func (p *Partition) fetchDelay(n int) (delay time.Duration) {
	if p.isThrottledFollower() {
		delay = chargeThrottle(&p.env.followerThrottle, n, p.env.mono())
	}
	if p.isThrottledReassignment(p.env.self) {
		delay = max(delay, chargeThrottle(&p.env.reassignmentThrottles.following, n, p.env.mono()))
	}
	if !slices.Contains(p.role.Load().meta.ISR, p.env.self) && p.env.outrunsDisk(p.log) {
		delay = max(delay, minThrottleDelay)
	}
	return delay
}
