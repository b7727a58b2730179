package broker

import (
	"crypto/hmac"

	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/scram"
)

// checkPassword answers private.CheckPassword. It confirms a guess, so it is only for those who may
// replace the password. The audit log gets the user's name, but not the proof.
func (h *accountsAPI) checkPassword(c *protocol.Call, q private.CheckPasswordRequest) {
	if err := h.authz.checkAlterCluster(c, validateOnlyMark+"compare the password of user %s", q.User); err != nil {
		private.Deny(c, err)
		return
	}
	m := scram.Mechanism(q.Mechanism)
	resp := private.CheckPasswordResponse{Failure: KctlFailure(errNoSuchUser)}
	if stored, ok := h.currentSecurity(c).Credential(q.User, m); ok {
		resp = private.CheckPasswordResponse{Salt: stored.Salt, Matches: hmac.Equal(q.Proof, m.Sum(stored.StoredKey))}
	}
	private.CheckPassword.Reply(c, resp)
}
