package rest

import (
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
)

// A broker serves a request that exceeds a quota, and returns a throttle time for which the client
// should wait. HTTP clients do not honour throttle times, so their next requests get 429 during
// that time.

// anyRequest stands for all requests but Produce and Fetch. Only the quota of request time
// throttles those, and that quota applies to every HTTP call.
const anyRequest = kmsg.Metadata

type throttleKey struct {
	principal string
	request   kmsg.Key
}

type throttles struct {
	mu     sync.Mutex
	until  map[throttleKey]time.Time
	quotas metadata.SecurityTable[metadata.Quota] // the quotas that caused the throttles; a change clears them
}

func (s *Service) throttle(principal string, request kmsg.Key, delay time.Duration) {
	if request != kmsg.Produce && request != kmsg.Fetch {
		request = anyRequest
	}
	t, now, quotas := &s.throttles, time.Now(), s.o.Security().Quotas
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.until == nil || t.quotas != quotas {
		t.until, t.quotas = map[throttleKey]time.Time{}, quotas
	}
	maps.DeleteFunc(t.until, func(_ throttleKey, until time.Time) bool { return until.Before(now) })
	if key := (throttleKey{principal, request}); now.Add(delay).After(t.until[key]) {
		t.until[key] = now.Add(delay)
	}
}

// throttleTimeLeft returns how long a quota makes the user wait before sending a request of the
// given API.
func (c *call) throttleTimeLeft(request kmsg.Key) time.Duration {
	t, quotas := &c.s.throttles, c.s.o.Security().Quotas
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.quotas != quotas {
		return 0
	}
	own, all := t.until[throttleKey{c.user.Principal, request}], t.until[throttleKey{c.user.Principal, anyRequest}]
	return max(0, time.Until(own), time.Until(all))
}

func (c *call) checkQuota(request kmsg.Key) error {
	delay := c.throttleTimeLeft(request)
	if delay == 0 {
		return nil
	}
	e := apiErrorf(http.StatusTooManyRequests, "%s has exceeded a quota, so the request was not processed; try again in %v",
		c.user.Principal, delay.Round(time.Millisecond))
	e.retryAfter = delay
	return e
}
