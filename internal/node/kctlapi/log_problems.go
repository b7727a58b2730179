package kctlapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// maxProblems is the maximum number of logs in one response.
const maxProblems = 1000

// describeLogs reports the problems of this broker's logs, the most severe first.
func (h *Handlers) describeLogs(ctx context.Context, c *protocol.Call, _ kctlmsg.EmptyRequest) kctlmsg.DescribeLogsResponse {
	a := kctlmsg.DescribeLogsResponse{Broker: int32(h.o.ID), Logs: []kctlmsg.LogProblem{}, Expiry: h.o.DescribeExpiry()}
	if !a.Expiry.JumpAtStartup {
		a.ClockJumpMs = a.Expiry.ClockJumpMs
	}
	a.Settings, a.Strays = h.outdatedSettings(), h.sumStrays()
	a.Ephemeral = h.o.Config.Ephemeral
	a.Losses = h.losses()
	a.Losses = a.Losses[:min(len(a.Losses), maxProblems)]
	for _, t := range h.o.Set.Problems() {
		a.Logs = append(a.Logs, describeProblem(t))
	}
	a.Raised = raisedLimits(h.o.Cluster.ControllerView().Image)
	if h.o.UnknownPolicyTopics != nil {
		a.UnknownPolicy = h.o.UnknownPolicyTopics()
	}
	a.UnknownPolicy = slices.Concat(a.UnknownPolicy, inheritedUnknownPolicy(h.o.Cluster.ControllerView().Image))
	if h.o.Security != nil {
		a.Security = h.o.Security()
	}
	a.Hanging, a.TxnsSearched = h.hangingTransactions(ctx)
	a.GossipUnreachable = h.closedGossipPorts(ctx)
	kinds := []string{
		kctlmsg.LogCorrupt, kctlmsg.LogAheadOfLeader, kctlmsg.LogMissingArchivedRecords, kctlmsg.LogOpenFailed,
		kctlmsg.LogDiffersFromLeader, kctlmsg.LogCleanupBlocked,
	}
	slices.SortFunc(a.Logs, func(x, y kctlmsg.LogProblem) int {
		return cmp.Or(cmp.Compare(slices.Index(kinds, x.Kind), slices.Index(kinds, y.Kind)), cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Partition, y.Partition))
	})
	if len(a.Logs) > maxProblems {
		a.More = len(a.Logs) - maxProblems
		a.Logs = a.Logs[:maxProblems]
	}
	h.fillDirectories(a.Logs)
	h.fillOtherCopies(&a)
	who := h.o.Authorizer.Caller(c)
	hideLogs(&a, who)
	a.Failing = failingParts(h.o.Failures, func(w taskhealth.Task) bool { return maySeeFailure(who, w) }, who)
	return a
}

// fillDirectories fills in each log's directory, for the commands that work on its files.
func (h *Handlers) fillDirectories(logs []kctlmsg.LogProblem) {
	if len(logs) == 0 {
		return
	}
	dirs := map[files.TopicPartition]string{}
	for _, f := range h.o.Dirs.LogsFoundAtStartup() {
		dirs[f.TopicPartition] = f.Dir
	}
	for i, l := range logs {
		tp := files.TopicPartition{Topic: l.Topic, Partition: l.Partition}
		if dir, ok := dirs[tp]; ok {
			logs[i].Dir = absolute(filepath.Join(dir, tp.String()))
		}
	}
}

