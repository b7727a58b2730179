package recordio

import (
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// RetryLogger remembers why the producer last retried. franz-go reports that only to its logger, in
// a debug line for each response; TestProduceReportsCauseOfRetries fails if an upgrade changes the
// line.
type RetryLogger struct{ last atomic.Pointer[error] }

var retriedBatch = lazyregexp.New(`retrying@[^(]*\(([A-Z_]+):`)

// Level implements kgo.Logger.
func (*RetryLogger) Level() kgo.LogLevel { return kgo.LogLevelDebug }

// Log implements kgo.Logger.
func (r *RetryLogger) Log(level kgo.LogLevel, message string, keysAndValues ...any) {
	for _, v := range keysAndValues {
		switch v := v.(type) {
		case error:
			if level <= kgo.LogLevelWarn { // a broker is unreachable, or a partition has no leader
				r.last.Store(&v)
			}
		case string:
			if message == "produced" {
				r.noteRejection(v)
			}
		}
	}
}

func (r *RetryLogger) noteRejection(summary string) {
	if m := retriedBatch().FindStringSubmatch(summary); m != nil {
		if found := exit.LookupKafkaErrors(m[1:]); len(found) > 0 {
			r.last.Store(new(error(found[0])))
		}
	}
}

// TimeoutError returns the error for a producer that has timed out. It includes the reason for the
// last retry, if there was one.
func (r *RetryLogger) TimeoutError(text string) error {
	f := &exit.Error{Status: exit.Timeout, Text: text}
	if last := r.last.Load(); last != nil {
		f.Text, f.Err = text+"; the last error was", *last
	}
	if _, advice := exit.Classify(f); advice == "" {
		f.Advice = "check the partition leaders with `kctl topic describe TOPIC --partitions`, or increase --timeout"
	}
	return f
}
