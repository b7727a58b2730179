package broker

import (
	"crypto/hmac"
	"time"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/delegation"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// accountsAPI serves SCRAM users, delegation tokens and the definitions of quotas.
type accountsAPI struct {
	store  cluster.SecurityAdmin
	authz  *Authorizer
	tokens delegation.Issuer
	wall   func() time.Time
}

func newAccountsAPI(o Options) *accountsAPI {
	return &accountsAPI{store: o.Admin.Security(), authz: o.Authorizer, tokens: delegation.Issuer(o.Tokens), wall: o.Wall}
}

func (h *accountsAPI) apis() []protocol.API {
	return []protocol.API{
		protocol.NewAPI(0, 3, h.createToken),
		protocol.NewAPI(0, 2, h.renewToken),
		protocol.NewAPI(0, 2, h.expireToken),
		protocol.NewAPI(0, 3, h.describeTokens),
		protocol.NewAPI(0, 1, h.describeQuotas),
		protocol.NewAPI(0, 1, h.alterQuotas),
		protocol.NewAPI(0, 0, h.describeUsers),
		protocol.NewAPI(0, 0, h.alterUsers),
		kctlmsg.CheckPassword.API(h.checkPassword),
	}
}

// syncMillis is how long a listing waits for changes that other brokers have acknowledged.
const syncMillis = 2000

// currentSecurity returns the users, tokens and quotas for a listing. Without a quorum, it is the
// last state that this broker knows.
func (h *accountsAPI) currentSecurity(c *protocol.Call) *metadata.Security {
	ctx, cancel := adminContext(c, syncMillis)
	defer cancel()
	_ = h.store.WaitForLatest(ctx)
	return h.store.State()
}

// alterSecurity proposes the command that fill builds from the current state.
func (h *accountsAPI) alterSecurity(
	c *protocol.Call, fill func(*metadata.Security, *metadata.AlterSecurity) error,
) error {
	ctx, cancel := adminContext(c, 0)
	defer cancel()
	return h.store.Alter(ctx, func(s *metadata.Security) (cmd metadata.AlterSecurity, err error) {
		err = fill(s, &cmd)
		return cmd, err
	})
}

// checkPassword handles kctlmsg.CheckPassword. It could be used to confirm a guessed password, so
// it requires the permission to replace the password. The audit log gets the user's name, but not
// the proof.
func (h *accountsAPI) checkPassword(c *protocol.Call, q kctlmsg.CheckPasswordRequest) {
	if err := h.authz.checkAlterCluster(c, validateOnlyMark+"compare the password of user %s", q.User); err != nil {
		kctlmsg.ReplyDenied(c, err)
		return
	}
	m := scram.Mechanism(q.Mechanism)
	resp := kctlmsg.CheckPasswordResponse{Failure: ToKctlFailure(errNoSuchUser)}
	if stored, ok := h.currentSecurity(c).Credential(q.User, m); ok {
		resp = kctlmsg.CheckPasswordResponse{Salt: stored.Salt, Matches: hmac.Equal(q.Proof, m.Sum(stored.StoredKey))}
	}
	kctlmsg.CheckPassword.Reply(c, resp)
}
