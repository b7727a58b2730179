package console

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"sync"
	"time"
)

const (
	sessionLifetime = 12 * time.Hour
	sessionsPerUser = 64
)

type session struct {
	AuthInfo
	expires time.Time
	unwatch func() // stops OnRevoked
}

// sessions holds the login sessions, in the memory of one broker. A browser that is not logged in
// has a cookie but no session.
type sessions struct {
	key      []byte
	mu       sync.Mutex
	byCookie map[string]session
}

func newSessions() *sessions {
	return &sessions{key: []byte(rand.Text()), byCookie: map[string]session{}}
}

// sign returns a value that only this broker can derive from the parts.
func (s *sessions) sign(parts ...string) string {
	mac := hmac.New(sha256.New, s.key)
	fmt.Fprintf(mac, "%q", parts)
	return hex.EncodeToString(mac.Sum(nil))
}

func (s *sessions) start(cookie string, auth AuthInfo) {
	unwatch := auth.OnRevoked(func(error) { s.end(cookie) })
	s.mu.Lock()
	defer s.mu.Unlock()
	now, own := time.Now(), 0
	for oldCookie, old := range s.byCookie {
		same := old.Principal == auth.Principal
		if same {
			own++
		}
		if now.After(old.expires) || same && own >= sessionsPerUser {
			s.endLocked(oldCookie)
		}
	}
	s.byCookie[cookie] = session{auth, now.Add(sessionLifetime), unwatch}
}

func (s *sessions) find(cookie string) (AuthInfo, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := s.byCookie[cookie]
	return found.AuthInfo, time.Now().Before(found.expires)
}

func (s *sessions) end(cookie string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endLocked(cookie)
}

func (s *sessions) endLocked(cookie string) {
	if found, ok := s.byCookie[cookie]; ok {
		found.unwatch()
		delete(s.byCookie, cookie)
	}
}
