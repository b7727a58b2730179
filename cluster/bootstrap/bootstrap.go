// Package bootstrap lets a broker with an empty data directory join an existing cluster or create a
// new one. Bootstrapper.FindCluster discovers other brokers through gossip, and repeatedly executes
// the step that nextStep chooses. The result is stored in cluster.json; see Membership.
//
// With --bootstrap-expect, exactly one cluster results, in any order of startups and crashes. One
// broker, the initiator, first asks each founding member for a FormationPromise to form this
// cluster and no other. A member holds one promise at a time, and syncs it to disk before it
// responds. Only when all members have promised does the initiator write the first entry of the
// metadata log.
package bootstrap

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/gossip"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
)

const (
	// pollInterval is the time between two attempts.
	pollInterval = 50 * time.Millisecond
	// The addresses of --join are dialled every dialInterval until one responds, then every redialInterval: brokers that start later
	// may know only each other.
	dialInterval   = 250 * time.Millisecond
	redialInterval = 2 * time.Second
	callTimeout    = 2 * time.Second
	// waitLogDelay is how long a wait lasts before its reason is logged.
	waitLogDelay = 5 * time.Second
)

// Gossip is the part of *gossip.Gossip that this package uses.
type Gossip interface {
	Members() []gossip.Member
	Join(ctx context.Context, addrs []string) (int, error)
}

// PeerCaller makes calls to other brokers' cluster ports.
type PeerCaller interface {
	// RequestPromise asks a broker to promise that it will form the cluster p and no other.
	// *RejectedError and *AlreadyPromisedError mean that it has declined; any other error means
	// that it did not respond.
	RequestPromise(ctx context.Context, addr string, p FormationPromise) (rack string, err error)
	// Join asks any member of a cluster to add this broker.
	Join(ctx context.Context, addr string, q JoinRequest) (JoinResponse, error)
}

// RejectedError carries the reason why another broker rejected a request.
type RejectedError struct{ Reason string }

func (e *RejectedError) Error() string { return e.Reason }

// AlreadyPromisedError means that the broker has already promised to form another cluster.
type AlreadyPromisedError struct {
	Addr      string
	ClusterID uuid.UUID
}

func (e *AlreadyPromisedError) Error() string {
	return fmt.Sprintf("the broker at %s has already agreed to form a different cluster, %s", e.Addr, e.ClusterID)
}

// Options configures a Bootstrapper.
type Options struct {
	FS     vfs.FS
	Dir    string // the data directory
	Join   JoinOptions
	Seeds  []string // gossip addresses of --join
	Gossip Gossip
	Peers  PeerCaller
	Logger *slog.Logger
	// OnWaiting receives the reason why there is no cluster yet, for /readyz. It may be nil.
	OnWaiting func(reason string)
	// Explain adds the peers that cannot be reached to a reason for waiting. It may be nil.
	Explain func(reason string) string
	// ClusterID is the id to use if this broker creates a new cluster. If it is zero, a random one
	// is used.
	ClusterID uuid.UUID
	// Logs is nil if the log directories have no owner yet.
	Logs *LogDirOwner
}

// LogDirOwner is the broker that a log directory's meta.properties names. Only that broker can open
// the logs, so no other identity may be requested from a cluster or stored in the data directory.
type LogDirOwner struct {
	Dir       string
	ClusterID uuid.UUID // zero: unknown
	Node      metadata.BrokerID
}

// DiscoveryResult describes the cluster that this broker belongs to, and what remains to be done to
// join it.
type DiscoveryResult struct {
	ClusterID uuid.UUID
	Node      metadata.BrokerID
	Directory uuid.UUID
	// Bootstrap is the first Raft configuration, which this broker must write unless its metadata
	// log has entries. It is nil if another broker writes it.
	Bootstrap []FoundingBroker
	Voters    []metadata.BrokerID // the voters among Bootstrap
	// NeedsAdmission is set if the caller must call Bootstrapper.RequestAdmission to receive the
	// metadata log.
	NeedsAdmission bool
	// Addrs are the members' cluster ports, used until the metadata log has them.
	Addrs map[metadata.BrokerID]string
}

// Bootstrapper finds or creates the cluster of one broker.
type Bootstrapper struct {
	o  Options
	mu struct {
		sync.Mutex
		membership Membership
	}
}

// OpenMembership reads the cluster membership that is stored in a data directory. At the first
// startup it generates the directory's id.
func OpenMembership(files vfs.FS, dir string) (Membership, error) {
	r, found, err := LoadMembership(files, dir)
	if err != nil || found {
		return r, err
	}
	if r.Directory, err = uuid.New(rand.Reader); err != nil {
		return Membership{}, err
	}
	r.AdvertisesHostName = true
	return r, SaveMembership(files, dir, r)
}

