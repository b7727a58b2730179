package placement

import "slices"

// busyTraffic is the traffic, in bytes per second, above which traffic matters for the choice of leaders.
const busyTraffic = 256 << 10

// spreadLeaders chooses the preferred leaders. That only reorders replicas, and copies no data.
func (s *state) spreadLeaders() {
	led := make([]int64, len(s.brokers))
	for i := range s.parts {
		for _, b := range leaderOf(&s.parts[i]) {
			led[b]++
		}
	}
	x := &spreader{
		canMove: s.mayLead, choices: 4, load: led,
		move: func(p *part, from, to int) {
			p.setPreferredLeader(to)
			led[from], led[to] = led[from]-1, led[to]+1
		},
		rank: func(p *part, _, _ int) int64 { return int64(oneIf(slices.Equal(p.current, p.origin))) },
	}
	x.prepare(s.open)
	for i := range s.topics {
		if t := &s.topics[i]; len(t.parts) > 1 {
			x.spread(t, leaderOf)
		}
	}
	s.evenLeaders(led)
}

func leaderOf(p *part) []int { return p.current[:min(1, len(p.current))] }

func (p *part) setPreferredLeader(b int) {
	at := slices.Index(p.current, b)
	p.current[0], p.current[at] = p.current[at], p.current[0]
}

// mayLead reports whether the preferred leadership of p may pass between two brokers. A leader
// whose replica stays is only replaced if the goal is at least GoalSpreadTopics.
func (s *state) mayLead(p *part, from, to int) bool {
	keeps := s.Goal < GoalSpreadTopics && len(p.origin) > 0 && from == p.origin[0]
	return !p.Fixed && !keeps && from < s.open && to < s.open && p.isOn(to)
}

// evenLeaders balances the preferred leaderships over all topics. It balances their traffic if that
// differs by a quarter, and their number if that does not unbalance the traffic. A broker only
// loses a leadership of a topic of which it leads more partitions than the receiver, so each topic
// stays as evenly spread as it is.
func (s *state) evenLeaders(led []int64) {
	weight := func(p *part) int64 { return int64(oneIf(p.Traffic >= busyTraffic)) * p.Traffic }
	traffic, count := make([]int64, len(s.brokers)), make([]int, len(s.brokers))
	for i := range s.parts {
		for _, b := range leaderOf(&s.parts[i]) {
			traffic[b] += weight(&s.parts[i])
		}
	}
	helps := func(w int64, from, to int) bool {
		after := traffic[to] + w
		return w > 0 && traffic[from] > after+after/4 || led[from] > led[to]+1 && (w == 0 || traffic[from] >= after)
	}
	for again := true; again; {
		again = false
		for _, t := range s.topics {
			clear(count)
			for i := range t.parts {
				for _, b := range leaderOf(&t.parts[i]) {
					count[b]++
				}
			}
			for i := range t.parts {
				p := &t.parts[i]
				for at := 1; at < len(p.current); at++ {
					w, from, to := weight(p), p.current[0], p.current[at]
					if count[from] > count[to] && helps(w, from, to) && s.mayLead(p, from, to) {
						p.setPreferredLeader(to)
						traffic[from], led[from], count[from] = traffic[from]-w, led[from]-1, count[from]-1
						traffic[to], led[to], count[to] = traffic[to]+w, led[to]+1, count[to]+1
						again = true
					}
				}
			}
		}
	}
}
