package authn

import (
	"crypto/tls"
	"errors"
	"maps"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/protocol"
)

// HTTP has no re-authentication, so a stream ends when its credentials are no longer valid. The
// checks in this file run once a second for every request in progress. They look for a change of
// the settings instead of repeating the authentication, which is slow and may block.

var errPasswordChanged = errors.New("the password was changed")

// PasswordRevocationCheck returns a check that fails once a user's password has changed.
func (ls *Listeners) PasswordRevocationCheck(user string) protocol.RevocationCheck {
	before := ls.passwordsOf(user)
	return func() error {
		if !maps.Equal(before, ls.passwordsOf(user)) {
			return errPasswordChanged
		}
		return nil
	}
}

// passwordsOf returns what CheckPassword compares with: the user's JAAS passwords by listener, or
// else the stored SCRAM key.
func (ls *Listeners) passwordsOf(user string) map[string]string {
	all := map[string]string{}
	for name, l := range ls.byName {
		if password, listed := l.current.Load().users[user]; listed {
			all[name] = password
		}
	}
	for _, m := range []scram.Mechanism{scram.SHA512, scram.SHA256} {
		if stored, ok := ls.o.Store.Credential(user, m); ok && len(all) == 0 {
			all[""] = string(stored.StoredKey)
		}
	}
	return all
}

// CertificateRevocationCheck returns a check that fails once CheckCertificate does.
func (ls *Listeners) CertificateRevocationCheck(state *tls.ConnectionState) protocol.RevocationCheck {
	l := ls.byName[config.HTTPListener]
	settings, trusted := l.current.Load(), l.source.Current()
	return func() error {
		if l.current.Load() == settings && l.source.Current() == trusted &&
			time.Now().Before(state.PeerCertificates[0].NotAfter) {
			return trusted.CheckRevocation(*state)
		}
		_, err := ls.CheckCertificate(state)
		return err
	}
}
