package errorstats

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	maxDenialsPerUser, maxDenials = 64, 1024
	// denialTTL is how long a denial is listed after its last occurrence.
	denialTTL = time.Hour
)

// Permission is an operation on a resource that the ACLs did not allow.
type Permission struct {
	Operation, ResourceType int8 // the values of package acl
	Resource                string
	DenyACL                 string // the Deny ACL that matched; empty if no ACL matched
}

// ACLDenial describes the requests of one user that failed because of one missing permission.
// Unlike a Streak, it is listed from the first request, because many programs exit at that point.
type ACLDenial struct {
	Caller // of the last request, as are Groups and Request
	Permission
	Groups  []string // the user's groups, which ACLs can also name
	Request string
	Count   int64
	Ago     time.Duration // since the last request

	last time.Time
}

// denials holds the recent denials of each principal, the oldest first.
type denials struct {
	mu     sync.Mutex
	byUser map[string][]*ACLDenial
	total  int
}

// AddDenial records an authorization failure. It ignores clients that have not authenticated.
func (l *Counters) AddDenial(d ACLDenial) {
	if l == nil || d.Principal == "" {
		return
	}
	d.Resource, d.ClientID = strings.Clone(truncate(d.Resource, maxName)), printable(d.ClientID, maxName)
	d.Count, d.last = 1, l.now()
	t := &l.denials
	t.mu.Lock()
	defer t.mu.Unlock()
	own := t.byUser[d.Principal]
	same := slices.IndexFunc(own, func(old *ACLDenial) bool {
		return old.Operation == d.Operation && old.ResourceType == d.ResourceType && old.Resource == d.Resource
	})
	switch {
	case same >= 0:
		if d.last.Sub(own[same].last) < denialTTL {
			d.Count += own[same].Count
		}
		t.removeLocked(d.Principal, same)
	case len(own) == maxDenialsPerUser:
		t.removeLocked(d.Principal, 0)
	case t.total == maxDenials:
		t.removeLocked(t.userToEvictLocked(d.last), 0)
	}
	t.byUser[d.Principal] = append(t.byUser[d.Principal], &d)
	t.total++
}

// userToEvictLocked returns a user with an expired denial, or else the user with the most denials.
// A client that polls many resources therefore cannot evict the few entries of an application.
func (t *denials) userToEvictLocked(now time.Time) (user string) {
	var most []*ACLDenial
	for name, own := range t.byUser {
		switch {
		case now.Sub(own[0].last) >= denialTTL:
			return name
		case len(own) > len(most), len(own) == len(most) && own[0].last.Before(most[0].last):
			user, most = name, own
		}
	}
	return user
}

func (t *denials) removeLocked(user string, i int) {
	t.total--
	if t.byUser[user] = slices.Delete(t.byUser[user], i, i+1); len(t.byUser[user]) == 0 {
		delete(t.byUser, user)
	}
}

// Denials lists the recent denials, ordered by user and then from the oldest to the newest.
func (l *Counters) Denials() (all []ACLDenial) {
	if l == nil {
		return nil
	}
	now, t := l.now(), &l.denials
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, user := range slices.Sorted(maps.Keys(t.byUser)) {
		for _, d := range t.byUser[user] {
			out := *d
			if out.Ago = max(0, now.Sub(d.last)); out.Ago < denialTTL {
				all = append(all, out)
			}
		}
	}
	return all
}
