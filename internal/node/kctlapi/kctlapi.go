// Package kctlapi serves the requests of kctl that Kafka's protocol has no equivalent for, such as
// cluster status, log problems, mirrors, backups and deleted topics. Package kctlmsg defines the
// messages.
//
// Most requests are queued for one of several worker pools, so that slow reports, mirror sources
// and object stores do not delay status requests. Responses are redacted according to the caller's
// ACLs.
package kctlapi

import (
	"net"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/retained"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/mirror/control"
	"github.com/karstlog/karst/internal/node/clusterjoin"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/errorstats"
	"github.com/karstlog/karst/protocol/kctlmsg"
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
	Member        *clusterjoin.Member // nil for a standalone broker
	Set           *replica.Set
	Dirs          *storage.Dirs
	Groups        *coordinator.Coordinator
	Certs         *certs.Watcher
	Authorizer    *broker.Authorizer
	Mirrors       *control.Service
	Archive       *Archive // nil without a store
	Restores      Restores
	Retained      *retained.Service
	Failures      *taskhealth.Tracker
	ErrorStats    *errorstats.Counters
	RecentCrashes func() []int64 // see kctlmsg.Node.CrashesAgoMs
	// DescribeExpiry describes the brokers' clocks and defaults.
	DescribeExpiry func() *kctlmsg.ExpiryStatus
	// BoundAddr returns the address on which a client listener listens; nil for an unknown name.
	BoundAddr func(listener string) net.Addr
	// EachConn describes the open connections of clients. It may be nil.
	EachConn func(func(protocol.ConnUsage))
	// UnknownPolicyTopics lists the imported topics whose cleanup and retention settings are unknown and
	// have not been set since. It may be nil.
	UnknownPolicyTopics func() []kctlmsg.UnknownCleanupPolicy
	Security            func() *kctlmsg.SecuritySummary // nil: not reported

	Config *config.Broker // the static settings
}

// Handlers serves kctl on the client listeners.
type Handlers struct {
	*kctlmsg.Workers
	// ReportWorkers serve the reports that any user may request, so that those cannot delay an
	// administrator's changes.
	ReportWorkers *kctlmsg.Workers
	MirrorWorkers *kctlmsg.Workers
	StoreWorkers  *kctlmsg.Workers // nil without a store
	o             Options
	growth        diskGrowth
	syncs         syncDelays
}

// New returns the handlers. It starts no goroutine: the caller runs the workers.
func New(o Options) *Handlers {
	h := &Handlers{
		Workers: kctlmsg.NewWorkers(), ReportWorkers: kctlmsg.NewWorkers(), MirrorWorkers: kctlmsg.NewWorkers(), o: o,
	}
	if o.Archive != nil {
		h.StoreWorkers = kctlmsg.NewWorkers()
	}
	return h
}

// APIs returns the routes for the client listeners.
func (h *Handlers) APIs() []protocol.API {
	w, reports, busy := h.Workers, h.ReportWorkers, broker.ToKctlFailure(kctlmsg.ErrBusy)
	noLogs := kctlmsg.DescribeLogsResponse{Failure: busy, Broker: int32(h.o.ID), Logs: []kctlmsg.LogProblem{}}
	return append([]protocol.API{
		kctlmsg.DescribeCluster.QueuedAPIWithCall(w, kctlmsg.Cluster{RespondingBroker: int32(h.o.ID), Controller: -1}, h.describeCluster),
		kctlmsg.DescribeNode.API(h.describeNode),
		kctlmsg.DrainBroker.QueuedAPI(w, kctlmsg.ChangeResponse{Failure: busy}, h.drainBroker),
		kctlmsg.RemoveBroker.QueuedAPI(w, kctlmsg.ChangeResponse{Failure: busy}, h.removeBroker),
		kctlmsg.DescribeGroups.QueuedAPIWithCall(reports,
			kctlmsg.DescribeGroupsResponse{Groups: []kctlmsg.Group{{Failure: busy}}}, h.describeGroups),
		kctlmsg.DismissGroupLosses.QueuedAPIWithCall(w, kctlmsg.ChangeResponse{Failure: busy}, h.dismissGroupLosses),
		kctlmsg.ResetGroup.QueuedAPIWithCall(w, kctlmsg.ResetGroupResponse{Failure: busy}, h.resetGroup),
		kctlmsg.DescribeLogs.QueuedAPIWithCall(w, noLogs, h.describeLogs),
		kctlmsg.DescribeTopics.QueuedAPIWithCall(reports, kctlmsg.DescribeTopicsResponse{Failure: busy}, h.describeTopics),
		kctlmsg.DescribeProducerStats.QueuedAPIWithCall(reports, kctlmsg.ProducerStatsResponse{Failure: busy}, h.describeWriters),
		kctlmsg.DescribeSegments.QueuedAPIWithCall(w, kctlmsg.DescribeSegmentsResponse{Failure: busy}, h.describeSegments),
		kctlmsg.TransferRaftLeadership.QueuedAPI(w, kctlmsg.ChangeResponse{Failure: busy}, h.transferRaft),
		kctlmsg.PruneStrayLogs.QueuedAPI(w, kctlmsg.PruneStrayLogsResponse{Failure: busy}, h.pruneStrayLogs),
		kctlmsg.DismissLosses.QueuedAPI(w, kctlmsg.LossList{Failure: busy}, h.dismissLosses),
		kctlmsg.RevokePrincipal.API(h.revoke),
	}, slices.Concat(h.mirrorAPIs(), h.archiveAPIs(), h.deletedAPIs())...)
}
