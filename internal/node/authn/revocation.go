package authn

import (
	"context"
	"errors"
	"time"

	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/protocol"
)

// A session records its principal's last revocation, and ends when the metadata shows a different
// one. So if a broker authenticated a client while its metadata was behind, it ends the session
// when it catches up, regardless of clocks. Only a bearer token is checked by time, because its
// issuer knows nothing of the cluster.

// Revocations is one immutable version of the metadata. Times are Unix milliseconds.
type Revocations interface {
	RevokedAt(principal string) int64 // 0: never
	HasUser(principal string) bool
	TokenExpiry(id string) int64 // 0: there is no such token
}

// Credential describes the credential with which a client has just authenticated.
type Credential struct {
	Principal string
	Bearer    bool      // the credential is a token of an OAuth issuer
	Issued    time.Time // the bearer token's iat claim, or zero if absent
	TokenID   string    // the id of the delegation token, if one was used

	Ended protocol.RevocationCheck // an additional check that can end the session; may be nil
}

var (
	errRevoked     = errors.New("the principal was revoked")
	errUserDeleted = errors.New("the user was deleted")
	errTokenEnded  = errors.New("the delegation token has expired or was removed")
	errOldBearer   = errors.New("the token was issued before its principal was revoked")
	errNoIssueTime = errors.New("the token's principal was revoked, and the token may predate the revocation: its " +
		"iat claim is missing or in the future; see kctl user revoke --undo")
)

// CheckRevocation rejects a credential that a revocation has invalidated. Otherwise it returns
// ended, a check that fails once the session is revoked later.
func (ls *Listeners) CheckRevocation(p Credential) (ended protocol.RevocationCheck, err error) {
	return checkRevocation(p, ls.o.Revocations(), ls.o.Revocations)
}

// checkRevocation implements Listeners.CheckRevocation. before must be the metadata from before the
// credential was verified, or a revocation in between could be missed.
func checkRevocation(p Credential, before Revocations, current func() Revocations) (protocol.RevocationCheck, error) {
	known, stored := before.RevokedAt(p.Principal), before.HasUser(p.Principal)
	switch {
	case !p.Bearer || known == 0:
	case p.Issued.IsZero():
		return nil, errNoIssueTime
	case p.Issued.UnixMilli() <= known:
		return nil, errOldBearer
	}
	ended := func() error {
		now := current()
		switch at := now.RevokedAt(p.Principal); {
		case stored && !now.HasUser(p.Principal): // the revocation follows the deletion
			return errUserDeleted
		case at != known && at != 0:
			return errRevoked
		case p.TokenID != "" && now.TokenExpiry(p.TokenID) <= time.Now().UnixMilli():
			return errTokenEnded
		case p.Ended != nil:
			return p.Ended()
		}
		return nil
	}
	return ended, ended()
}

// watchSessions makes every session of a listener end when its principal is revoked.
func (ls *Listeners) watchSessions(s *protocol.Security) {
	s.ReportRevoked = func(who protocol.Identity, cause error) {
		ls.o.Audit.Log(audit.Event{
			Kind: audit.KindAuthentication, Principal: who.Principal, Host: who.Host.String(), Listener: who.Listener,
			Mechanism: who.Mechanism, Detail: "connection ended: " + cause.Error(),
		})
	}
	s.WatchPrincipal = func(principal string) protocol.RevocationCheck {
		ended, _ := ls.CheckRevocation(Credential{Principal: principal}) // ended reports the same error
		return ended
	}
	for name, m := range s.SASL {
		start := m.Start
		m.Start = func() protocol.SASLExchange { return ls.withRevocationCheck(start()) }
		s.SASL[name] = m
	}
}

func (ls *Listeners) withRevocationCheck(exchange protocol.SASLExchange) protocol.SASLExchange {
	return func(ctx context.Context, message []byte) protocol.SASLStep {
		before := ls.o.Revocations()
		step := exchange(ctx, message)
		if !step.Done {
			return step
		}
		var err error
		cred := Credential{Principal: step.Principal, Bearer: step.Bearer, Issued: step.Issued, TokenID: step.TokenID}
		cred.Ended = step.CheckRevoked
		if step.CheckRevoked, err = checkRevocation(cred, before, ls.o.Revocations); err != nil {
			return protocol.SASLStep{
				Principal: step.Principal, Failure: &protocol.AuthError{Message: "Authentication failed: " + err.Error()},
			}
		}
		return step
	}
}
