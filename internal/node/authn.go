package node

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/accounts"
	"github.com/karstlog/karst/internal/node/authn"
	"github.com/karstlog/karst/internal/security/sasl"
	"github.com/karstlog/karst/internal/security/scram"
)

// openAuthn loads the certificates and users of the client listeners.
func (n *Node) openAuthn(_ context.Context, parts *components) error {
	effective, err := n.authSettings(n.quorum.Image())
	if err != nil {
		return err
	}
	n.authn, err = authn.Open(n.o.Config, effective, authn.Options{
		Audit: n.audit, HTTPSPort: n.https, Failures: n.failures,
		Revocations: func() authn.Revocations { return metadata.AuthStateOf(n.quorum.Image()) },
		Store:       &storedAccounts{n: n}, ClusterID: n.ClusterID(), Certs: n.certs, Logger: n.log, Registry: n.registry,
	})
	if err == nil {
		parts.onStop("logins", n.authn.Close)
	}
	return err
}

// authSettings returns the broker's settings, including the dynamic changes of its TLS and SASL
// settings.
func (n *Node) authSettings(im *metadata.Image) (*config.Broker, error) {
	if len(n.o.Config.Security) == 0 {
		return n.o.Config, nil
	}
	return authn.EffectiveConfig(n.o.Static, im.Configs(metadata.Resource{Type: metadata.ResourceBroker, Name: strconv.Itoa(int(n.id))}))
}

// checkAuthChange rejects a change of this broker's TLS and SASL settings that it could not apply.
// It serves as broker.Options.CheckSettings.
func (n *Node) checkAuthChange(im *metadata.Image, change metadata.SetConfigs) error {
	before, after := im.Configs(change.Resource), map[string]string{}
	maps.Copy(after, before)
	maps.Copy(after, change.Set)
	for _, name := range change.Delete {
		delete(after, name)
	}
	return n.authn.ValidateConfigChange(n.o.Static, before, after)
}

// storedAccounts reads users and delegation tokens from the newest metadata image.
type storedAccounts struct {
	n *Node

	mu     sync.Mutex
	users  metadata.SecurityTable[metadata.SCRAMCredential] // the users from which decoys was built
	decoys *scram.DecoyCredentials
}

func (s *storedAccounts) Decoys() *scram.DecoyCredentials {
	s.mu.Lock()
	defer s.mu.Unlock()
	if users := s.n.quorum.Image().Security().Users; s.decoys == nil || users != s.users {
		s.users, s.decoys = users, scram.NewDecoyCredentials(func(yield func(string, scram.Credential) bool) {
			for c := range users.All() {
				if !yield(c.User, c.Credential) {
					return
				}
			}
		})
	}
	return s.decoys
}

func (s *storedAccounts) Credential(user string, m scram.Mechanism) (scram.Credential, bool) {
	return s.n.quorum.Image().Security().Credential(user, m)
}

func (s *storedAccounts) Token(id string) (sasl.DelegationToken, bool) {
	secret := s.n.o.Config.DelegationTokens.SecretKey
	t, ok := s.n.quorum.Image().Security().Token(id)
	if !ok || secret == "" {
		return sasl.DelegationToken{}, false
	}
	return sasl.DelegationToken{Owner: t.Owner, Password: scram.TokenPassword(secret, id), Expires: time.UnixMilli(t.ExpiresMillis)}, true
}

// openAccounts creates the initial users before clients are served.
func (n *Node) openAccounts(ctx context.Context, parts *components) error {
	n.enterPhase("creating the initial users")
	c := n.o.Config
	if c.Authorization.AllowIfNoACL && slices.ContainsFunc(c.FirstUsers, func(u config.InitialUser) bool { return u.Admin }) {
		n.log.Warn("the ACLs of karst.admin.user cover every resource, so allow.everyone.if.no.acl.found grants no " +
			"access to other users; delete these ACLs and add the user to super.users instead")
	}
	k := &accounts.Manager{
		Config: c, InMemory: n.o.InMemory, Store: n.cluster.Security(), IsController: n.quorum.IsLeader,
		Now: n.expiry.Now, Logger: n.log, Audit: n.audit, Failures: n.failures,
	}
	if err := k.Start(ctx); err != nil {
		return errors.Join(err, n.server.Close())
	}
	parts.start("accounts", k.Run, nil)
	return nil
}
