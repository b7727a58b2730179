package cluster

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol"
)

// SecurityAdmin changes the cluster's users, ACLs, quotas and delegation tokens. A change returns
// when this broker and every responsive peer have applied it.
type SecurityAdmin struct{ admin *Admin }

// Security returns the operations on users, ACLs, quotas and delegation tokens.
func (a *Admin) Security() SecurityAdmin { return SecurityAdmin{a} }

// State returns the users, ACLs, quotas and tokens that this broker has applied.
func (s SecurityAdmin) State() *metadata.Security { return s.admin.member.Image().Security() }

// WaitForLatest waits until this broker has applied every change that any broker has acknowledged.
func (s SecurityAdmin) WaitForLatest(ctx context.Context) error {
	return s.admin.log.awaitLatestImage(ctx)
}

// Alter proposes the change that decide derives from the current state. It calls decide again if a precondition fails. An
// empty change writes nothing.
func (s SecurityAdmin) Alter(ctx context.Context, decide func(*metadata.Security) (metadata.AlterSecurity, error)) error {
	if err := s.WaitForLatest(ctx); err != nil {
		return err
	}
	proposed := false
	err := s.admin.log.decideAndPropose(ctx, func(v controller.View) (metadata.Command, error) {
		cmd, err := decide(v.Image.Security())
		if err != nil || len(cmd.Put)+len(cmd.Delete) == 0 {
			return nil, err
		}
		if len(metadata.EncodeCommands([]metadata.Command{cmd})) > maxSecurityChangeBytes {
			return nil, &controller.RequestError{Reason: "The change is larger than 4 MiB; split it into several requests."}
		}
		proposed = true
		return cmd, nil
	})
	if proposed && err == nil {
		s.awaitPeers(ctx)
	}
	return err
}

// maxSecurityChangeBytes bounds one entry of the metadata log. It is room for about 50,000 ACLs.
const maxSecurityChangeBytes = 4 << 20

// CreateACLs adds the ACLs that do not exist yet, all or none.
func (s SecurityAdmin) CreateACLs(ctx context.Context, acls []acl.Binding) error {
	return s.Alter(ctx, func(state *metadata.Security) (cmd metadata.AlterSecurity, _ error) {
		for _, a := range acls {
			if !state.ACLs.Has(a) {
				cmd.Put = append(cmd.Put, metadata.ACL(a))
			}
		}
		return cmd, nil
	})
}

const (
	propagationTimeout      = time.Second // how long a slow broker can delay the response to a change
	propagationPollInterval = 3 * time.Millisecond
)

// AppliedIndexAPI returns the cluster port's handler for wire.AppliedIndexRPC, which reports the
// index of this broker's image.
func (s SecurityAdmin) AppliedIndexAPI() protocol.API {
	return wire.AppliedIndexRPC.Handler(func(call *protocol.Call, _ *emptypb.Empty) {
		wire.AppliedIndexRPC.Reply(call, wrapperspb.UInt64(s.admin.member.Image().Index()))
	})
}

// awaitPeers waits until the other live brokers have applied this broker's image, because the
// client's next request may reach any of them.
func (s SecurityAdmin) awaitPeers(ctx context.Context) {
	if s.admin.peers == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), propagationTimeout)
	defer cancel()
	im := s.admin.member.Image()
	var peers sync.WaitGroup
	for _, b := range im.Brokers() {
		if b.ID != s.admin.log.self && !b.Fenced {
			peers.Go(func() { s.awaitPeer(ctx, b.ID, im.Index()) })
		}
	}
	peers.Wait()
}

// awaitPeer waits until one broker has applied index. It polls, because a call that waited would
// delay the other calls on the same connection.
func (s SecurityAdmin) awaitPeer(ctx context.Context, id metadata.BrokerID, index uint64) {
	for {
		applied, err := wire.AppliedIndexRPC.Call(ctx, s.admin.peers, id, &emptypb.Empty{})
		if err != nil || applied.GetValue() >= index || !timeutil.Sleep(ctx.Done(), propagationPollInterval) {
			return
		}
	}
}