// New returns a Bootstrapper for a data directory. It starts nothing.
func New(o Options) (*Bootstrapper, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.OnWaiting == nil {
		o.OnWaiting = func(string) {}
	}
	f := &Bootstrapper{o: o}
	r, err := OpenMembership(o.FS, o.Dir)
	if err != nil {
		return nil, err
	}
	f.mu.membership = r
	return f, f.checkID(r)
}

func (f *Bootstrapper) checkID(r Membership) error {
	w := f.o.Join.Node
	if w != metadata.NoBroker && (!r.ClusterID.IsZero() || r.Promise != nil) && w != r.Node {
		return fmt.Errorf("data directory %s belongs to broker %d, but this broker was started with --id %d; use the "+
			"existing id, or a different --data directory",
			f.o.Dir, r.Node, w)
	}
	return nil
}

// Membership returns the cluster membership that is stored in the data directory.
func (f *Bootstrapper) Membership() Membership {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.membership
}

// BaseJoinResponse returns this broker's own state, as the basis of a response to a join request.
func (f *Bootstrapper) BaseJoinResponse() JoinResponse {
	r := f.Membership()
	a := JoinResponse{
		Directory: r.Directory, ClusterID: r.ClusterID, Node: metadata.NoBroker, Wait: "the broker at " +
			f.o.Join.Addr + " is not a member of a cluster yet",
	}
	if r.Promise != nil {
		a.Promise = r.Promise.ClusterID
	}
	return a
}

// RecordJoined stores the cluster id and broker id from the metadata log in the data directory.
func (f *Bootstrapper) RecordJoined(cluster uuid.UUID, node metadata.BrokerID) error {
	return f.updateMembership(func(r *Membership) error {
		if !r.ClusterID.IsZero() && r.ClusterID != cluster {
			return fmt.Errorf("data directory %s belongs to cluster %s, but its metadata log belongs to cluster %s",
				f.o.Dir, r.ClusterID, cluster)
		}
		r.ClusterID, r.Node, r.Promise, r.HasSeenLog = cluster, node, nil, true
		return nil
	})
}

// ReplaceDirectoryID stores a new directory id. The broker keeps its cluster and broker id, but
// must receive the metadata log again.
func (f *Bootstrapper) ReplaceDirectoryID(directory uuid.UUID) error {
	return f.updateMembership(func(r *Membership) error {
		r.Directory, r.HasSeenLog = directory, false
		return nil
	})
}

// updateMembership changes the stored cluster membership and saves it. The mutex covers the write, so
// this broker cannot agree to form two clusters concurrently.
func (f *Bootstrapper) updateMembership(decide func(*Membership) error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.mu.membership
	if err := decide(&r); err != nil || r == f.mu.membership { // a restart writes nothing: the disk may be full
		return err
	}
	if err := SaveMembership(f.o.FS, f.o.Dir, r); err != nil {
		return err
	}
	f.mu.membership = r
	return nil
}

// HandlePromiseRequest handles another broker's request to form a cluster. It returns nil once this
// broker has stored its promise to form that cluster and no other. Errors: *RejectedError,
// *AlreadyPromisedError, and I/O errors.
func (f *Bootstrapper) HandlePromiseRequest(p FormationPromise) error {
	return f.updateMembership(func(r *Membership) error {
		me, ok := p.findMember(r.Directory)
		switch {
		case !ok:
			return &RejectedError{"the broker at " + f.o.Join.Addr + " is now using a different data directory than " +
				"when it was discovered"}
		case !r.ClusterID.IsZero() && r.ClusterID != p.ClusterID:
			return &RejectedError{fmt.Sprintf("the broker at %s already belongs to cluster %s", f.o.Join.Addr, r.ClusterID)}
		case r.Promise != nil && !r.Promise.sameCluster(&p):
			return &AlreadyPromisedError{f.o.Join.Addr, r.Promise.ClusterID}
		case r.Promise == nil && int(f.o.Join.Expect) != len(p.Members):
			return &RejectedError{fmt.Sprintf("the broker at %s was not started with --bootstrap-expect %d", f.o.Join.Addr, len(p.Members))}
		case f.o.Join.Node != metadata.NoBroker && f.o.Join.Node != me.Node:
			return &RejectedError{fmt.Sprintf("the broker at %s already has id %d", f.o.Join.Addr, f.o.Join.Node)}
		}
		if r.Promise == nil {
			r.Promise, r.Node = &p, me.Node
		}
		return nil
	})
}

