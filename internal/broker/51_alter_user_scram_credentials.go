package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/protocol"
)

// AlterUserScramCredentials, key 51, version 0 (KIP-554). The response has one result for each
// user. As in Kafka, a request changes at most one credential of a user. Deleting a user's last
// credential also closes the user's connections and deletes the user's tokens.
func (h *accountsAPI) alterUsers(c *protocol.Call, req *kmsg.AlterUserSCRAMCredentialsRequest) {
	changes := h.readUserChanges(c, req)
	var failed error
	if slices.ContainsFunc(changes, func(ch *userChange) bool { return ch.err == nil }) {
		failed = h.alterSecurity(c, func(s *metadata.Security, cmd *metadata.AlterSecurity) error {
			var gone []string
			for _, ch := range changes {
				ch.addTo(cmd, s)
				if ch.deletesUser(s) {
					gone = append(gone, ch.principal())
				}
			}
			if slices.Contains(gone, c.Identity().Principal) {
				c.CloseAfterResponse()
			}
			if len(gone) > 0 {
				cmd.Delete = append(cmd.Delete, s.TokensOf(gone...)...)
			}
			return nil
		})
	}
	if failed == nil {
		failed = h.revokeDeletedUsers(c, changes)
	}
	resp := kmsg.NewPtrAlterUserSCRAMCredentialsResponse()
	for _, ch := range changes {
		err := cmp.Or(ch.err, failed)
		resp.Results = append(resp.Results, kmsg.AlterUserSCRAMCredentialsResponseResult{
			User: ch.record.User, ErrorCode: codeOf(err), ErrorMessage: errorMessage(err),
		})
	}
	c.Reply(resp)
}

// revokeDeletedUsers ends the access of the users that have lost their last credential. The
// response cannot report brokers that did not confirm the revocation. Those apply it when they
// catch up.
func (h *accountsAPI) revokeDeletedUsers(c *protocol.Call, changes []*userChange) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Ctx()), revokeTimeout)
	defer cancel()
	var gone []string
	for _, ch := range changes {
		if ch.remove && ch.err == nil && !h.store.Revocations().HasUser(ch.principal()) {
			gone = append(gone, ch.principal())
		}
	}
	if len(gone) == 0 {
		return nil
	}
	err := h.store.RevokeDeletedUsers(ctx, h.wall(), gone...)
	c.CloseRevokedConns()
	h.store.ConfirmRevocations(ctx)
	return err
}

const revokeTimeout = 10 * time.Second

type userChange struct {
	record metadata.SCRAMCredential
	remove bool
	err    error
}

func (ch *userChange) principal() string { return "User:" + ch.record.User }

func (ch *userChange) deletesUser(s *metadata.Security) bool {
	return ch.remove && ch.err == nil && len(s.CredentialsOf(ch.principal())) == 1
}

func (ch *userChange) addTo(cmd *metadata.AlterSecurity, s *metadata.Security) {
	switch _, exists := s.Users.Get(ch.record); {
	case ch.err != nil:
	case !ch.remove:
		cmd.Put = append(cmd.Put, ch.record)
	case exists:
		cmd.Delete = append(cmd.Delete, ch.record)
	default:
		ch.err = errNoSuchUser
	}
}

func (h *accountsAPI) readUserChanges(c *protocol.Call, req *kmsg.AlterUserSCRAMCredentialsRequest) (changes []*userChange) {
	byUser := map[string]*userChange{}
	add := func(verb, user string, m scram.Mechanism) *userChange {
		ch := &userChange{record: metadata.CredentialKey(user, m)}
		h.authz.setAuditEntry(c, responseEntry{resourceType: acl.User, name: user})
		ch.err = cmp.Or(h.authz.checkAlterCluster(c, "%s %s of user %s", verb, m, user), checkUser(user, m))
		if earlier := byUser[user]; earlier == nil {
			byUser[user], changes = ch, append(changes, ch)
		} else if !errors.Is(earlier.err, errClusterDenied) {
			earlier.err = errDuplicateUser
		}
		return ch
	}
	for _, u := range req.Upsertions {
		if ch := add("set", u.Name, scram.Mechanism(u.Mechanism)); ch.err == nil {
			ch.record.Credential, ch.err = scram.FromSaltedPassword(ch.record.Mechanism, u.SaltedPassword, u.Salt, u.Iterations)
		}
	}
	for _, d := range req.Deletions {
		add("delete", d.Name, scram.Mechanism(d.Mechanism)).remove = true
	}
	return changes
}

func checkUser(user string, m scram.Mechanism) error {
	switch {
	case user == "" || len(user) > math.MaxInt16:
		return fmt.Errorf("%w: a user name must be 1 to %d bytes long", scram.ErrUnacceptableCredential, math.MaxInt16)
	case !m.Valid():
		return scram.ErrUnknownMechanism
	}
	return nil
}
