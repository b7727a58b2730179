package cluster

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"syscall"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol"
)

// The revocation of a principal's sessions takes effect through the metadata: each broker checks
// its client connections against the metadata once a second. A broker that was down therefore needs
// no separate notification. ConfirmRevocations makes the brokers check immediately, and reports
// which of them have done so.

// revocationTimeout is how long a broker has to confirm a revocation.
const revocationTimeout = 2 * time.Second

// Revocations returns the revocations that this broker has applied.
func (s SecurityAdmin) Revocations() metadata.AuthState {
	return metadata.AuthStateOf(s.admin.member.Image())
}

// RevokeSessions revokes a principal's current sessions and delegation tokens.
func (s SecurityAdmin) RevokeSessions(ctx context.Context, principal string, now time.Time) error {
	return s.revoke(ctx, []string{principal}, now, false)
}

// RevokeDeletedUsers is RevokeSessions for users whose last credential has just been deleted.
func (s SecurityAdmin) RevokeDeletedUsers(ctx context.Context, now time.Time, principals ...string) error {
	return s.revoke(ctx, principals, now, true)
}

// revoke revokes the principals' sessions, and then their delegation tokens. It lists the tokens
// only after the revocation is committed. A broker that commits a token later sees the revocation,
// and deletes that token itself.
func (s SecurityAdmin) revoke(ctx context.Context, principals []string, now time.Time, deleted bool) error {
	if err := s.WaitForLatest(ctx); err != nil {
		return err
	}
	var marks []metadata.Command
	for _, principal := range principals {
		marks = append(marks, s.Revocations().Revoke(principal, now.UnixMilli(), deleted))
	}
	if err := cmp.Or(s.admin.log.propose(ctx, marks)...); err != nil {
		return err
	}
	return s.Alter(ctx, func(state *metadata.Security) (metadata.AlterSecurity, error) {
		return metadata.AlterSecurity{Delete: state.TokensOf(principals...)}, nil
	})
}

// RemoveRevocation removes a principal's revocation. The principal's older bearer tokens are then
// accepted again, and it can be created again as an initial user.
func (s SecurityAdmin) RemoveRevocation(ctx context.Context, principal string) error {
	return s.admin.log.propose(ctx, []metadata.Command{metadata.DeleteRevocation(principal)})[0]
}

// RevocationStatus indicates whether a broker is known to have enforced a revocation.
type RevocationStatus int8

// The results of asking a broker to enforce a revocation.
const (
	RevocationConfirmed     RevocationStatus = iota + 1 // the broker has closed the connections
	RevocationBrokerStopped                             // its port refuses connections; it catches up before it serves again
	RevocationUnconfirmed                               // the broker did not respond, and may still serve the principal
)

// RevocationAPI returns the cluster port's handler for wire.CloseRevokedSessionsRPC, which calls
// closeRevoked to close the connections of revoked sessions.
func (s SecurityAdmin) RevocationAPI(closeRevoked func()) protocol.API {
	return wire.CloseRevokedSessionsRPC.Handler(func(call *protocol.Call, index *wrapperspb.UInt64Value) {
		applied := s.admin.member.Image().Index() >= index.GetValue()
		if applied {
			closeRevoked()
		}
		wire.CloseRevokedSessionsRPC.Reply(call, wrapperspb.Bool(applied))
	})
}

// ConfirmRevocations makes the other brokers close the client connections whose sessions are
// revoked in this broker's metadata. It includes fenced brokers, because a broker that is cut off
// from the controller may still have clients.
func (s SecurityAdmin) ConfirmRevocations(ctx context.Context) map[metadata.BrokerID]RevocationStatus {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), revocationTimeout)
	defer cancel()
	im := s.admin.member.Image()
	found := map[metadata.BrokerID]RevocationStatus{}
	var mu sync.Mutex
	var peers sync.WaitGroup
	for _, b := range im.Brokers() {
		if b.ID == s.admin.log.self || s.admin.peers == nil {
			continue
		}
		peers.Go(func() {
			c := s.confirmRevocationsOn(ctx, b.ID, im.Index())
			mu.Lock()
			defer mu.Unlock()
			found[b.ID] = c
		})
	}
	peers.Wait()
	return found
}

// confirmRevocationsOn asks one broker to close the revoked connections. It polls until that broker
// has applied index, because a call that waited would delay the other calls on the same connection.
func (s SecurityAdmin) confirmRevocationsOn(ctx context.Context, id metadata.BrokerID, index uint64) RevocationStatus {
	for {
		applied, err := wire.CloseRevokedSessionsRPC.Call(ctx, s.admin.peers, id, wrapperspb.UInt64(index))
		if applied.GetValue() {
			return RevocationConfirmed
		}
		if b, ok := s.admin.member.Image().Broker(id); errors.Is(err, syscall.ECONNREFUSED) && (!ok || b.Fenced) {
			return RevocationBrokerStopped
		}
		if !timeutil.Sleep(ctx.Done(), 3*propagationPollInterval) {
			return RevocationUnconfirmed
		}
	}
}
