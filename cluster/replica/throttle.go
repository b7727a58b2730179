package replica

import (
	"math"
	"slices"
	"strconv"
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
	s.env.leading.SetRate(float64(read(leaderRate)))
	s.env.following.SetRate(float64(read(followerRate)))
}

// throttleDelay is how long a throttled follower outside of the ISR must wait for records; 0: it need not.
func (p *Partition) throttleDelay(follower metadata.BrokerID, isr []metadata.BrokerID) time.Duration {
	t := &p.env.leading
	if !t.Limits() || slices.Contains(isr, follower) || !p.Settings().leaderThrottled.has(p.index, p.env.self) {
		return 0
	}
	return throttlePause(t, 0, p.env.mono())
}

// isThrottled reports whether this broker, as a follower outside of the ISR, is throttled.
func (p *Partition) isThrottled() bool {
	return p.env.following.Limits() && p.Settings().followerThrottled.has(p.index, p.env.self) &&
		!slices.Contains(p.role.Load().meta.ISR, p.env.self)
}
