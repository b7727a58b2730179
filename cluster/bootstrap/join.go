package bootstrap

import (
	"context"
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
)

// JoinRequest is sent by a broker that wants to become a member.
type JoinRequest struct {
	Directory uuid.UUID
	Node      metadata.BrokerID // NoBroker: the cluster is to assign an id
	Addr      string            // HOST:PORT of the joining broker's cluster port
	// Admit is set once the broker's metadata log is open for replication. Without it, the broker only gets its id.
	Admit bool
}

// JoinResponse is the response to a JoinRequest. If Rejection is set, the joining broker fails. If
// Wait is set, it retries.
type JoinResponse struct {
	Directory uuid.UUID         // the data directory id of the responding broker
	ClusterID uuid.UUID         // the responder's cluster; zero: none
	Promise   uuid.UUID         // the cluster that the responder has agreed to form; zero: none
	Node      metadata.BrokerID // the id of the joining broker
	Leader    string            // the leader's cluster port, if the responder does not lead
	Wait      string
	Rejection string
}

// join asks an existing cluster for a broker id.
func (f *Bootstrapper) join(ctx context.Context, cluster uuid.UUID, addrs []string) (*DiscoveryResult, string, error) {
	if logs := f.o.Logs; logs != nil && !logs.ClusterID.IsZero() && logs.ClusterID != cluster {
		return nil, "", fmt.Errorf("log directory %s belongs to cluster %s, but the broker at %s belongs to cluster "+
			"%s; correct --join, or give this broker its own log directories",
			logs.Dir, logs.ClusterID, addrs[0], cluster)
	}
	q := JoinRequest{Directory: f.Membership().Directory, Node: f.o.Join.Node, Addr: f.o.Join.Addr}
	a, err := f.sendJoinRequest(ctx, addrs, q)
	if err != nil || a.Wait != "" {
		return nil, a.Wait, err
	}
	err = f.updateMembership(func(r *Membership) error {
		if r.Promise != nil && !r.isInitiator() {
			return nil // this broker has meanwhile agreed to form a cluster; decide again
		}
		// This broker joins an existing cluster. So discard any new cluster that it has initiated,
		// which has not formed and now never will.
		r.ClusterID, r.Node, r.Promise = a.ClusterID, a.Node, nil
		return nil
	})
	return nil, "", err
}

// sendJoinRequest sends a join request to the addresses in turn, and follows redirects to the
// leader of the metadata log. A rejection is returned as an error.
func (f *Bootstrapper) sendJoinRequest(ctx context.Context, addrs []string, q JoinRequest) (JoinResponse, error) {
	wait := "no cluster member responded"
	tried := map[string]bool{}
	for len(addrs) > 0 && len(tried) < 16 {
		addr := addrs[0]
		addrs = addrs[1:]
		if tried[addr] || addr == "" {
			continue
		}
		tried[addr] = true
		a, err := f.callJoin(ctx, addr, q)
		switch {
		case ctx.Err() != nil:
			return JoinResponse{}, ctx.Err()
		case err != nil:
			wait = fmt.Sprintf("the cluster member at %s did not respond: %v", addr, err)
		case a.Rejection != "":
			return a, &RejectedError{a.Rejection}
		case a.Leader != "":
			addrs = append([]string{a.Leader}, addrs...)
			wait = "the controller at " + a.Leader + " did not respond"
		case a.Wait != "":
			wait = a.Wait
		default:
			return a, nil
		}
	}
	return JoinResponse{Wait: wait}, nil
}

func (f *Bootstrapper) callJoin(ctx context.Context, addr string, q JoinRequest) (JoinResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return f.o.Peers.Join(ctx, addr, q)
}

// RequestAdmission asks the leader to replicate the metadata log to this broker, and retries until
// done returns true.
func (f *Bootstrapper) RequestAdmission(ctx context.Context, done func() bool) error {
	var reporter waitReporter
	for !done() {
		r := f.Membership()
		var addrs []string
		for _, m := range f.o.Gossip.Members() {
			if m.ClusterID == r.ClusterID {
				addrs = append(addrs, m.ClusterAddr)
			}
		}
		a, err := f.sendJoinRequest(ctx, addrs,
			JoinRequest{Directory: r.Directory, Node: r.Node, Addr: f.o.Join.Addr, Admit: true})
		if err != nil {
			return err
		}
		if a.Wait != "" {
			reporter.report(f.o, a.Wait)
		}
		if len(addrs) == 0 {
			if err := f.dialSeeds(ctx); err != nil {
				return err
			}
		}
		if !timeutil.Sleep(ctx.Done(), pollInterval) {
			return ctx.Err()
		}
	}
	return nil
}
