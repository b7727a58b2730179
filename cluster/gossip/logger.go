package gossip

import (
	"bytes"
	"log"
	"log/slog"
)

// libraryLogger logs memberlist's messages at debug level. This package logs what users need itself.
func libraryLogger(l *slog.Logger) *log.Logger { return log.New(debugLogWriter{l}, "", 0) }

type debugLogWriter struct{ log *slog.Logger }

// Write logs one line of the form "[LEVEL] memberlist: text".
func (w debugLogWriter) Write(p []byte) (int, error) {
	text := bytes.TrimSpace(p)
	if _, rest, ok := bytes.Cut(text, []byte("memberlist: ")); ok {
		text = rest
	}
	w.log.Debug("gossip: " + string(text))
	return len(p), nil
}
