// Package balancer connects the replica placement planner to a running broker. It measures the
// cluster, serves kctl's reassignment and decommission requests, and carries out the decisions of
// karst.balance=auto on the controller.
//
// The controller's periodic tick calls the balancer, so it needs no goroutine while it is disabled.
package balancer

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/autobalance"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/placement"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// measureTimeout bounds the wait for the brokers' reports, and stepTimeout that for one proposal.
const (
	measureTimeout = 5 * time.Second
	stepTimeout    = 5 * time.Second
)

// Options holds the components that a Balancer uses.
type Options struct {
	Quorum         *quorum.Quorum
	Cluster        *cluster.Cluster
	Model          *clusterview.Service
	StoreReachable func(context.Context) bool
	Logger         *slog.Logger
	Failures       *taskhealth.Tracker
}

// Balancer plans and starts partition reassignments. It has no goroutine: the controller calls Step
// while karst.balance is auto. Reassignments that are running when it is disabled still finish.
type Balancer struct {
	o      Options
	auto   autobalance.Balancer
	status atomic.Pointer[autobalance.Status]
	plans  planCache
}

// New returns a Balancer. It starts no goroutine.
func New(o Options) *Balancer { return &Balancer{o: o} }

// Step implements cluster.Balancer.
func (b *Balancer) Step(ctx context.Context, first bool) {
	if first {
		b.auto = autobalance.Balancer{}
	}
	before := b.auto.Status
	d := b.auto.Step(autobalance.StepInput{
		Now: time.Now(), View: b.o.Cluster.ControllerView(), DeadFor: b.o.Cluster.FencedFor,
		Usage:          func(fresh bool) (controller.StorageUsage, string) { return b.measure(ctx, fresh) },
		StoreAvailable: func() bool { return b.o.StoreReachable(ctx) },
	})
	now := b.auto.Status
	switch {
	case d.Planned != nil && now.Paused == "":
		b.o.Logger.Info("balancing started", "cause", now.Cause,
			"partitions", d.Planned.Partitions, "bytes", d.Planned.Bytes)
	case now.Paused != "" && now.Paused != before.Paused:
		b.o.Logger.Info("balancing is paused", "cause", now.Cause, "reason", now.Paused)
	case now.Running+now.Waiting == 0 && before.Running+before.Waiting > 0:
		b.o.Logger.Info("balancing reassignments have ended", "cause", before.Cause)
	}
	b.status.Store(&now)
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	for _, c := range d.Commands {
		// While the brokers were measured, this broker may have ceased to be the controller, or
		// balancing may have been switched off.
		if ctx.Err() != nil || !autobalance.Enabled(b.o.Cluster.ControllerView().ConfigLayers()) {
			return
		}
		applied, err := b.o.Cluster.ProposeBalancingChange(ctx, c)
		if !applied && err == nil {
			return
		}
		b.o.Failures.Report(taskhealth.Task{
			Kind: taskhealth.KindReplicaMoves, Name: "balancing", Grace: taskhealth.FailoverGrace, Expiry: taskhealth.RetryExpiry,
		}, err)
		if err != nil {
			b.o.Logger.Warn("automatic balancing failed to apply a metadata change", "err", err)
			return
		}
	}
}

// measure implements autobalance.StepInput.Usage.
func (b *Balancer) measure(ctx context.Context, fresh bool) (m controller.StorageUsage, problem string) {
	if fresh {
		return measureCluster(ctx, b.o.Model.FreshView)
	}
	return measureCluster(ctx, b.o.Model.View)
}

func measureCluster(ctx context.Context, read func(context.Context) (*clusterview.View, error),
) (m controller.StorageUsage, problem string) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	v, err := read(ctx)
	if err != nil {
		return m, "the brokers did not report their disk usage in time"
	}
	m.Disks = map[metadata.BrokerID]controller.DiskUsage{}
	for _, broker := range v.Brokers {
		switch {
		case broker.State == "fenced":
		case broker.Node == nil:
			problem = fmt.Sprintf("broker %d is not reporting its disk usage", broker.ID)
		default:
			m.Disks[metadata.BrokerID(broker.ID)] = diskOf(broker.Node.Dirs)
			// A full disk is no reason to stop balancing, since reassignments free up space on it.
			if slices.ContainsFunc(broker.Node.DirProblems, func(d kctlmsg.DirProblem) bool { return d.Kind != kctlmsg.DirProblemFull }) {
				problem = fmt.Sprintf("a log directory of broker %d is offline or stalled", broker.ID)
			}
		}
	}
	m.Topics = topicsOf(v)
	return m, problem
}

func diskOf(dirs []kctlmsg.LogDir) (disk controller.DiskUsage) {
	disk.Capacity, disk.Used = placement.EffectiveDiskUsage(dirs)
	for _, d := range dirs {
		disk.Strays += d.StrayBytes
	}
	return disk
}

func topicsOf(v *clusterview.View) map[uuid.UUID]controller.TopicUsage {
	all := make(map[uuid.UUID]controller.TopicUsage, len(v.Topics))
	for _, t := range v.Topics {
		meta, _ := v.Image.Topic(t.Name)
		measured := controller.TopicUsage{Traffic: max(0, int64(t.BytesIn)) / int64(len(meta.Partitions))}
		measured.Bytes = make([]int64, len(meta.Partitions))
		for i, p := range v.Partitions(t.Name) {
			measured.Bytes[i] = int64(p.Size)
		}
		all[meta.ID] = measured
	}
	return all
}