// FindCluster returns when this broker knows its cluster. Any error other than that of ctx explains
// what the operator must change.
func (f *Bootstrapper) FindCluster(ctx context.Context) (DiscoveryResult, error) {
	var reporter waitReporter
	var lastDial time.Time
	dialled := len(f.o.Seeds) == 0
	for {
		r := f.Membership()
		if !r.ClusterID.IsZero() {
			return f.memberOutcome(r), nil
		}
		if logs := f.o.Logs; logs != nil && logs.Node != f.o.Join.Node {
			return DiscoveryResult{}, fmt.Errorf("log directory %s belongs to broker %d, but this broker was started with "+
				"--id %d; use the existing id, or give this broker its own log directories",
				logs.Dir, logs.Node, f.o.Join.Node)
		}
		members := f.o.Gossip.Members()
		interval := dialInterval
		if len(members) > 0 {
			interval = redialInterval
		}
		if len(f.o.Seeds) > 0 && time.Since(lastDial) >= interval {
			lastDial = time.Now()
			if err := f.dialSeeds(ctx); err != nil {
				return DiscoveryResult{}, err
			}
			dialled, members = true, f.o.Gossip.Members()
		}
		out, reason, err := f.runStep(ctx, nextStep(r, f.o.Join, members, dialled))
		if err != nil || out != nil {
			return *cmp.Or(out, &DiscoveryResult{}), err
		}
		reporter.report(f.o, reason)
		if !timeutil.Sleep(ctx.Done(), pollInterval) {
			return DiscoveryResult{}, ctx.Err()
		}
	}
}

// dialSeeds tries the addresses of --join. It fails only if the brokers there belong to another
// cluster.
func (f *Bootstrapper) dialSeeds(ctx context.Context) error {
	_, err := f.o.Gossip.Join(ctx, f.o.Seeds)
	if errors.As(err, new(*gossip.ForeignClusterError)) {
		return err
	}
	return nil
}

// runStep executes one step. A nil outcome means retry, for the returned reason.
func (f *Bootstrapper) runStep(ctx context.Context, s step) (*DiscoveryResult, string, error) {
	switch s.kind {
	case stepFail:
		return nil, "", errors.New(s.reason)
	case stepBootstrapAlone:
		return f.bootstrapAlone()
	case stepInitiate:
		return f.initiateCluster(ctx, s.members)
	case stepJoin:
		return f.join(ctx, s.cluster, s.addrs)
	case stepPollInitiator:
		return f.pollInitiator(ctx, s)
	}
	return nil, s.reason, nil
}

// pollInitiator asks the broker that initiated the cluster whether the cluster has formed. If so,
// this broker is a member. If the initiator has abandoned the cluster, this broker is free to form
// another.
func (f *Bootstrapper) pollInitiator(ctx context.Context, s step) (*DiscoveryResult, string, error) {
	p := f.Membership().Promise
	a, err := f.callJoin(ctx, s.addrs[0], JoinRequest{Directory: f.Membership().Directory, Node: f.o.Join.Node, Addr: f.o.Join.Addr})
	switch {
	case err != nil || p == nil || a.Directory != p.Initiator:
		return nil, s.reason, nil
	case a.ClusterID == p.ClusterID:
		return nil, "", f.updateMembership(func(r *Membership) error {
			r.ClusterID = p.ClusterID
			return nil
		})
	case a.Promise == p.ClusterID:
		return nil, "the broker at " + s.addrs[0] + " is forming the cluster", nil
	}
	return nil, "", f.updateMembership(func(r *Membership) error {
		if r.Promise == p {
			r.Promise, r.Node = nil, metadata.NoBroker
		}
		return nil
	})
}

// memberOutcome returns the DiscoveryResult for a broker that already knows its cluster.
func (f *Bootstrapper) memberOutcome(r Membership) DiscoveryResult {
	out := DiscoveryResult{ClusterID: r.ClusterID, Node: r.Node, Directory: r.Directory, Addrs: map[metadata.BrokerID]string{}}
	if p := r.Promise; p != nil {
		for _, c := range p.Members {
			out.Addrs[c.Node] = c.Addr
		}
		if r.isInitiator() && !r.HasSeenLog {
			out.Bootstrap, out.Voters = p.Members, p.firstVoters()
		}
		return out
	}
	out.NeedsAdmission = !r.HasSeenLog
	return out
}

