package commitlog

import "time"

// Retention and compaction are given the time by which records expire. That time can stand years
// behind while a clock is in doubt, so nothing is dated, rolled or delayed by it.

// wallClockAtLeast returns the wall clock, which is never behind the time of expiry.
func (s *state) wallClockAtLeast(expiry time.Time) time.Time {
	if wall := s.o.Wall(); wall.After(expiry) {
		return wall
	}
	return expiry
}

// excludeDowntime returns the time of expiry for what this broker has dated and keeps for term, less
// the time in which no client could use it; see Options.Cutoff.
func (s *state) excludeDowntime(expiry time.Time, term time.Duration) time.Time {
	if s.o.ExpiryCutoff == nil {
		return expiry
	}
	return s.o.ExpiryCutoff(term).Add(term)
}
