package replica

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// logInterval is the shortest time between two lines with the same message and reason.
const logInterval = 10 * time.Second

// rateLimitedLog logs events that can affect thousands of partitions or requests at the same time.
// A line describes the first such event, and counts those that were omitted since the previous
// line. A nil rateLimitedLog logs nothing.
type rateLimitedLog struct {
	logger *slog.Logger
	mono   func() time.Time
	mu     struct {
		sync.Mutex
		lines map[[2]string]loggedLine // by message and reason, which are constants
	}
}

type loggedLine struct {
	at      time.Time
	omitted int
}

func newRateLimitedLog(logger *slog.Logger, mono func() time.Time) *rateLimitedLog {
	l := &rateLimitedLog{logger: logger, mono: mono}
	l.mu.lines = map[[2]string]loggedLine{}
	return l
}

func (l *rateLimitedLog) info(message, reason string, args ...any) {
	l.log(slog.LevelInfo, message, reason, args)
}

func (l *rateLimitedLog) warn(message, reason string, args ...any) {
	l.log(slog.LevelWarn, message, reason, args)
}

func (l *rateLimitedLog) log(level slog.Level, message, reason string, args []any) {
	if l == nil {
		return
	}
	if omitted, due := l.due([2]string{message, reason}); due {
		l.logger.Log(context.Background(), level, message, append(args, "reason", reason, "omitted", omitted)...)
	}
}

func (l *rateLimitedLog) due(key [2]string) (omitted int, due bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	line, seen := l.mu.lines[key]
	if now := l.mono(); !seen || now.Sub(line.at) >= logInterval {
		l.mu.lines[key] = loggedLine{at: now}
		return line.omitted, true
	}
	line.omitted++
	l.mu.lines[key] = line
	return 0, false
}
