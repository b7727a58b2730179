package link

import "time"

// Refused peers retry many times a second, so warnings about them are limited.
const (
	warnInterval = 10 * time.Second
	maxWarnings  = 32 // distinct warnings that are logged in one interval
)

// warnOnce logs a warning unless it was logged in this interval.
func (l *Transport) warnOnce(text string, err error) {
	key := text + err.Error()
	l.mu.Lock()
	if time.Since(l.mu.warnedSince) >= warnInterval {
		l.mu.warnedSince, l.mu.warned = time.Now(), map[string]bool{}
	}
	warn := !l.mu.warned[key] && len(l.mu.warned) < maxWarnings
	if warn {
		l.mu.warned[key] = true
	}
	l.mu.Unlock()
	if warn {
		l.o.Logger.Warn(text, "err", err)
	}
}
