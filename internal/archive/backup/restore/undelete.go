package restore

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/retained"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/restore/plan"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// An undelete is a restore that reads retained logs instead of a backup. The topic's consumers may
// still be running, so the groups get their offsets before the topic is created, and the topic
// rejects reads until it is complete.

const (
	// coordinatorTimeout limits the wait for the group and transaction coordinators.
	coordinatorTimeout = 15 * time.Second
	// releaseTimeout limits the wait for consumers. It is above the default session timeout, after which
	// a consumer that has stopped is removed from its group.
	releaseTimeout = 50 * time.Second
)

// StaleGroupsError rejects an undelete while consumers may have positions in another topic of the same
// name. They would continue from there, and skip or repeat records.
type StaleGroupsError struct {
	Topic  string
	Groups []string
}

func (e StaleGroupsError) Error() string { return e.Unwrap().Error() }

func (e StaleGroupsError) Unwrap() error {
	return archive.Rejectedf("consumers still have partitions of an earlier topic named %s, and could skip or repeat "+
		"records of the restored one; stop them and try again (groups: %s)", e.Topic,
		cmp.Or(strings.Join(e.Groups, ", "), "none that you are authorized to describe"))
}

// undelete prepares the restore of one deleted topic.
type undelete struct {
	*Service
	in           plan.Input
	topic        *retained.DeletedTopic
	unresponsive retained.BrokerErrors
	logs         []metadata.UndeletedLog
	notes        []kctlmsg.Note
}

// beginUndelete is begin for an undelete. Nothing changes until the logs have been verified and the
// plan has been accepted.
func (s *Service) beginUndelete(ctx context.Context, q kctlmsg.RestoreRequest, report func(step string),
) (kctlmsg.RestorePlan, error) {
	q.ID = cmp.Or(q.ID, rand.Text())
	draw := randomChoices() // every plan must give the topic the id with which the offsets are committed
	u := &undelete{Service: s, in: plan.Input{
		Request: q, HasStore: s.o.Store != nil, NowMillis: s.o.Wall().UnixMilli(),
		NewRandomInputs: func() controller.TopicRandomness { return draw },
	}}
	report("verifying the retained logs")
	if err := u.describe(ctx); err != nil {
		return kctlmsg.RestorePlan{}, err
	}
	u.logs = make([]metadata.UndeletedLog, len(u.topic.Logs))
	p, err := u.decide(ctx, true) // report a name conflict before the slow verification
	if err == nil {
		err = u.checkLevel(p.Begin)
	}
	if err == nil {
		err = u.chooseLogs(ctx)
	}
	if err == nil {
		p, err = u.decide(ctx, true)
	}
	if err != nil {
		return kctlmsg.RestorePlan{}, err
	}
	report("collecting the offsets of groups")
	if err := u.awaitOffsetsAndTxns(ctx); err != nil {
		return kctlmsg.RestorePlan{}, err
	}
	if err := cmp.Or(u.awaitConsumers(ctx, report), u.describe(ctx)); err != nil {
		return kctlmsg.RestorePlan{}, err
	}
	if !q.DryRun {
		if err := u.restoreOffsets(ctx, p.Begin.Restore.Topics[0]); err != nil {
			return kctlmsg.RestorePlan{}, err
		}
		if p, err = u.decide(ctx, false); err != nil {
			return kctlmsg.RestorePlan{}, err
		}
		s.o.Logger.Info("restoring a deleted topic", "topic", q.Topic, "as", p.Begin.Restore.Topics[0].Name)
	}
	p.ID, p.Notes = q.ID, append(p.Notes, u.notes...)
	for _, o := range u.topic.Notes.GetOffsets() { // they are sorted by group
		p.Groups = slices.Compact(append(p.Groups, string(o.Group)))
	}
	return p.RestorePlan, nil
}

