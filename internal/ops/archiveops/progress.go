package archiveops

import (
	"fmt"
	"time"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Progress describes how far a long-running operation has progressed.
type Progress struct {
	Step        string // the current activity
	Bytes, Left int64  // the total, and the bytes still to do (negative if unknown)
	Elapsed     time.Duration
}

// RestoreProgress is the progress of a restore at a time.
func RestoreProgress(r kctlmsg.RestoreStatus, now time.Time) Progress {
	p := Progress{Step: r.Step, Bytes: r.Bytes, Left: r.LeftBytes, Elapsed: now.Sub(time.UnixMilli(r.StartedMs))}
	if len(r.Errors) > 0 {
		p.Step += " (" + r.Errors[0].Text + ")"
	}
	return p
}

// Percent rounds down, so that 100 means that nothing is left. -1 is "unknown".
func (p Progress) Percent() int64 {
	switch {
	case p.Left < 0:
		return -1
	case p.Left == 0:
		return 100
	}
	return min(99, int64(100*float64(p.done())/float64(max(p.Bytes, p.Left))))
}

func (p Progress) done() int64 { return max(0, p.Bytes-p.Left) }

// RemainingMs is the time left at the average rate so far. -1 is "unknown".
func (p Progress) RemainingMs() int64 {
	if p.Left <= 0 || p.done() == 0 || p.Elapsed <= 0 {
		return -1
	}
	const year = 365 * 24 * 3600e3
	return int64(min(year, float64(p.Elapsed.Milliseconds())*float64(p.Left)/float64(p.done())))
}

func (p Progress) String() string {
	if p.Left <= 0 {
		return p.Step
	}
	left := "unknown"
	if ms := p.RemainingMs(); ms >= 0 {
		left = humanize.Duration(time.Duration(ms) * time.Millisecond)
	}
	return fmt.Sprintf("%s: %d%% of %s, time left %s", p.Step, p.Percent(), humanize.Size(max(p.Bytes, p.Left)), left)
}