func (f *Bootstrapper) bootstrapAlone() (*DiscoveryResult, string, error) {
	id, err := f.newClusterID()
	if err != nil {
		return nil, "", err
	}
	node := f.o.Join.Node
	if node == metadata.NoBroker {
		node = 1
	}
	err = f.updateMembership(func(r *Membership) error {
		me := FoundingBroker{Directory: r.Directory, Node: node, Addr: f.o.Join.Addr}
		r.Promise = &FormationPromise{ClusterID: id, Members: []FoundingBroker{me}, Initiator: r.Directory}
		r.ClusterID, r.Node = id, node
		return nil
	})
	if err != nil {
		return nil, "", err
	}
	out := f.memberOutcome(f.Membership())
	return &out, "", nil
}

func (f *Bootstrapper) newClusterID() (uuid.UUID, error) {
	if !f.o.ClusterID.IsZero() {
		return f.o.ClusterID, nil
	}
	return uuid.New(rand.Reader)
}

// initiateCluster asks all founding members to agree to form a new cluster. This broker stores its
// own agreement first, so that after a crash it proposes the same cluster again.
func (f *Bootstrapper) initiateCluster(ctx context.Context, members []FoundingBroker) (*DiscoveryResult, string, error) {
	id, err := f.newClusterID()
	if err != nil {
		return nil, "", err
	}
	var p FormationPromise
	err = f.updateMembership(func(r *Membership) error {
		if r.Promise == nil {
			r.Promise = &FormationPromise{ClusterID: id, Members: members, Initiator: r.Directory}
			me, _ := r.Promise.findMember(r.Directory)
			r.Node = me.Node
		}
		p = *r.Promise
		return nil
	})
	if err != nil || p.Initiator != f.Membership().Directory {
		return nil, "", err // this broker has meanwhile agreed to form another broker's cluster
	}
	p.Members, err = f.collectPromises(ctx, p)
	if err != nil {
		return nil, err.Error(), f.yieldToOtherInitiator(p, err)
	}
	err = f.updateMembership(func(r *Membership) error {
		r.ClusterID, r.Promise = p.ClusterID, &p
		return nil
	})
	if err != nil {
		return nil, "", err
	}
	f.o.Logger.Info("cluster formed", "cluster", p.ClusterID.String(), "brokers", len(p.Members))
	out := f.memberOutcome(f.Membership())
	return &out, "", nil
}

// collectPromises asks all founding members in parallel to agree to form the cluster, and returns
// them with their racks. The error lists the members that have not agreed.
func (f *Bootstrapper) collectPromises(ctx context.Context, p FormationPromise) ([]FoundingBroker, error) {
	members := slices.Clone(p.Members)
	self := f.Membership().Directory
	now := map[uuid.UUID]string{} // addresses change; directories do not
	for _, m := range f.o.Gossip.Members() {
		now[m.Directory] = m.ClusterAddr
	}
	errs := make([]error, len(p.Members))
	var wg sync.WaitGroup
	for i, c := range p.Members {
		if c.Directory == self {
			members[i].Rack = f.o.Join.Rack
			continue
		}
		if addr, ok := now[c.Directory]; ok {
			c.Addr = addr
		}
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			rack, err := f.o.Peers.RequestPromise(ctx, c.Addr, p)
			members[i].Rack = rack
			if err != nil {
				errs[i] = fmt.Errorf("broker %d at %s has not yet agreed to form the cluster: %w", c.Node, c.Addr, err)
			}
		})
	}
	wg.Wait()
	return members, errors.Join(errs...)
}

// yieldToOtherInitiator breaks a deadlock between two brokers that each initiate a cluster. If a
// member has agreed to form another cluster, the initiator with the larger cluster id abandons its
// own cluster. Its members find out when they poll that initiator.
func (f *Bootstrapper) yieldToOtherInitiator(p FormationPromise, reason error) error {
	other, ok := errors.AsType[*AlreadyPromisedError](reason)
	if !ok || other.ClusterID.Compare(p.ClusterID) > 0 {
		return nil
	}
	return f.updateMembership(func(r *Membership) error {
		if r.Promise != nil && r.Promise.ClusterID == p.ClusterID && r.ClusterID.IsZero() {
			r.Promise, r.Node = nil, metadata.NoBroker
		}
		return nil
	})
}

// waitReporter reports the reason for a wait. It logs a new reason at most once in waitLogDelay,
// and none before the wait has lasted that long.
type waitReporter struct {
	since  time.Time // when the wait began, or a reason was last logged
	logged string
}

func (w *waitReporter) report(o Options, reason string) {
	if reason == "" {
		return
	}
	if o.Explain != nil {
		reason = o.Explain(reason)
	}
	o.OnWaiting(reason)
	if w.since.IsZero() {
		w.since = time.Now()
	}
	if reason != w.logged && time.Since(w.since) >= waitLogDelay {
		*w = waitReporter{since: time.Now(), logged: reason}
		o.Logger.Info("waiting for the cluster", "reason", reason)
	}
}