func (u *undelete) notef(format string, args ...any) {
	note := kctlmsg.Note{Topic: u.in.Request.Topic, Text: fmt.Sprintf(format, args...)}
	if !slices.Contains(u.notes, note) {
		u.notes = append(u.notes, note)
	}
}

// describe asks the brokers what they have of the topic. The user was authorized by the topic's
// name, so that must match its id.
func (u *undelete) describe(ctx context.Context) error {
	q := u.in.Request
	id, _ := uuid.Parse(q.Deleted) // no topic has the zero id
	t, silent := u.o.Retained.Describe(ctx, id)
	if t == nil || t.Name != q.Topic {
		return archive.NotFoundf("no broker retains a deleted topic %s with the id %s", q.Topic, q.Deleted)
	}
	u.topic, u.unresponsive = t, silent
	return nil
}

func (u *undelete) decide(ctx context.Context, dry bool) (plan.Plan, error) {
	t := plan.DeletedTopic{
		ID: u.topic.ID, ReplicationFactor: u.topic.ReplicationFactor, Settings: u.topic.Settings, Logs: u.logs,
		CommittedProducers: u.topic.ProducersWithCommittedTxns(), FreeBytes: u.topic.FreeBytes,
	}
	for _, c := range slices.Concat(u.topic.Logs...) {
		t.LeaderEpoch = max(t.LeaderEpoch, metadata.LeaderEpoch(c.LeaderEpoch))
	}
	return u.decideWith(ctx, u.in, dry, func(in plan.Input) (plan.Plan, error) { return plan.MakeUndelete(in, t) })
}

func (u *undelete) checkLevel(begin metadata.AlterRestore) error {
	im := u.o.Quorum.Image()
	raise, err := im.CheckLevel(begin, u.o.Levels)
	founded, _ := strconv.Atoi(im.Configs(metadata.Resource{Type: metadata.ResourceBroker})[config.InitialClusterLevelKey])
	if len(raise) > 0 && metadata.ClusterLevel(founded) < metadata.UndeleteLevel {
		u.notef("This restore raises the cluster level to %d. After that, the brokers cannot be rolled back to 0.8.0.",
			metadata.UndeleteLevel)
	}
	return err
}

// awaitOffsetsAndTxns waits until the brokers know all offsets of the topic and the outcomes of all its
// transactions. It aborts the transactions that are still open: if one committed later, the restored
// topic would be missing its records or its offsets.
func (u *undelete) awaitOffsetsAndTxns(ctx context.Context) error {
	q := u.in.Request
	inTopic := func(p metadata.TxnPartition) bool { return p.Topic == u.topic.ID }
	err := retry(ctx, coordinatorTimeout, func() error {
		producers, err := u.o.Retained.FlushOffsets(ctx, u.topic.ID, u.topic.Name)
		open := 0
		for t := range u.o.Quorum.Image().ActiveTxns() {
			wrote := slices.ContainsFunc(t.Partitions, inTopic)
			if t.State == metadata.TxnOngoing && (wrote || slices.Contains(producers, t.ProducerID)) {
				open++
				if !q.DryRun {
					err = errors.Join(err, u.o.AbortTxn(ctx, t))
				}
			}
		}
		if open > 0 {
			u.notef("The restore aborts %s that had not ended since the deletion.", humanize.Count(open, "transaction"))
		}
		if err == nil && !q.DryRun && open+len(producers) > 0 {
			return errors.New("a transaction has not ended")
		}
		return err
	})
	if err != nil && q.Partial && ctx.Err() == nil {
		u.notef("Groups may be restored with older offsets or with none: %v.", err)
		return nil
	} else if err != nil {
		return archive.Rejectedf("the offsets of groups cannot be restored completely: %v; try again, or add --partial "+
			"to accept that", err)
	}
	return nil
}

