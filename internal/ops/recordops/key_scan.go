package recordops

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/tasks"
)

const scanWorkers, scanBytes, maxScannedBatch = 4, 1 << 20, 16 << 20

// scan reads the records of one topic, including those of open and aborted transactions.
type scan struct {
	client        ops.Client
	maxBatchBytes int
	// visit gets each partition's records in order. Calls do not overlap, and must not retain the
	// record.
	visit func(*kgo.Record)

	visiting sync.Mutex
}

// logsWithID returns a topic's partitions with the topic id, which fetches need.
func logsWithID(ctx context.Context, c ops.Client, topic string) ([]ops.LogRange, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(c.Timeout, ops.ResponseTimeout))
	defer cancel()
	leaders, err := logread.PartitionLeaders(ctx, c, topic)
	if err != nil {
		return nil, err
	}
	logs, err := c.LogRanges(ctx, []string{topic}, kgo.ReadUncommitted())
	for i := range logs {
		logs[i].ID = leaders[0].ID
	}
	return logs, err
}

// mayRead reports whether the user may read a topic. Checking first avoids a denied fetch, which
// the brokers would report.
func mayRead(ctx context.Context, c ops.Client, topic string) bool {
	return !ops.ForbiddenResources(ctx, c.Kafka, acl.Read, acl.Topic, topic)[topic]
}

// run reads each log from its Start to its End. If one fails, it still reads the others.
func (s *scan) run(ctx context.Context, logs []ops.LogRange) error {
	errs := make([]error, len(logs))
	tasks.RunParallel(scanWorkers, len(logs), func(i int) { errs[i] = operr.Wrap(logs[i].String(), s.read(ctx, logs[i])) })
	return cmp.Or(errs...)
}

// read fails if it makes no progress for the client's timeout.
func (s *scan) read(ctx context.Context, g ops.LogRange) (err error) {
	decoder := logread.NewDecoder(g.TopicPartition, s.maxBatchBytes)
	retry := ops.Retry{Backoff: 200 * time.Millisecond, Retriable: func(err error) bool {
		return kerr.IsRetriable(err) || ops.IsBrokerUnreachable(err) || errors.Is(err, kerr.OffsetOutOfRange) ||
			errors.Is(err, logread.ErrPartitionOmitted) || errors.Is(err, errNoRecords)
	}}
	for err == nil && g.Start < g.End {
		ctx, cancel := context.WithTimeout(ctx, cmp.Or(s.client.Timeout, ops.ResponseTimeout))
		err = retry.Do(ctx, func() error { return s.advance(ctx, &g, decoder) })
		cancel()
	}
	return err
}

// advance visits the records of one fetch, and moves g.Start past them. After a failed fetch, it
// updates g for the next attempt, because the leader or the log start offset may have changed.
func (s *scan) advance(ctx context.Context, g *ops.LogRange, decoder *logread.Decoder) error {
	reader := logread.Reader{Send: logread.TransportWithRetries(s.client.Kafka), MaxBytes: scanBytes, Wait: time.Second}
	f, err := reader.Fetch(ctx, *g, g.Start)
	if err != nil {
		now, _ := logread.PartitionLeaders(ctx, s.client, g.Topic) // without them, the next attempt fails too
		if int(g.Partition) < len(now) {
			g.Leader = now[g.Partition].Leader
		}
		if start, err := reader.ListOffset(ctx, *g, logread.EarliestTimestamp); err == nil && start > g.Start {
			g.Start = start
			return nil
		}
		return err
	}
	s.visiting.Lock()
	defer s.visiting.Unlock()
	from := g.Start
	for b, err := range logread.Batches(f) {
		if err == nil && !b.Control() {
			for r := range decoder.Records(b, g.Start) {
				s.visit(r)
			}
			err = decoder.Err()
		}
		if err != nil {
			return err
		}
		g.Start = max(g.Start, b.NextOffset())
	}
	if g.Start == from {
		return errNoRecords
	}
	return nil
}
