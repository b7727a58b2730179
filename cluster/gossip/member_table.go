package gossip

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
)

// ForeignClusterError means that two clusters tried to gossip with each other.
type ForeignClusterError struct {
	Own, Other uuid.UUID
	Member     MemberMeta
}

func (e *ForeignClusterError) Error() string {
	return fmt.Sprintf("%s belongs to cluster %s, but this broker belongs to cluster %s, and clusters never merge. "+
		"If you intended a single cluster, stop the brokers of all clusters except one, move their data directories "+
		"elsewhere, and restart them. Otherwise, remove the other cluster's addresses from --join, and give each "+
		"cluster its own --cluster-name",
		e.Member.describeBroker(), e.Other, e.Own)
}

// memberTable is what this process knows of the other members. memberlist calls its methods while
// holding a lock, so they only copy data and never block.
type memberTable struct {
	self     string
	log      *slog.Logger
	onChange []func(Member, MemberState)
	wake     chan struct{} // capacity 1

	mu struct {
		sync.Mutex
		own          MemberMeta
		present      map[string]Member           // the live members, by name
		events       []memberEvent               // not delivered yet; at most one for each member and state
		recentErrors []*ForeignClusterError      // the errors of the latest rejections
		foreign      map[uuid.UUID]bool          // rejected clusters, so that each is logged only once
		rejections   map[string]foreignRejection // by gossip address, until a member is admitted there
		updatedAt    map[string]uint64           // the update counter's value at each member's last update
		count        uint64
	}
}

type memberEvent struct {
	member Member
	state  MemberState
}

func newMemberTable(self string, own MemberMeta, log *slog.Logger) *memberTable {
	v := &memberTable{self: self, log: log, wake: make(chan struct{}, 1)}
	v.mu.own = own
	v.mu.present, v.mu.updatedAt, v.mu.foreign = map[string]Member{}, map[string]uint64{}, map[uuid.UUID]bool{}
	v.mu.rejections = map[string]foreignRejection{}
	return v
}

func (v *memberTable) setOwnMeta(m MemberMeta) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.mu.own = m
}

func (v *memberTable) ownMeta() MemberMeta {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.mu.own
}

func (v *memberTable) members() []Member {
	v.mu.Lock()
	defer v.mu.Unlock()
	out := make([]Member, 0, len(v.mu.present))
	for _, name := range slices.Sorted(maps.Keys(v.mu.present)) {
		out = append(out, v.mu.present[name])
	}
	return out
}

func (v *memberTable) find(broker int32) (Member, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	var best Member
	last := uint64(0)
	for name, m := range v.mu.present {
		if m.Broker == broker && m.ClusterID == v.mu.own.ClusterID && v.mu.updatedAt[name] > last {
			best, last = m, v.mu.updatedAt[name]
		}
	}
	return best, last > 0
}

// asForeignClusterError recovers the *ForeignClusterError behind an error of memberlist, which
// keeps only the text. It returns any other error unchanged.
func (v *memberTable) asForeignClusterError(err error) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, rejection := range v.mu.recentErrors {
		if err != nil && strings.Contains(err.Error(), rejection.Error()) {
			return rejection
		}
	}
	return err
}

