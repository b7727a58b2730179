package control

import "time"

// pollThrottle keeps polls from overloading a source that is slow to describe its topics.
type pollThrottle struct{ last time.Duration }

// delayAfter returns the least pause after a poll that took so long. It goes by the quicker of the
// last two polls: one that has waited for a hung broker says nothing about the source's load, and a
// long pause would hide the source's changes just after it has recovered.
func (p *pollThrottle) delayAfter(took time.Duration) time.Duration {
	const factor = 4
	usual := min(p.last, took)
	p.last = took
	return factor * usual
}
