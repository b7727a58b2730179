package node

import (
	"context"
	"time"

	"github.com/karstlog/karst/node/login"
	"github.com/karstlog/karst/security/sasl"
	"github.com/karstlog/karst/security/scram"
)

// openLogins loads the certificates and users of the client listeners.
func (n *Node) openLogins(_ context.Context, parts *stages) (err error) {
	n.logins, err = login.Open(n.o.Config, n.settingsAtStart(), login.Options{
		Audit: n.audit,
		Store: storedAccounts{n}, ClusterID: n.ClusterID(), Certs: n.certs, Logger: n.log, Registry: n.registry,
	})
	if err == nil {
		parts.onStop("logins", n.logins.Close)
	}
	return err
}

// storedAccounts reads users and delegation tokens from the newest metadata image.
type storedAccounts struct{ n *Node }

func (s storedAccounts) Credential(user string, m scram.Mechanism) (scram.Credential, bool) {
	return s.n.quorum.Image().Security().Credential(user, m)
}

func (s storedAccounts) Token(id string) (sasl.Token, bool) {
	secret := s.n.o.Config.Tokens.SecretKey
	t, ok := s.n.quorum.Image().Security().Token(id)
	if !ok || secret == "" {
		return sasl.Token{}, false
	}
	return sasl.Token{Owner: t.Owner, Password: scram.TokenPassword(secret, id), Expires: time.UnixMilli(t.ExpiresMillis)}, true
}
