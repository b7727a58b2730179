package recordcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// While the input stays open, the interval between searches is minSearchInterval, or
	// searchIntervalFactor times the duration of the last search if that is longer.
	minSearchInterval, searchIntervalFactor = 10 * time.Second, 5
	tombstoneChunkSize                      = 10_000
)

// searchPeriodically calls erase at intervals while the input stays open, until reading stops.
func (w *produceRun) searchPeriodically(ctx context.Context, l *recordio.Producer, q produceOptions) {
	for interval := minSearchInterval; timeutil.Sleep(q.reading.Done(), interval); {
		w.sending.Lock()
		began := time.Now()
		w.erase(ctx, l, q)
		interval = max(minSearchInterval, searchIntervalFactor*time.Since(began))
		w.sending.Unlock()
	}
}

// erase searches the topic for the keys of the tombstones read so far, and writes any additional
// tombstones that those keys need. It does nothing after an interrupt or a failure. No input record
// may be sent while it runs.
func (w *produceRun) erase(ctx context.Context, l *recordio.Producer, q produceOptions) {
	keys, _ := w.erasure.PendingTombstones()
	if keys == 0 || l.Flush() != nil || ctx.Err() != nil || w.failed() {
		return
	}
	hint := time.AfterFunc(recordio.IdleHintDelay, func() {
		l.Session.Info("searching %s for %s", q.topic, humanize.Count(keys, "key"))
	})
	more, warnings, err := w.erasure.FindExtraTombstones(ctx)
	hint.Stop()
	if f, ok := errors.AsType[*operr.Error](err); ok && f.Advice == "" {
		f.Advice = "fix the cause and run the command again, or use --find-keys=false to send tombstones unchecked"
	}
	if failure := w.writeTombstones(ctx, l, q, more); failure != nil {
		err = failure
	}
	for _, warning := range warnings {
		l.Session.Warn("%s", warning)
	}
	if err != nil {
		w.fail(err)
	}
}

// countDeferredTombstone counts a tombstone as written although it is not sent now. The search will
// write it.
func (w *produceRun) countDeferredTombstone(at inputPosition) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.outcomeTracker.add(at, nil)
}

func (w *produceRun) failed() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.err != nil
}

// writeTombstones writes each tombstone to the partition that it names.
func (w *produceRun) writeTombstones(ctx context.Context, l *recordio.Producer, q produceOptions, all []*kgo.Record,
) error {
	if len(all) == 0 {
		return nil
	}
	direct, err := l.Derive(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.AllowIdempotentProduceCancellation(),
		kgo.ProducerBatchMaxBytesFn(l.MaxBatchBytes))
	if err != nil {
		return err
	}
	defer direct.Close()
	for some := range slices.Chunk(all, tombstoneChunkSize) {
		ctx, cancel := context.WithTimeout(ctx, l.Timeout)
		results := direct.ProduceSync(ctx, some...)
		cancel()
		w.mu.Lock()
		for _, sent := range results {
			if sent.Err != nil {
				err = exit.Wrap(fmt.Sprint("failed to write a tombstone to partition ", sent.Record.Partition), sent.Err)
				continue
			}
			w.mu.keys.AddExplicitPartition(sent.Record)
			w.countLocked(l, q, sent.Record)
		}
		w.mu.Unlock()
		if err != nil {
			return err
		}
	}
	l.Session.Info("wrote %s for keys that the topic stores in another partition or encoding",
		humanize.Count(len(all), "tombstone"))
	return nil
}
