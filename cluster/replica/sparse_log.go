package replica

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// sparseInterval is the shortest time between two lines with the same message and reason.
const sparseInterval = 10 * time.Second

// sparseLog logs events that can hit thousands of partitions or requests at once. A line names the
// first of them, and counts those that were left out since the line before. A nil sparseLog logs
// nothing.
type sparseLog struct {
	logger *slog.Logger
	mono   func() time.Time
	mu     struct {
		sync.Mutex
		lines map[[2]string]sparseLine // by message and reason, which are constants
	}
}

type sparseLine struct {
	at      time.Time
	omitted int
}

func newSparseLog(logger *slog.Logger, mono func() time.Time) *sparseLog {
	l := &sparseLog{logger: logger, mono: mono}
	l.mu.lines = map[[2]string]sparseLine{}
	return l
}

func (l *sparseLog) info(message, reason string, args ...any) {
	l.log(slog.LevelInfo, message, reason, args)
}

func (l *sparseLog) warn(message, reason string, args ...any) {
	l.log(slog.LevelWarn, message, reason, args)
}

func (l *sparseLog) log(level slog.Level, message, reason string, args []any) {
	if l == nil {
		return
	}
	if omitted, due := l.due([2]string{message, reason}); due {
		l.logger.Log(context.Background(), level, message, append(args, "reason", reason, "omitted", omitted)...)
	}
}

func (l *sparseLog) due(key [2]string) (omitted int, due bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	line, seen := l.mu.lines[key]
	if now := l.mono(); !seen || now.Sub(line.at) >= sparseInterval {
		l.mu.lines[key] = sparseLine{at: now}
		return line.omitted, true
	}
	line.omitted++
	l.mu.lines[key] = line
	return 0, false
}
