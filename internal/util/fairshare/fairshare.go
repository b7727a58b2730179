// Package fairshare keeps one principal from using up what all principals share, such as a broker's
// streams or the registry's space.
//
// Until the limit is reached, anybody may take more. Beyond it there is a reserve of a quarter of
// the limit, which serves only principals that hold at most a sixteenth. So whatever one principal
// takes, the others still get a share, and the sum stays bounded. Dividing the limit itself would
// be simpler, but many clusters have one principal that does all the work, and those without logins
// have no second one. Such a principal keeps the whole limit.
package fairshare

import "sync"

// PerPrincipal returns how much a principal may hold once the limit is reached.
func PerPrincipal(limit int) int { return max(1, limit/16) }

// Usage records how much each principal holds. The zero value is empty. It is not safe for
// concurrent use.
type Usage struct {
	total int
	held  map[string]int
	// largest is the most that was added at once. The addition that passes the limit may pass it by
	// nearly that much, which must not use up the reserve.
	largest int
}

// Add records that a principal holds n more, or less if n is negative.
func (l *Usage) Add(principal string, n int) {
	if l.held == nil {
		l.held = map[string]int{}
	}
	l.total, l.largest = l.total+n, max(l.largest, n)
	if l.held[principal] += n; l.held[principal] == 0 {
		delete(l.held, principal)
	}
}

// Total returns what all principals hold.
func (l *Usage) Total() int { return l.total }

// Allows reports whether a principal may take n more.
func (l *Usage) Allows(principal string, n, limit int) bool {
	reserve := max(1, limit/4) + l.largest - 1
	return n <= 0 || l.total < limit || l.total+n <= limit+reserve && l.held[principal]+n <= PerPrincipal(limit)
}

// Slots is a Usage for things that are held for a while, such as streams. It is safe for
// concurrent use.
type Slots struct {
	Limit int

	mu    sync.Mutex
	usage Usage
}

// TryAcquire takes a slot, if the principal may have one more. The caller must give it back by Release.
func (s *Slots) TryAcquire(principal string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	allowed := s.usage.Allows(principal, 1, s.Limit)
	if allowed {
		s.usage.Add(principal, 1)
	}
	return allowed
}

// Release gives a slot back.
func (s *Slots) Release(principal string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.usage.Add(principal, -1)
}

// InUse returns the number of slots that are held.
func (s *Slots) InUse() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.usage.Total()
}
