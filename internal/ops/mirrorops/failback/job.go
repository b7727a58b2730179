package failback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/failpoint"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	workers       = 8 // partitions that are sent concurrently
	maxBatchBytes = 512 << 10
)

// Job sends the new records of some mirrored topics back to the old source. Each step can be
// repeated, so a job that was killed or has failed is simply run again.
type Job struct {
	rawlog.ClusterPair
	Mirror string
	Topics []kctlmsg.MirrorTopic // STOPPED or RETURNING
	Groups func(name string) bool
	DryRun bool
}

// PartitionResult is the outcome for one partition.
type PartitionResult struct {
	ops.TopicPartition
	CutoverOffset int64 // the offset at which mirroring ended
	End           int64 // of the local log
	Sent          int64 // records, by all runs together
	Shift         int64 // how much lower the last record's offset is at the source; 0: all offsets are equal
	Deleted       int64 // offsets after CutoverOffset that were deleted locally, and cannot be sent
	// OnlyAtSource is how many mirrored offsets, all below Start, were deleted locally but not at
	// the source.
	OnlyAtSource, Start int64
	// Tombstones is the number of tombstones that compaction has removed from the local log, and
	// that this run recreates.
	Tombstones int
	Groups     int // how many groups got an offset at the source
	Err        error

	sender *PartitionSender
	local  *rawlog.Partition
}

// Run first makes all checks that it can. Only then does it make the local topics read-only, make
// the source's topics writable again, and send the records and the groups' offsets.
func (j Job) Run(ctx context.Context) ([]PartitionResult, error) {
	topics, rows, err := j.checkTopics(ctx)
	if err != nil {
		return nil, operr.Wrap("nothing was changed", err)
	}
	if j.DryRun {
		return rows, forEachPartition(rows, func(i int) error { return rows[i].countTombstones(ctx) })
	}
	if err := j.sendRecordsAndOffsets(ctx, topics, rows); err != nil {
		return rows, &operr.Error{
			Text: "the failback did not complete",
			Err:  err, Advice: adviceFor(j.Mirror, err),
		}
	}
	return rows, nil
}

func adviceFor(mirror string, err error) string {
	cancel := "Any topics that the failback made read-only in this cluster stay read-only; to cancel the failback " +
		"and make them writable again, run " + humanize.Command("`kctl mirror back %s --cancel`", mirror)
	if several, ok := errors.AsType[*operr.MultiError](err); ok {
		err = several.First()
	}
	if errors.Is(err, errOtherProducer) {
		return "each cluster now has records that are missing from the other. " + cancel
	}
	return "fix the cause and run the command again to resume. " + cancel
}

// Cancel makes the local topics writable again. The records that were sent stay at the source, and
// a later run continues after them.
func (j Job) Cancel(ctx context.Context) error {
	_, err := j.requestStep(ctx, kctlmsg.FailbackStepCancel)
	return err
}

func (j Job) checkTopics(ctx context.Context) ([]rawlog.Topic, []PartitionResult, error) {
	state, err := j.requestStep(ctx, kctlmsg.FailbackStepRead)
	if err != nil {
		return nil, nil, err
	}
	topics, errs := make([]rawlog.Topic, len(j.Topics)), make([]error, len(j.Topics))
	tasks.RunParallel(workers, len(topics), func(i int) {
		if topics[i], errs[i] = j.OpenTopic(ctx, j.Topics[i]); errs[i] == nil {
			errs[i] = j.checkTopic(topics[i], len(state.Topics[i].Partitions))
		}
		errs[i] = operr.Wrap("topic "+j.Topics[i].Name, errs[i])
	})
	if err := operr.Join(errs...); err != nil {
		return nil, nil, err
	}
	var storing sync.Mutex
	var rows []PartitionResult
	var of []*rawlog.Topic
	for i, t := range topics {
		for n, local := range t.Local {
			sender := &PartitionSender{
				Local: local, Source: t.Source[n], Mark: state.Topics[i].Partitions[n].Checkpoint, StoreMark: j.markStore(t.Name, &storing),
				BatchBytes: batchBytes(t), OtherRunTimeout: j.Source.Timeout,
				Compacted: t.Compacted(), NowMs: j.Local.Now().UnixMilli(), keyBytes: maxKeyBytes,
			}
			rows, of = append(rows, PartitionResult{TopicPartition: local.TopicPartition, sender: sender, local: local}), append(of, &topics[i])
		}
	}
	if err := forEachPartition(rows, func(i int) error { return rows[i].locateProgress(ctx, of[i]) }); err != nil {
		return nil, nil, err
	}
	_, err = j.awaitGroups(ctx)
	return topics, rows, err
}