// awaitConsumers waits until no consumer has partitions of another topic with the restored one's name.
func (u *undelete) awaitConsumers(ctx context.Context, report func(step string)) error {
	name := cmp.Or(u.in.Request.As, u.in.Request.Topic)
	return retry(ctx, releaseTimeout, func() error {
		groups := u.o.Retained.StaleGroups(ctx, u.topic.ID, name)
		if len(groups) == 0 {
			return nil
		}
		report("waiting for consumers to stop, or to give up their partitions of an earlier topic named " + name)
		return StaleGroupsError{name, groups}
	})
}

// restoreOffsets sends the groups' offsets to their coordinators.
func (u *undelete) restoreOffsets(ctx context.Context, t metadata.RestoredTopic) error {
	var offsets []*wire.PbRetainedOffset
	for _, o := range u.topic.Notes.GetOffsets() {
		if uint(o.Partition) < uint(len(u.logs)) {
			o.Offset = min(o.Offset, u.logs[o.Partition].End) // a consumer beyond the end would be reset
			offsets = append(offsets, o)
		}
	}
	err := retry(ctx, coordinatorTimeout, func() (err error) {
		groups, exists := u.o.Quorum.Image().Topic(metadata.OffsetsTopic)
		byCoordinator := map[metadata.BrokerID][]*wire.PbRetainedOffset{}
		for i := 0; exists && i < len(offsets); i++ {
			shard := group.PartitionFor(string(offsets[i].Group), int32(len(groups.Partitions)))
			leader := groups.Partitions[shard].Leader
			byCoordinator[leader] = append(byCoordinator[leader], offsets[i])
		}
		for broker, some := range byCoordinator {
			err = errors.Join(err, u.o.Retained.RestoreOffsets(ctx, broker, t.ID, t.Name, some))
		}
		return err
	})
	if err != nil && u.in.Request.Partial && ctx.Err() == nil {
		u.notef("Some groups are restored without their offsets: %v.", err)
		return nil
	} else if err != nil {
		return archive.Rejectedf("the topic was not restored, because its groups' offsets cannot be committed: %v", err)
	}
	return nil
}

// retry calls try until it succeeds, or the timeout has passed.
func retry(ctx context.Context, timeout time.Duration, try func() error) error {
	backoff := timeutil.Backoff{First: minPollInterval, Max: errorBackoff}
	for until, n := time.Now().Add(timeout), 0; ; n++ {
		if err := try(); err == nil || time.Now().After(until) || !timeutil.Sleep(ctx.Done(), backoff.Delay(n)) {
			return err
		}
	}
}

// joinUndelete is joinRestore if r or q is an undelete.
func (s *Service) joinUndelete(r *metadata.Restore, q kctlmsg.RestoreRequest) (kctlmsg.RestorePlan, error) {
	if !r.IsUndelete() || r.Topics[0].Source.String() != q.Deleted || r.Topics[0].Name != cmp.Or(q.As, q.Topic) {
		return kctlmsg.RestorePlan{}, busyError(r)
	}
	topics := plan.RetainedLogSource{Restore: r}.RestoredTopics(s.o.Quorum.Image())
	return kctlmsg.RestorePlan{ID: r.ID, Resumed: r.ID != q.ID, Topics: topics, Notes: notesOf(r.Notes...)}, nil
}

// retainedReader reads the retained logs of an undelete.
type retainedReader struct {
	plan.RetainedLogSource
	logs *retained.Service
}

func (r retainedReader) scanBatches(ctx context.Context, id metadata.PartitionID, span plan.IngestSpan, from int64, v visitor,
) error {
	for from = max(from, span.Start); from < span.End; {
		batches, err := r.logs.Read(ctx, r.Undeleted[id.Partition].Broker, id, from, span.End)
		if errors.As(err, new(retained.LostError)) {
			return archive.Rejectedf("%v", err)
		} else if err != nil {
			return fmt.Errorf("%w; to restore from another replica, delete the topic and undelete it again", err)
		}
		next := nextOffset(batches)
		if next <= from { // compaction has removed the last records
			return nil
		}
		if err := v.batches(batches); err != nil {
			return err
		}
		from = next
	}
	return nil
}
