package replica

import (
	"math"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/pace"
)

// A broker limits its replication traffic, usually that of moves, with a pacer for each direction.
// ISR members are never throttled, because producers wait for them (KIP-73).
const (
	throttleBurst = time.Second
	shortestPause = 10 * time.Millisecond
)

// throttlePause counts n transferred bytes and returns the pause before the next transfer, or 0.
func throttlePause(p *pace.Pacer, n int, now time.Time) time.Duration {
	if pause := p.Take(int64(n), now); pause > 0 {
		return max(pause, shortestPause)
	}
	return 0
}

// throttled is which replicas of a topic are slowed: from leader.replication.throttled.replicas or the follower's.
type throttled struct {
	all   bool
	pairs []throttledReplica
}

type throttledReplica struct {
	partition int32
	broker    metadata.BrokerID
}

// parseThrottled reads "*" or partition:broker pairs; what is neither was refused when it was set.
func parseThrottled(list []string) throttled {
	var t throttled
	for _, s := range list {
		if s == "*" {
			return throttled{all: true}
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

func (t *throttled) has(partition int32, broker metadata.BrokerID) bool {
	return t.all || slices.Contains(t.pairs, throttledReplica{partition, broker})
}

// The rates, as brokers' settings.
const (
	leaderRate   = "leader.replication.throttled.rate"
	followerRate = "follower.replication.throttled.rate"
)

// rates reads this broker's rates from the image.
func (s *Set) rates(im *metadata.Image) {
	l := s.Layers(im, "")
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

// moveThrottles throttles the moves that have a metadata.Pace. Its pacers are apart from those of
// Kafka's settings, so neither throttle changes the other.
type moveThrottles struct {
	all                atomic.Pointer[map[metadata.PartitionID]metadata.Pace] // nil: there are none
	leading, following pace.Pacer
}

// read takes the paces from the image. Where their rates differ, the lowest counts.
func (m *moveThrottles) read(im *metadata.Image) {
	all := metadata.PacesOf(im)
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

// isThrottledMove reports whether a paced move adds the follower, which is not in sync yet.
func (p *Partition) isThrottledMove(follower metadata.BrokerID) bool {
	all := p.env.moveThrottles.all.Load()
	if all == nil {
		return false
	}
	meta := &p.role.Load().meta
	return slices.Contains(meta.Adding, follower) && !slices.Contains(meta.ISR, follower) &&
		(*all)[metadata.PartitionID{Topic: p.topic.id, Partition: p.index}].Governs(meta)
}

// leadsThrottled reports whether Kafka's settings throttle this broker as the leader.
func (p *Partition) leadsThrottled() bool {
	return p.env.leaderThrottle.Limits() && p.Settings().leaderThrottled.has(p.index, p.env.self)
}

// throttleDelay is how long a throttled follower outside of the ISR must wait for records; 0: it need not.
func (p *Partition) throttleDelay(follower metadata.BrokerID, isr []metadata.BrokerID) (pause time.Duration) {
	if p.leadsThrottled() && !slices.Contains(isr, follower) {
		pause = throttlePause(&p.env.leaderThrottle, 0, p.env.mono())
	}
	if p.isThrottledMove(follower) {
		pause = max(pause, throttlePause(&p.env.moveThrottles.leading, 0, p.env.mono()))
	}
	return pause
}

// countSent counts bytes that a follower was sent.
func (p *Partition) countSent(follower metadata.BrokerID, n int) {
	if p.leadsThrottled() {
		p.env.leaderThrottle.Take(int64(n), p.env.mono())
	}
	if p.isThrottledMove(follower) {
		p.env.moveThrottles.leading.Take(int64(n), p.env.mono())
	}
}

// fetchDelay counts n fetched bytes. It returns how long this broker, as a throttled follower
// outside of the ISR, must wait before it fetches more; 0: it need not.
func (p *Partition) fetchDelay(n int) (pause time.Duration) {
	if p.env.followerThrottle.Limits() && p.Settings().followerThrottled.has(p.index, p.env.self) &&
		!slices.Contains(p.role.Load().meta.ISR, p.env.self) {
		pause = throttlePause(&p.env.followerThrottle, n, p.env.mono())
	}
	if p.isThrottledMove(p.env.self) {
		pause = max(pause, throttlePause(&p.env.moveThrottles.following, n, p.env.mono()))
	}
	return pause
}