// checkTopic rejects a topic whose records cannot be sent back to the source cluster, and warns of
// anything that the source will not receive.
func (j Job) checkTopic(t rawlog.Topic, partitions int) error {
	warn := j.Local.Warn
	format := rawlog.ConfigValue(t.SourceSettings, "message.format.version")
	switch {
	case len(t.Local) != partitions:
		return &operr.Error{
			Kind: operr.KindConflict, Text: "partitions are being added to the topic",
			Advice: "run the command again",
		}
	case len(t.Source) < len(t.Local):
		return &operr.Error{
			Kind: operr.KindPrecondition, Advice: "add the missing partitions on the source",
			Text: fmt.Sprintf("the topic has %d partitions in this cluster but %d on the source", len(t.Local), len(t.Source)),
		}
	case t.SourceID != "" && t.SourceID != ops.TopicID(t.Source[0].ID):
		return &operr.Error{Kind: operr.KindConflict, Text: "the topic was deleted and recreated on the source"}
	case strings.HasPrefix(format, "0.") && !strings.HasPrefix(format, "0.11"):
		warn("topic %s has message.format.version=%s on the source; if the source is older than Kafka 3.0, raise "+
			"this setting to 0.11.0 or later so that the failback can write to the topic",
			t.Name, format)
	}
	if rawlog.ConfigValue(t.SourceSettings, "message.timestamp.type") == "LogAppendTime" {
		warn("topic %s uses LogAppendTime on the source, so records that are sent back get new timestamps", t.Name)
	}
	return nil
}

// batchBytes returns the size limit for the batches that are sent. It leaves room for a source that
// compresses a batch again, to a larger size.
func batchBytes(t rawlog.Topic) int {
	limit, err := strconv.Atoi(rawlog.ConfigValue(t.SourceSettings, mirror.MaxMessageBytes))
	if t.Frozen { // the local topic still has the value from before the freeze
		limit, err = strconv.Atoi(cmp.Or(t.MaxBytesBeforeFreeze, rawlog.ConfigValue(t.LocalSettings, mirror.MaxMessageBytes)))
	}
	if err != nil {
		return maxBatchBytes
	}
	return min(maxBatchBytes, limit/2)
}

func (r *PartitionResult) locateProgress(ctx context.Context, t *rawlog.Topic) (err error) {
	if r.CutoverOffset, err = t.MirrorEndOffset(ctx, int(r.Partition)); err != nil {
		return err
	}
	r.sender.CutoverOffset = r.CutoverOffset
	b, err := r.local.Bounds(ctx)
	if err != nil {
		return err
	}
	r.End, r.Deleted = b.End, max(0, b.Start-r.CutoverOffset)
	source, err := r.sender.Source.Bounds(ctx)
	if err != nil {
		return operr.Wrap("the source", err)
	}
	r.Start = min(b.Start, r.CutoverOffset)
	r.OnlyAtSource = max(0, r.Start-source.Start)
	err = r.sender.RecoverProgress(ctx)
	r.Sent = r.sender.SentRecords()
	return err
}

// countTombstones determines how many tombstones a run would recreate. Clients may still be writing
// to the local log, so it is read only up to the last stable offset.
func (r *PartitionResult) countTombstones(ctx context.Context) error {
	b, err := r.local.Bounds(ctx)
	if err != nil {
		return err
	}
	keys, err := r.sender.KeysWithRemovedTombstones(ctx, b.Stable)
	r.Tombstones = len(keys)
	return err
}

func (j Job) sendRecordsAndOffsets(ctx context.Context, topics []rawlog.Topic, rows []PartitionResult) error {
	producerID, err := j.producerID(ctx)
	if err != nil {
		return operr.Wrap("failed to get a producer ID from the source", err)
	}
	state, err := j.requestStep(ctx, kctlmsg.FailbackStepBegin)
	if err != nil {
		return err
	}
	for i, t := range topics {
		if len(state.Topics[i].Partitions) != len(t.Local) {
			return fmt.Errorf("partitions were added to topic %s while the command was running", t.Name)
		}
		for n, local := range t.Local {
			local.RequireLeaderEpoch(state.Topics[i].Partitions[n].LeaderEpoch)
		}
	}
	// The source becomes writable only after the local logs have their final end, so that the two
	// clusters never accept writes at the same time.
	if err := forEachPartition(rows, func(i int) error { return rows[i].awaitEnd(ctx, j.Local.Timeout) }); err != nil {
		return err
	}
	failpoint.At("back-thaw", j.Mirror)
	if err := j.unfreezeSource(ctx, topics); err != nil {
		return err
	}
	oneDone := j.ProgressCounter(len(rows))
	if err := forEachPartition(rows, func(i int) error {
		defer oneDone()
		return rows[i].send(ctx, producerID)
	}); err != nil {
		return err
	}
	failpoint.At("back-offsets", j.Mirror)
	if err := j.sendOffsets(ctx, rows); err != nil {
		return err
	}
	failpoint.At("back-finish", j.Mirror)
	if err := forEachPartition(rows, func(i int) error { return rows[i].sender.RecoverProgress(ctx) }); err != nil {
		return err
	}
	_, err = j.requestStep(ctx, kctlmsg.FailbackStepDone)
	return err
}

func (j Job) producerID(ctx context.Context) (id int64, err error) {
	err = rawlog.Retry(ctx, j.Source, func(ctx context.Context) error {
		resp, err := kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, j.Source.Kafka)
		if err != nil {
			return err
		}
		id = resp.ProducerID
		return kerr.ErrorForCode(resp.ErrorCode)
	})
	return id, err
}