func describeProblem(t replica.Problem) kctlmsg.LogProblem {
	out := kctlmsg.LogProblem{Topic: t.Topic, Partition: t.Partition}
	switch {
	case t.Corruption != nil:
		out.Kind, out.From, out.To, out.Reason = kctlmsg.LogCorrupt, t.Corruption.From, t.Corruption.To, t.Corruption.Err.Error()
	case t.OpenErr != nil:
		out.Kind, out.Reason = kctlmsg.LogOpenFailed, t.OpenErr.Error()
		if ahead, ok := errors.AsType[*commitlog.EpochAheadError](t.OpenErr); ok && ahead.Corruption == nil {
			out.Cause = kctlmsg.CauseMetadataOlderThanLog
		}
	case t.AwaitsArchive != nil:
		out.Kind, out.Reason = kctlmsg.LogMissingArchivedRecords, t.AwaitsArchive.Error()
		out.From, out.To = t.AwaitsArchive.End, t.AwaitsArchive.ArchiveEnd
		if errors.Is(t.AwaitsArchive, replica.ErrStoreUnclaimed) {
			out.Cause = kctlmsg.CauseStoreUnclaimed
		}
	case t.AheadOfLeader != nil:
		out.Kind, out.From, out.To = kctlmsg.LogAheadOfLeader, t.AheadOfLeader.From, t.AheadOfLeader.To
		out.Reason = fmt.Sprintf("the leader, broker %d, is missing these committed records", t.AheadOfLeader.Leader)
	case t.Differs != nil:
		out.Kind, out.From, out.To = kctlmsg.LogDiffersFromLeader, t.Differs.From, t.Differs.To
		out.Reason = t.Differs.Reason
		if out.Reason == "" {
			out.Reason = fmt.Sprintf("the leader, broker %d, has different records at these offsets", t.Differs.Leader)
		}
	default:
		h := t.CleanupBlocked
		out.Kind, out.From, out.To, out.Bytes = kctlmsg.LogCleanupBlocked, h.From, h.To, h.Bytes
		if !h.Until.IsZero() {
			out.UntilMs = h.Until.UnixMilli()
		}
		out.Reason, out.HeldBy = describeBlockage(h), string(h.Reason)
		if errors.As(h.Err, new(*files.FullError)) {
			out.HeldBy = "room"
		}
	}
	return out
}

// describeBlockage describes what blocks a log's cleanup.
func describeBlockage(h *commitlog.CleanupBlocker) string {
	switch h.Reason {
	case commitlog.BlockedByTimestamps:
		return "some records were written with timestamps in the future"
	case commitlog.BlockedByReplicas:
		return "the in-sync replicas have not replicated the data yet"
	case commitlog.BlockedByTransaction:
		return "a transaction that started at that offset is still open"
	case commitlog.BlockedByFailure:
		return "compaction is failing: " + h.Err.Error()
	}
	return string(h.Reason)
}

// inheritedUnknownPolicy lists up to maxProblems topics that were restored or mirrored from brokers
// with different default cleanup policies. Either policy could delete records that those brokers
// kept.
func inheritedUnknownPolicy(im *metadata.Image) (topics []kctlmsg.UnknownCleanupPolicy) {
	none := config.StoredValue{Origin: config.OriginInherited}.Text()
	for t := range im.Topics() {
		own := im.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: t.Name})
		if own["cleanup.policy"] == none && !metadata.IngestOf(t).SourceOwnsLog() && len(topics) < maxProblems {
			topics = append(topics, kctlmsg.UnknownCleanupPolicy{Topic: t.Name, KeepsAll: true})
		}
	}
	return topics
}

// raisedLimits lists the limits that a restore has raised in topic settings. It stops at about
// maxProblems entries.
func raisedLimits(im *metadata.Image) (raised []kctlmsg.LimitRaisedByRestore) {
	for t := range im.Topics() {
		own := im.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: t.Name})
		for _, name := range slices.Sorted(maps.Keys(own)) {
			if s := config.ParseStoredValue(own[name]); s.Origin == config.OriginRetentionRaisedByRestore && !metadata.IngestOf(t).SourceOwnsLog() {
				limit := kctlmsg.LimitRaisedByRestore{Topic: t.Name, Name: name, Value: s.Value, Before: s.Before}
				raised = append(raised, limit)
			}
		}
		if len(raised) >= maxProblems {
			break
		}
	}
	return raised
}

// outdatedSettings lists the values that keep the meaning of an earlier release, for kctl doctor.
// DescribeConfigs shows them like any others.
func (h *Handlers) outdatedSettings() (all []kctlmsg.IncompatibleStoredSetting) {
	add := func(resource string, o config.ProblematicSetting) {
		all = append(all, kctlmsg.IncompatibleStoredSetting{Resource: resource, Name: o.Name, Reason: o.Reason, Fix: o.Fix, Set: o.Set})
	}
	for _, o := range h.o.Config.Outdated {
		o.Set = "" // a command would hide the value in the broker's file, but not correct it
		add(fmt.Sprint("broker ", h.o.ID), o)
	}
	v := h.o.Cluster.ControllerView()
	for _, s := range append(controller.OutdatedJSONSettings(v, h.o.Config), controller.OutdatedSettings(v)...) {
		add(s.Resource, s.ProblematicSetting)
	}
	return all[:min(len(all), maxProblems)]
}
