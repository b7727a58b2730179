package recordio

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	pollTime = 250 * time.Millisecond
	// stallExpiry is how long a partition must go without a fetch error before it counts as
	// recovered. For a partition without new records, there is no other sign of recovery. It is
	// longer than the client's retry backoff.
	stallExpiry = 15 * time.Second
)

// stallDetector tracks the partitions whose fetches keep failing, which the client library would
// retry silently and indefinitely. It requires a client with kgo.KeepRetryableFetchErrors.
type stallDetector struct {
	l            *admin.Client
	failed       map[ops.TopicPartition]stall
	lastRecordAt time.Time // when the last record arrived
	warned       time.Time
	warning      string
}

// stall describes a partition's fetch failures since its last record.
type stall struct {
	first, last time.Time
	err         error
}

func (s stall) length() time.Duration { return s.last.Sub(s.first) }

func newStallDetector(l *admin.Client) *stallDetector {
	return &stallDetector{l: l, failed: map[ops.TopicPartition]stall{}}
}

func (w *stallDetector) note(tp ops.TopicPartition, err error) {
	s, now := w.failed[tp], time.Now()
	if now.Sub(s.last) > stallExpiry {
		s.first = now
	}
	s.last, s.err = now, err
	w.failed[tp] = s
}

// poll waits up to pollTime for records, or for an error that is not retriable.
func (w *stallDetector) poll(ctx context.Context, cl *kgo.Client) kgo.Fetches {
	ctx, cancel := context.WithTimeout(ctx, pollTime)
	defer cancel()
	for {
		fetches := cl.PollFetches(ctx)
		if !w.takeErrors(fetches) || !fetches.Empty() || fetches.Err() != nil {
			return fetches
		}
		// Each poll makes the client retry. The backoff is short while other partitions are
		// delivering records.
		if !timeutil.Sleep(ctx.Done(), min(time.Since(w.lastRecordAt), pollTime)+time.Millisecond) {
			return nil
		}
	}
}

// takeErrors records the retriable errors and removes them from fetches. It reports whether it
// found any.
func (w *stallDetector) takeErrors(fetches kgo.Fetches) (found bool) {
	for _, f := range fetches {
		for _, t := range f.Topics {
			for i, p := range t.Partitions {
				tp := ops.TopicPartition{Topic: t.Topic, Partition: p.Partition}
				if len(p.Records) > 0 {
					delete(w.failed, tp)
					w.lastRecordAt = time.Now()
				}
				if t.Topic == "" || !kerr.IsRetriable(p.Err) { // a group's errors have no topic
					continue
				}
				if p.Partition >= 0 { // otherwise the reader waits for a topic to be created
					w.note(tp, p.Err)
				}
				// A topic ID that stays unknown belongs to a deleted topic, so retrying is
				// pointless.
				if !errors.Is(p.Err, kerr.UnknownTopicID) || w.failed[tp].length() < IdleHintDelay {
					t.Partitions[i].Err, found = nil, true
				}
			}
		}
	}
	return found
}

// stalledFor lists the partitions whose fetches have been failing for at least d, and still are.
func (w *stallDetector) stalledFor(d time.Duration) (partitions []ops.TopicPartition) {
	maps.DeleteFunc(w.failed, func(_ ops.TopicPartition, s stall) bool { return time.Since(s.last) > stallExpiry })
	for tp, s := range w.failed {
		if s.length() >= d {
			partitions = append(partitions, tp)
		}
	}
	slices.SortFunc(partitions, ops.TopicPartition.Compare)
	return partitions
}

// check warns about stalled partitions. It returns an error if a partition that must be read to its
// end has been failing for the command's timeout, but lets the other partitions deliver their
// records first.
func (w *stallDetector) check(ctx context.Context, awaitsEnd func(ops.TopicPartition) bool) error {
	overdue := slices.DeleteFunc(w.stalledFor(w.l.Timeout), func(tp ops.TopicPartition) bool { return !awaitsEnd(tp) })
	if len(overdue) > 0 && time.Since(w.lastRecordAt) >= min(w.l.Timeout, IdleHintDelay) {
		text := fmt.Sprintf("gave up after %s (--timeout): %s", w.l.Timeout, w.explain(ctx, overdue))
		return &exit.Error{Status: exit.Timeout, Text: text}
	}
	stuck := w.stalledFor(IdleHintDelay)
	if len(stuck) == 0 {
		w.warning = ""
		return nil
	}
	// The brokers need a few seconds to learn the cause, so they are asked again, at increasing
	// intervals.
	if s := w.failed[stuck[0]]; s.last.Sub(w.warned) >= max(IdleHintDelay, s.length()/2) {
		if text := w.explain(ctx, stuck); text != w.warning {
			w.l.Session.Warn("still retrying: %s", text)
			w.warning = text
		}
		w.warned = time.Now()
	}
	return nil
}

func (w *stallDetector) explain(ctx context.Context, stuck []ops.TopicPartition) string {
	tp, cause := w.askLeader(ctx, stuck)
	if cause == "" {
		cause = exit.ErrorText(w.failed[tp].err)
	}
	if len(stuck) > 1 {
		cause += "; reads also fail in " + humanize.Count(len(stuck)-1, "other partition")
	}
	return fmt.Sprintf("%s cannot be read: %s; run `kctl doctor` for a suggested fix", tp, cause)
}

// askLeader asks the first partition's leader why any of the partitions is failing, because a fetch
// response has only an error code. The cause is empty if the broker does not report one; Apache
// Kafka never does.
func (w *stallDetector) askLeader(ctx context.Context, stuck []ops.TopicPartition) (_ ops.TopicPartition, cause string) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	log, found, _ := currentLeaders{}.find(ctx, w.l, stuck[0])
	if !found || log.Leader < 0 {
		return stuck[0], ""
	}
	report, _ := kctlmsg.DescribeLogs.Call(ctx, ops.BestEffortRequestor(w.l.Kafka.Broker(int(log.Leader))), kctlmsg.EmptyRequest{})
	parts := []taskhealth.Kind{taskhealth.KindLostRecords, taskhealth.KindArchiveReads, taskhealth.KindReads}
	kinds := []string{kctlmsg.LogCorrupt, kctlmsg.LogOpenFailed, kctlmsg.LogMissingArchivedRecords}
	for _, tp := range stuck {
		for _, l := range report.Logs {
			if l.Topic == tp.Topic && l.Partition == tp.Partition && slices.Contains(kinds, l.Kind) {
				return tp, l.Reason
			}
		}
		for _, f := range report.Failing {
			if f.Subject == tp.String() && slices.Contains(parts, taskhealth.Kind(f.Part)) {
				return tp, f.Reason
			}
		}
	}
	return stuck[0], ""
}
