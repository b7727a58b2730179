// Package kctlapi answers the requests of kctl that Kafka's protocol lacks; package private defines them.
package kctlapi

import (
	"net"
	"slices"
	"time"

	"github.com/karstlog/karst/broker"
	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/retained"
	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/group/coordinator"
	"github.com/karstlog/karst/internal/failing"
	"github.com/karstlog/karst/mirror/link/control"
	"github.com/karstlog/karst/node/member"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/protocol/refusal"
	"github.com/karstlog/karst/security/certs"
	"github.com/karstlog/karst/storage"
)

// Options holds the components that the handlers use.
type Options struct {
	ID            metadata.BrokerID
	Name          string // of the cluster
	Version       string
	Started       time.Time
	Wall          func() time.Time
	Quorum        *quorum.Quorum
	Cluster       *cluster.Cluster
	Member        *member.Member // nil if the broker runs alone
	Set           *replica.Set
	Dirs          *storage.Dirs
	Groups        *coordinator.Coordinator
	Certs         *certs.Watcher
	Authorizer    *broker.Authorizer
	Mirrors       *control.Service
	Archive       *Archive // nil without a store
	Restores      Restores
	Retained      *retained.Service
	Failures      *failing.Tracker
	ErrorStats    *refusal.Counters
	RecentCrashes func() []int64 // see private.Node.CrashesAgoMs
	// DescribeExpiry describes the brokers' clocks and defaults.
	DescribeExpiry func() *private.ExpiryStatus
	// BoundAddr returns the address on which a client listener listens; nil for an unknown name.
	BoundAddr func(listener string) net.Addr
	// EachConn describes the open connections of clients. It may be nil.
	EachConn func(func(protocol.ConnUsage))
	// UnknownPolicyTopics lists the imported topics whose cleanup and retention settings are unknown and
	// have not been set since. It may be nil.
	UnknownPolicyTopics func() []private.UnknownPolicy
	Security            func() *private.SecurityFacts // nil: not reported

	Config *config.Broker // the static settings
}

// Handlers serves kctl on the client listeners.
type Handlers struct {
	*private.Workers
	// ReportWorkers serve the reports that any user may request, so that those cannot delay an
	// administrator's changes.
	ReportWorkers *private.Workers
	MirrorWorkers *private.Workers
	StoreWorkers  *private.Workers // nil without a store
	o             Options
	growth        diskGrowth
	syncs         syncDelays
}

// New returns the handlers. It starts no goroutine: the caller runs the workers.
func New(o Options) *Handlers {
	h := &Handlers{
		Workers: private.NewWorkers(), ReportWorkers: private.NewWorkers(), MirrorWorkers: private.NewWorkers(), o: o,
	}
	if o.Archive != nil {
		h.StoreWorkers = private.NewWorkers()
	}
	return h
}

// APIs returns the routes for the client listeners.
func (h *Handlers) APIs() []protocol.API {
	w, reports, busy := h.Workers, h.ReportWorkers, broker.KctlFailure(private.ErrBusy)
	noLogs := private.DescribeLogsResponse{Failure: busy, Broker: int32(h.o.ID), Logs: []private.LogProblem{}}
	return append([]protocol.API{
		private.DescribeCluster.QueueCall(w, private.Cluster{RespondingBroker: int32(h.o.ID), Controller: -1}, h.describeCluster),
		private.DescribeNode.Route(h.describeNode),
		private.Drain.Queue(w, private.ChangeResponse{Failure: busy}, h.drainBroker),
		private.Remove.Queue(w, private.ChangeResponse{Failure: busy}, h.removeBroker),
		private.DescribeGroups.QueueCall(reports, private.Groups{Groups: []private.Group{{Failure: busy}}}, h.describeGroups),
		private.DismissGroupLosses.QueueCall(w, private.ChangeResponse{Failure: busy}, h.dismissGroupLosses),
		private.ResetGroup.QueueCall(w, private.ResetGroupResponse{Failure: busy}, h.resetGroup),
		private.DescribeLogs.QueueCall(w, noLogs, h.describeLogs),
		private.DescribeTopics.QueueCall(reports, private.Topics{Failure: busy}, h.describeTopics),
		private.DescribeProducerStats.QueueCall(reports, private.ProducerStatsResponse{Failure: busy}, h.describeWriters),
		private.DescribeSegments.QueueCall(w, private.Segments{Failure: busy}, h.describeSegments),
		private.TransferRaft.Queue(w, private.ChangeResponse{Failure: busy}, h.transferRaft),
		private.Prune.Queue(w, private.PruneResponse{Failure: busy}, h.pruneStrayLogs),
		private.DismissLosses.Queue(w, private.LossList{Failure: busy}, h.dismissLosses),
		private.Revoke.Route(h.revoke),
	}, slices.Concat(h.mirrorAPIs(), h.archiveAPIs(), h.deletedAPIs())...)
}