// awaitEnd finds the final end offset of a read-only log. A leader reports no end before all
// records of earlier epochs are committed (KIP-207), and after that only markers can follow.
func (r *PartitionResult) awaitEnd(ctx context.Context, timeout time.Duration) error {
	errOpen := errors.New("a transaction is still open; see `kctl txn list`")
	isOpen := func(err error) bool { return errors.Is(err, errOpen) }
	return ops.Retry{Retriable: isOpen, Backoff: 100 * time.Millisecond, Timeout: timeout}.Do(ctx, func() error {
		b, err := r.local.Bounds(ctx)
		if err == nil && b.Stable < b.End {
			return &operr.Error{Kind: operr.KindPrecondition, Err: errOpen}
		}
		r.End, r.Deleted = b.End, max(0, b.Start-r.CutoverOffset)
		return err
	})
}

func (r *PartitionResult) send(ctx context.Context, producerID int64) error {
	r.sender.ProducerID = producerID
	var err error
	// A new leader may be missing a tombstone that the old one had when the keys were compared.
	for epoch := int32(-2); err == nil && epoch != r.local.Epoch; {
		epoch = r.local.Epoch
		err = r.sender.Send(ctx, r.End)
	}
	r.Sent, r.Shift, r.Tombstones = r.sender.SentRecords(), r.sender.OffsetDelta(), len(r.sender.tombstoneOffsets)
	if err != nil {
		return err
	}
	return r.sender.Finish(ctx)
}

// forEachPartition runs a step for all partitions. A partition that fails does not stop the others.
func forEachPartition(rows []PartitionResult, do func(i int) error) error {
	tasks.RunParallel(workers, len(rows), func(i int) { rows[i].Err = do(i) })
	return operr.ForEachJoinErrors(rows, func(r PartitionResult) error { return operr.Wrap(r.String(), r.Err) })
}

func (j Job) requestStep(ctx context.Context, step kctlmsg.FailbackStep) (kctlmsg.FailbackState, error) {
	q := kctlmsg.FailbackRequest{Name: j.Mirror, Step: step}
	for _, t := range j.Topics {
		q.Topics = append(q.Topics, t.Name)
	}
	return j.sendRequest(ctx, q)
}

// markStore returns the function that stores the failback checkpoints of a topic in the mirror. It
// sends one checkpoint at a time, because concurrent changes of a mirror conflict.
func (j Job) markStore(topic string, turn *sync.Mutex) CheckpointStore {
	return func(ctx context.Context, prev, next kctlmsg.FailbackCheckpoint) (kctlmsg.FailbackCheckpoint, error) {
		q := kctlmsg.FailbackRequest{Name: j.Mirror, Step: kctlmsg.FailbackStepSaveCheckpoint, Topics: []string{topic}, Prev: prev, Next: next}
		if prev != next && prev.To != 0 {
			failpoint.At("back-sent", j.Mirror)
		}
		turn.Lock()
		state, err := j.sendRequest(ctx, q)
		turn.Unlock()
		if err != nil {
			return prev, err
		}
		failpoint.At("back-marked", j.Mirror)
		return state.Topics[0].Partitions[0].Checkpoint, nil
	}
}

func (j Job) sendRequest(ctx context.Context, q kctlmsg.FailbackRequest) (state kctlmsg.FailbackState, err error) {
	err = rawlog.Retry(ctx, j.Local, func(ctx context.Context) (err error) {
		if state, err = kctlmsg.MirrorFailback.Call(ctx, j.Local.Kafka, q); err != nil {
			return err
		}
		switch state.Code {
		case kerr.InvalidRequest.Code, kerr.PolicyViolation.Code, kerr.ResourceNotFound.Code:
			return &operr.Error{Kind: operr.KindPrecondition, Text: state.Reason}
		}
		return state.Err() // such as no controller, or a conflicting change; both are retried
	})
	return state, err
}

// unfreezeSource makes the source's topics writable again. A local broker lifts the freeze with the
// mirror's credentials, and the job waits until each broker of the source shows the change.
func (j Job) unfreezeSource(ctx context.Context, topics []rawlog.Topic) error {
	if _, err := j.requestStep(ctx, kctlmsg.FailbackStepUnfreeze); err != nil {
		return operr.Wrap("failed to unfreeze the source topics", err)
	}
	errs := make([]error, len(topics))
	tasks.RunParallel(workers, len(topics), func(i int) {
		t := topics[i]
		if !t.Frozen {
			return
		}
		want := map[string]*string{mirror.MaxMessageBytes: nil}
		if t.MaxBytesBeforeFreeze != "" {
			want[mirror.MaxMessageBytes] = &t.MaxBytesBeforeFreeze
		}
		errs[i] = operr.Wrap("failed to unfreeze source topic "+t.Name,
			rawlog.Retry(ctx, j.Source, func(ctx context.Context) error {
				return j.Source.WaitForConfigs(ctx, ops.TopicResource(t.Name), want)
			}))
	})
	return operr.Join(errs...)
}