// checkMemberCluster rejects members of another cluster. A member that belongs to no cluster yet is
// accepted.
func (v *memberTable) checkMemberCluster(n *memberlist.Node) error {
	if n.Name == v.self {
		return nil
	}
	m, err := decodeMeta(n.Meta)
	if err != nil {
		return err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	cluster := v.clusterIDLocked()
	if cluster.IsZero() || m.ClusterID.IsZero() || m.ClusterID == cluster {
		if _, known := v.mu.present[n.Name]; !known && len(v.mu.present) >= maxMembers {
			return fmt.Errorf("gossip cannot track more than %d members", maxMembers)
		}
		delete(v.mu.rejections, n.Address())
		return nil
	}
	v.recordRejectionLocked(n.Address(), m.ClusterID, time.Now())
	rejection := &ForeignClusterError{Own: cluster, Other: m.ClusterID, Member: m}
	v.mu.recentErrors = append(v.mu.recentErrors[max(0, len(v.mu.recentErrors)-maxForeignClusters):], rejection)
	if !v.mu.foreign[m.ClusterID] && len(v.mu.foreign) < maxForeignClusters {
		v.mu.foreign[m.ClusterID] = true
		v.queueEvent(memberEvent{member: Member{MemberMeta: m}}) // deliver logs the rejection later, because a logger may block
	}
	return rejection
}

// clusterIDLocked is the cluster that this process belongs to, or whose members it has met.
func (v *memberTable) clusterIDLocked() uuid.UUID {
	if !v.mu.own.ClusterID.IsZero() {
		return v.mu.own.ClusterID
	}
	for _, m := range v.mu.present { // all members with a cluster id have the same one
		if !m.ClusterID.IsZero() {
			return m.ClusterID
		}
	}
	return uuid.UUID{}
}

// NotifyMerge implements memberlist.MergeDelegate.
func (v *memberTable) NotifyMerge(peers []*memberlist.Node) error {
	seen := uuid.UUID{}
	for _, p := range peers {
		if err := v.checkMemberCluster(p); err != nil {
			return err
		}
		m, err := decodeMeta(p.Meta)
		if err != nil || m.ClusterID.IsZero() || p.State != memberlist.StateAlive {
			continue
		}
		if !seen.IsZero() && seen != m.ClusterID {
			return &ForeignClusterError{Own: seen, Other: m.ClusterID, Member: m}
		}
		seen = m.ClusterID
	}
	return nil
}

// NotifyAlive implements memberlist.AliveDelegate. It rejects a member of another cluster even if a
// third member reports it.
func (v *memberTable) NotifyAlive(n *memberlist.Node) error { return v.checkMemberCluster(n) }

// NotifyJoin implements memberlist.EventDelegate.
func (v *memberTable) NotifyJoin(n *memberlist.Node) { v.updateMember(n) }

// NotifyUpdate implements memberlist.EventDelegate.
func (v *memberTable) NotifyUpdate(n *memberlist.Node) { v.updateMember(n) }

func (v *memberTable) updateMember(n *memberlist.Node) {
	if n.Name == v.self {
		return
	}
	m, err := memberOf(n)
	if err != nil {
		return // checkMemberCluster has rejected this member
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.mu.count++
	v.mu.present[n.Name], v.mu.updatedAt[n.Name] = m, v.mu.count
	v.queueEvent(memberEvent{m, MemberAlive})
}

// NotifyLeave implements memberlist.EventDelegate.
func (v *memberTable) NotifyLeave(n *memberlist.Node) {
	v.mu.Lock()
	defer v.mu.Unlock()
	m, ok := v.mu.present[n.Name]
	if !ok {
		return
	}
	delete(v.mu.present, n.Name)
	delete(v.mu.updatedAt, n.Name)
	state := MemberDead
	if m.Leaving {
		state = MemberLeft
	}
	v.queueEvent(memberEvent{m, state})
}

// queueEvent keeps only the newest event of each member, so the queue stays bounded with a slow
// reader.
func (v *memberTable) queueEvent(e memberEvent) {
	v.mu.events = slices.DeleteFunc(v.mu.events,
		func(old memberEvent) bool { return old.member.Name == e.member.Name && e.member.Name != "" })
	v.mu.events = append(v.mu.events, e)
	timeutil.Wake(v.wake)
}

func memberOf(n *memberlist.Node) (Member, error) {
	meta, err := decodeMeta(n.Meta)
	return Member{Name: n.Name, Addr: net.JoinHostPort(n.Addr.String(), strconv.Itoa(int(n.Port))), MemberMeta: meta}, err
}

// deliver passes events to the OnChange callbacks.
func (v *memberTable) deliver(ctx context.Context) {
	for {
		select {
		case <-v.wake:
		case <-ctx.Done():
			return
		}
		v.mu.Lock()
		events := v.mu.events
		own := v.clusterIDLocked()
		v.mu.events = nil
		v.mu.Unlock()
		for _, e := range events {
			if e.state == 0 {
				v.log.Warn("rejected gossip from another cluster",
					"err", &ForeignClusterError{Own: own, Other: e.member.ClusterID, Member: e.member.MemberMeta})
				continue
			}
			for _, f := range v.onChange {
				f(e.member, e.state)
			}
		}
	}
}

// NodeMeta implements memberlist.Delegate.
func (v *memberTable) NodeMeta(int) []byte { return v.ownMeta().encode() }

// NotifyMsg implements memberlist.Delegate: gossip carries no messages.
func (v *memberTable) NotifyMsg([]byte) {}

// GetBroadcasts implements memberlist.Delegate.
func (v *memberTable) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState implements memberlist.Delegate.
func (v *memberTable) LocalState(bool) []byte { return nil }

// MergeRemoteState implements memberlist.Delegate.
func (v *memberTable) MergeRemoteState([]byte, bool) {}
