package kctlapi

import (
	"context"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// revokeTimeout bounds the metadata changes of a revocation.
const revokeTimeout = 10 * time.Second

// revoke revokes a principal's credentials and ends its sessions. It runs on the connection's
// goroutine, so that busy workers cannot delay it. It continues if the client disconnects, so that
// no revocation is left half done.
func (h *Handlers) revoke(c *protocol.Call, q kctlmsg.RevokePrincipalRequest) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Ctx()), revokeTimeout)
	defer cancel()
	if q.Principal == c.Identity().Principal && !q.Undo && checkRevoke(q) == nil {
		c.CloseAfterResponse()
	}
	store := h.o.Cluster.Security()
	resp := kctlmsg.RevokePrincipalResponse{Failure: broker.ToKctlFailure(storeRevocation(ctx, store, q, h.o.Wall()))}
	if resp.Err() == nil {
		c.CloseRevokedConns()
		states := store.ConfirmRevocations(ctx)
		for _, id := range slices.Sorted(maps.Keys(states)) {
			switch states[id] {
			case cluster.RevocationBrokerStopped:
				resp.Stopped = append(resp.Stopped, int32(id))
			case cluster.RevocationUnconfirmed:
				resp.Unreachable = append(resp.Unreachable, int32(id))
			}
		}
	}
	kctlmsg.RevokePrincipal.Reply(c, resp)
}

func checkRevoke(q kctlmsg.RevokePrincipalRequest) error {
	switch name, isUser := strings.CutPrefix(q.Principal, "User:"); {
	case !isUser || name == "" || len(name) > math.MaxInt16:
		return &controller.RequestError{Reason: "The principal must have the form User:NAME, with a name of 1 to 32767 bytes."}
	case q.Principal == protocol.AnonymousPrincipal && !q.Delete:
		return &controller.RequestError{Reason: "User:ANONYMOUS has no credentials to revoke; use a Deny ACL instead."}
	case q.Delete && q.Undo:
		return &controller.RequestError{Reason: "Deleting a user cannot be undone; create the user again."}
	}
	return nil
}

func storeRevocation(ctx context.Context, store cluster.SecurityAdmin, q kctlmsg.RevokePrincipalRequest, now time.Time) error {
	switch err := checkRevoke(q); {
	case err != nil:
		return err
	case q.Undo:
		return store.RemoveRevocation(ctx, q.Principal)
	case !q.Delete:
		return store.RevokeSessions(ctx, q.Principal, now)
	}
	// Deleting a user who no longer exists succeeds, so that a retry completes an interrupted
	// deletion.
	if err := store.Alter(ctx, func(s *metadata.Security) (metadata.AlterSecurity, error) {
		return metadata.AlterSecurity{Delete: append(s.CredentialsOf(q.Principal), s.TokensOf(q.Principal)...)}, nil
	}); err != nil {
		return err
	}
	return store.RevokeDeletedUsers(ctx, now, q.Principal)
}
