// Package fairshare prevents one principal from exhausting a resource that all principals share,
// such as a broker's streams or the schema registry's storage.
//
// Until the limit is reached, any principal may acquire more. Beyond the limit there is a reserve
// of a quarter of the limit, which is available only to principals that hold at most a sixteenth of
// the limit. However much one principal acquires, the others therefore still get a share, and the
// total stays bounded.
//
// Dividing the limit itself would be simpler. However, in many clusters one principal does all the
// work, and a cluster without authentication has only one. Such a principal can still use the whole
// limit.
package fairshare

import "sync"

// PerPrincipalLimit returns how much a principal may hold once the limit is reached.
func PerPrincipalLimit(limit int) int { return max(1, limit/16) }

// Usage records how much of a resource each principal holds. The zero value is empty. It is not
// safe for concurrent use.
type Usage struct {
	total int
	held  map[string]int
	// largest is the largest amount that a single call has added. The addition that crosses the
	// limit may overshoot it by nearly that much, and the overshoot must not consume the reserve.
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

// Total returns the amount that all principals hold together.
func (l *Usage) Total() int { return l.total }

// Allows reports whether a principal may acquire n more.
func (l *Usage) Allows(principal string, n, limit int) bool {
	reserve := max(1, limit/4) + l.largest - 1
	return n <= 0 || l.total < limit || l.total+n <= limit+reserve && l.held[principal]+n <= PerPrincipalLimit(limit)
}

// Slots limits a resource that is acquired and released one unit at a time, such as streams. It is
// safe for concurrent use.
type Slots struct {
	Limit int

	mu    sync.Mutex
	usage Usage
}

// TryAcquire acquires a slot if the principal may have one more, and reports whether it did. The
// caller must then call Release.
func (s *Slots) TryAcquire(principal string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	allowed := s.usage.Allows(principal, 1, s.Limit)
	if allowed {
		s.usage.Add(principal, 1)
	}
	return allowed
}

// Release frees a slot of the principal.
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
