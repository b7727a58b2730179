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
	// stallExpiry is longer than the client's pause between two attempts. Only time shows that a
	// partition without new records works again.
	stallExpiry = 15 * time.Second
)

// stallDetector watches the partitions whose fetches keep failing, which a client library retries for ever
// without a word. It needs a client with kgo.KeepRetryableFetchErrors.
type stallDetector struct {
	l            *admin.Client
	failed       map[ops.TopicPartition]stall
	lastRecordAt time.Time // of the last record
	warned       time.Time
	warning      string
}

// stall is a partition's failures since its last record.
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

// poll waits a moment for records, or for an error that a retry does not cure.
func (w *stallDetector) poll(ctx context.Context, cl *kgo.Client) kgo.Fetches {
	ctx, cancel := context.WithTimeout(ctx, pollTime)
	defer cancel()
	for {
		fetches := cl.PollFetches(ctx)
		if !w.takeErrors(fetches) || !fetches.Empty() || fetches.Err() != nil {
			return fetches
		}
		// Each poll makes the client try again. The pause is short while other partitions deliver.
		if !timeutil.Sleep(ctx.Done(), min(time.Since(w.lastRecordAt), pollTime)+time.Millisecond) {
			return nil
		}
	}
}

// takeErrors notes and removes the errors that the client retries, and reports whether it found any.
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
				// An id that stays unknown is that of a deleted topic, which never comes back.
				if !errors.Is(p.Err, kerr.UnknownTopicID) || w.failed[tp].length() < IdleThreshold {
					t.Partitions[i].Err, found = nil, true
				}
			}
		}
	}
	return found
}

// stalledFor lists the partitions that have failed for a time, and still do.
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

// check warns of lasting failures. It ends the read if a partition whose end is awaited has failed
// for the command's timeout, but lets the other partitions deliver their records first.
func (w *stallDetector) check(ctx context.Context, awaitsEnd func(ops.TopicPartition) bool) error {
	overdue := slices.DeleteFunc(w.stalledFor(w.l.Timeout), func(tp ops.TopicPartition) bool { return !awaitsEnd(tp) })
	if len(overdue) > 0 && time.Since(w.lastRecordAt) >= min(w.l.Timeout, IdleThreshold) {
		text := fmt.Sprintf("gave up after %s (--timeout): %s", w.l.Timeout, w.explain(ctx, overdue))
		return &exit.Error{Status: exit.Timeout, Text: text}
	}
	stuck := w.stalledFor(IdleThreshold)
	if len(stuck) == 0 {
		w.warning = ""
		return nil
	}
	// The brokers know the cause only after some seconds, so they are asked again, but ever more rarely.
	if s := w.failed[stuck[0]]; s.last.Sub(w.warned) >= max(IdleThreshold, s.length()/2) {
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
		cause = exit.Text(w.failed[tp].err)
	}
	if len(stuck) > 1 {
		cause += "; reads also fail in " + humanize.Count(len(stuck)-1, "other partition")
	}
	return fmt.Sprintf("%s cannot be read: %s; run `kctl doctor` for a suggested fix", tp, cause)
}

// askLeader asks the first partition's leader why any of the partitions fails, because a fetch
// response has only a code. The cause is empty if the broker does not say, as Kafka does not.
func (w *stallDetector) askLeader(ctx context.Context, stuck []ops.TopicPartition) (_ ops.TopicPartition, cause string) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	log, found, _ := currentLeaders{}.find(ctx, w.l, stuck[0])
	if !found || log.Leader < 0 {
		return stuck[0], ""
	}
	report, _ := kctlmsg.DescribeLogs.Call(ctx, ops.Optional(w.l.Kafka.Broker(int(log.Leader))), kctlmsg.Empty{})
	parts := []taskhealth.Kind{taskhealth.LostRecords, taskhealth.ArchiveReads, taskhealth.Reads}
	kinds := []string{kctlmsg.LogCorrupt, kctlmsg.LogOpenFailed, kctlmsg.LogAwaitsArchive}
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
