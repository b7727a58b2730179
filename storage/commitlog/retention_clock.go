package commitlog

import "time"

// The caller passes retention and compaction the expiry time: the clock by which records expire. It
// can lag by years while a broker's clock is suspect. So it only decides what has expired; write
// times, segment rolls and delays use the wall clock.

// wallClockAtLeast returns the wall clock, or the expiry time if that is later.
func (s *state) wallClockAtLeast(expiry time.Time) time.Time {
	if wall := s.o.Wall(); wall.After(expiry) {
		return wall
	}
	return expiry
}

// excludeDowntime returns the expiry time for state that this broker has timestamped itself and
// keeps for the duration term, such as producers and tombstones. The time during which the cluster
// was down, and no client could use that state, does not count; see Options.ExpiryCutoff.
func (s *state) excludeDowntime(expiry time.Time, term time.Duration) time.Time {
	if s.o.ExpiryCutoff == nil {
		return expiry
	}
	return s.o.ExpiryCutoff(term).Add(term)
}
