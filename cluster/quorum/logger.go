package quorum

import (
	"context"
	"io"
	"log/slog"

	"github.com/hashicorp/go-hclog"
)

// raftLogger logs Raft's messages at debug level. This package logs what users need itself.
func raftLogger(l *slog.Logger) hclog.Logger {
	out := hclog.NewInterceptLogger(&hclog.LoggerOptions{Level: hclog.Off, Output: io.Discard})
	if l.Enabled(context.Background(), slog.LevelDebug) {
		out.RegisterSink(raftLogSink{l})
	}
	return out
}

type raftLogSink struct{ log *slog.Logger }

// Accept implements hclog.SinkAdapter.
func (s raftLogSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	s.log.Debug("raft: "+msg, append(args, "raft_level", level.String())...)
}
