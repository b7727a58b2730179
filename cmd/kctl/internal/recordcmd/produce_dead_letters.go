package recordcmd

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/internal/ops/recordops"
)

// newDeadLetterReplayer returns a function that prepares a dead-letter record for replay to its
// original topic. The function fetches the original record if the dead-letter record does not
// contain it, and removes the DLQ headers if the record would be too large. Dead-letter records
// that are copied to another topic are left unchanged.
func newDeadLetterReplayer(ctx context.Context, l *recordio.Producer, topic string) func(*kgo.Record) error {
	originals, warn := recordops.OriginalRecordReader{Client: l.OpsClient()}, l.Session.WarnFuncFor(topic)
	return func(r *kgo.Record) (err error) {
		deadLetter, ok := recordops.AsDeadLetter(r)
		if !ok {
			return nil
		}
		if deadLetter.Topic != topic {
			if !deadLetter.HasOriginalRecord() {
				warn("some dead-letter records do not contain the original value and are written unchanged; the " +
					"value is restored only when you replay them to their original topic")
			}
			return nil
		}
		if !deadLetter.HasOriginalRecord() {
			err = originals.FillFromOriginal(ctx, deadLetter)
		}
		if !l.FitsSizeLimit(r) {
			r.Headers = slices.DeleteFunc(slices.Clone(r.Headers), recordops.IsDeadLetterHeader)
		}
		return err
	}
}

// skipDeadLetter reports and counts a dead-letter record that cannot be replayed. The remaining
// records are still written.
func (w *produceRun) skipDeadLetter(l *recordio.Producer, at inputPosition, why error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	l.Session.Info("skipped %s: %s", at, why)
	w.mu.outcomeTracker.failed = append(w.mu.outcomeTracker.failed, at.record)
	w.mu.skippedDeadLetters++
}
