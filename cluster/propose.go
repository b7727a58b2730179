package cluster

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/expiry"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	retryInterval = 20 * time.Millisecond
	// maxConflictRetries bounds the retries after conflicts with concurrent changes.
	maxConflictRetries = 10
)

// metadataLog wraps the quorum for Member, the controller loop and Admin. It provides the input for
// a decision, proposes the resulting commands, and retries.
type metadataLog struct {
	quorum       *quorum.Quorum
	self         metadata.BrokerID
	alone        bool // standalone: no other broker can be ahead
	static       map[string]string
	defaults     config.Topics
	peerDefaults expiry.PeerDefaultsFunc
	impairments  *impairments
	handOver     HandOverFunc
	logger       *slog.Logger
}

func newMetadataLog(o Options) *metadataLog {
	return &metadataLog{
		quorum: o.Quorum, self: o.BrokerID, alone: o.Peers == nil, static: o.Static, defaults: o.Config.Topics,
		impairments: newImpairments(), peerDefaults: o.PeerDefaults, handOver: o.HandOver, logger: o.Logger,
	}
}

// view returns the current input for the decisions of package controller.
func (l *metadataLog) view() controller.View {
	return controller.View{
		Image: l.quorum.Image(), Self: l.self, StaticConfig: l.static, Defaults: l.defaults,
		Impaired: *l.impairments.state.Load(), PeerDefaults: l.peerDefaults.Get(),
	}
}

// propose appends commands to the metadata log and returns an error for each. After an unknown outcome or without a leader, it
// retries until ctx ends. If the first attempt succeeded, the retry fails its precondition, which alreadyApplied detects.
func (l *metadataLog) propose(ctx context.Context, cs []metadata.Command) []error {
	errs := l.quorum.ProposeEach(ctx, cs)
	for {
		var again []int
		for i, err := range errs {
			if isRetriable(err) {
				again = append(again, i)
			}
		}
		if len(again) == 0 || !timeutil.Sleep(ctx.Done(), retryInterval) {
			return errs
		}
		part := make([]metadata.Command, len(again))
		for n, i := range again {
			part[n] = cs[i]
		}
		for n, err := range l.quorum.ProposeEach(ctx, part) {
			i := again[n]
			if err != nil && errors.Is(err, ctx.Err()) {
				continue // keep the earlier error, which is more informative
			}
			if alreadyApplied(l.quorum.Image(), cs[i], err) {
				err = nil
			}
			errs[i] = err
		}
	}
}

func isRetriable(err error) bool {
	var unknown *quorum.UnknownOutcomeError
	var follower *quorum.NotLeaderError
	switch {
	case errors.As(err, new(*quorum.StoppedError)):
		return false
	case errors.As(err, &follower):
		return follower.Leader == metadata.NoBroker
	}
	return errors.As(err, &unknown)
}

// alreadyApplied reports whether a retry was rejected because an earlier attempt had succeeded.
func alreadyApplied(im *metadata.Image, cmd metadata.Command, err error) bool {
	if err == nil || isRetriable(err) {
		return false
	}
	switch cmd := cmd.(type) {
	case metadata.CreateTopic:
		_, ok := im.TopicByID(cmd.ID)
		return ok
	case metadata.DeleteTopic:
		_, ok := im.TopicByID(cmd.ID)
		return !ok
	case metadata.CreatePartitions:
		t, ok := im.TopicByID(cmd.ID)
		return ok && len(t.Partitions) == int(cmd.Count)+len(cmd.New)
	case metadata.SetConfigs:
		return hasConfigs(im.Configs(cmd.Resource), cmd)
	}
	return false
}

func hasConfigs(have map[string]string, cmd metadata.SetConfigs) bool {
	want := maps.Clone(have)
	for _, name := range cmd.Delete {
		delete(want, name)
	}
	if want == nil {
		want = map[string]string{}
	}
	maps.Copy(want, cmd.Set)
	return maps.Equal(have, want)
}

// awaitLatestImage waits until the image has every change that any broker has acknowledged. The
// leader of the metadata log needs this too: a follower may apply and acknowledge a committed entry
// before the leader applies it.
func (l *metadataLog) awaitLatestImage(ctx context.Context) error {
	if l.alone {
		return nil
	}
	return l.quorum.Barrier(ctx)
}

// decideAndPropose makes a decision on the current image and proposes it. After a conflict it
// decides again. A nil command means that there is nothing to do.
func (l *metadataLog) decideAndPropose(ctx context.Context, decision func(controller.View) (metadata.Command, error),
) error {
	for n := 0; ; n++ {
		cmd, err := decision(l.view())
		if err != nil || cmd == nil {
			return err
		}
		err = l.propose(ctx, []metadata.Command{cmd})[0]
		if n == maxConflictRetries || !controller.IsConflict(err) {
			return err
		}
	}
}

// proposeUntilDone decides and proposes until nothing is left to do, at most maxConflictRetries times.
// The kind is unplanned or required.
func (l *metadataLog) proposeUntilDone(ctx context.Context, kind changeKind,
	decision func(controller.View) []metadata.Command,
) error {
	var last error
	p := l.proposer(kind, l.propose)
	for range maxConflictRetries {
		cmds := decision(l.view())
		if len(cmds) == 0 {
			return nil
		}
		last = nil
		for _, err := range p.propose(ctx, cmds) {
			if err != nil && !controller.IsConflict(err) {
				return err
			}
			if err != nil {
				last = err
			}
		}
	}
	return last
}

// changePartitions makes n decisions about partitions and proposes them together. After a conflict
// it decides again. It throttles any reassignments that the changes start, unless bytesPerSecond is
// 0.
func (l *metadataLog) changePartitions(ctx context.Context, kind changeKind, n int, bytesPerSecond int64,
	decision func(v controller.View, i int) (metadata.PartitionChange, error),
) []error {
	errs := make([]error, n)
	if err := l.awaitLatestImage(ctx); err != nil {
		return fillErrors(err, errs)
	}
	open := make([]int, n)
	for i := range open {
		open[i] = i
	}
	p := l.proposer(kind, l.propose)
	for try := 0; len(open) > 0; try++ {
		v := l.view()
		var cmds []metadata.Command
		var at []int
		var changes []metadata.PartitionChange
		for _, i := range open {
			ch, err := decision(v, i)
			errs[i] = err
			if err == nil {
				cmds, at = append(cmds, alterCommands([]metadata.PartitionChange{ch})...), append(at, i)
				changes = append(changes, ch)
			}
		}
		var throttles []metadata.Command
		if bytesPerSecond > 0 {
			throttles = controller.SetThrottles(changes, bytesPerSecond, false)
		} else {
			throttles = controller.ClearThrottles(v, changes)
		}
		if len(throttles) > 0 {
			if err := cmp.Or(l.propose(ctx, throttles)...); err != nil {
				for _, i := range at {
					errs[i] = err
				}
				break
			}
		}
		open = open[:0]
		expired := false
		for k, err := range p.propose(ctx, cmds) {
			errs[at[k]], expired = err, expired || errors.Is(err, errHoldExpired)
			if try < maxConflictRetries && needsNewDecision(err) {
				open = append(open, at[k])
			}
		}
		if expired && l.awaitLatestImage(ctx) != nil { // start no handover without a controller
			break
		}
	}
	return errs
}
