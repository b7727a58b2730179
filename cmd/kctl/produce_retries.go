package main

import (
	"regexp"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
)

// retryLog remembers why the producer last retried. franz-go reports that only to its logger, in a debug line for each
// response; TestProduceNamesTheReasonOfItsRetries fails if an upgrade changes the line.
type retryLog struct{ last atomic.Pointer[error] }

var retriedBatch = regexp.MustCompile(`retrying@[^(]*\(([A-Z_]+):`)

// Level implements kgo.Logger.
func (*retryLog) Level() kgo.LogLevel { return kgo.LogLevelDebug }

// Log implements kgo.Logger.
func (r *retryLog) Log(level kgo.LogLevel, message string, keysAndValues ...any) {
	for _, v := range keysAndValues {
		switch v := v.(type) {
		case error:
			if level <= kgo.LogLevelWarn { // a broker is unreachable, or a partition has no leader
				r.last.Store(&v)
			}
		case string:
			if message == "produced" {
				r.noteRefusal(v)
			}
		}
	}
}

func (r *retryLog) noteRefusal(summary string) {
	if m := retriedBatch.FindStringSubmatch(summary); m != nil {
		if found := errorsNamed(m[1:]); len(found) > 0 {
			r.last.Store(ptr[error](found[0]))
		}
	}
}

// explain returns the timeout that a producer gave up with, and the last error if there was one.
func (r *retryLog) explain(text string) error {
	f := &failure{status: exitTimeout, text: text}
	if last := r.last.Load(); last != nil {
		f.text, f.err = text+"; the last error was", *last
	}
	if _, advice := judge(f); advice == "" {
		f.advice = "`kctl topic describe TOPIC --partitions` shows leaders; --timeout waits longer"
	}
	return f
}
