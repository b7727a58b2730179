package admin

import (
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/partitionops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ThrottleFlag returns the flag --throttle. partitionops.ParseThrottle parses its value.
func ThrottleFlag() cli.Flag {
	return &cli.StringFlag{
		Name: "throttle", Usage: "`RATE`: maximum replication rate into and out of each broker, such as 50MiB/s; the " +
			"throttle is removed when the reassignment completes",
	}
}

// PrintReassignmentPlan writes each broker's load before and after a reassignment plan, and the
// amount of data to copy, to stderr.
func PrintReassignmentPlan(s *ui.Session, p kctlmsg.RebalancePlan, rate partitionops.EffectiveThrottle) {
	var table strings.Builder
	w := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "BROKER\tREPLICAS\tLEADERS\tBYTES\tINCOMING")
	for _, b := range p.Brokers {
		fmt.Fprintf(w, "%d\t%d -> %d\t%d -> %d\t%s -> %s\t%s\n", b.Broker, b.Before.Replicas, b.After.Replicas,
			b.Before.Leaders, b.After.Leaders, humanize.Size(b.Before.Bytes), humanize.Size(b.After.Bytes), humanize.Size(b.In))
	}
	_ = w.Flush() // a Builder does not fail
	fmt.Fprint(s.Stderr, table.String())
	s.Info("%s", partitionops.DescribePlan(p, rate))
}

// ReassignmentProgress is a progress bar for reassignments. It is redrawn in place on a terminal,
// and otherwise printed as a line every ten seconds.
type ReassignmentProgress struct {
	s     *ui.Session
	next  time.Time
	total int64 // the highest number of remaining bytes seen
	shown bool
}

// NewReassignmentProgress returns a progress bar for reassignments that copy the given number of
// bytes, which is 0 if unknown.
func NewReassignmentProgress(s *ui.Session, bytes int64) *ReassignmentProgress {
	b := &ReassignmentProgress{s: s, total: bytes, next: s.Now()}
	if !s.ErrTTY {
		b.next = b.next.Add(2 * time.Second)
	}
	return b
}

// Show redraws the progress bar if an update is due. Only then does it call bytesLeft, which asks
// the brokers.
func (b *ReassignmentProgress) Show(done, all int, bytesLeft func() (left int64, known bool)) {
	if b.s.Now().Before(b.next) {
		return
	}
	left, known := bytesLeft()
	b.total = max(b.total, left)
	share := float64(done) / float64(max(all, 1))
	if known {
		share = float64(b.total-left+1) / float64(b.total+1)
	}
	if done < all { // a replica that has all bytes may still wait for the throttle
		share = min(share, 0.99)
	}
	const width = 20
	filled := int(share * width)
	line := fmt.Sprintf("[%s%s] %3.0f%%  %d of %d partitions", strings.Repeat("#", filled),
		strings.Repeat("-", width-filled), 100*share, done, all)
	if left > 0 {
		line += ", " + humanize.Size(left) + " left"
	}
	if !b.s.ErrTTY {
		b.s.Info("%s", line)
		b.next = b.s.Now().Add(10 * time.Second)
		return
	}
	fmt.Fprintf(b.s.Stderr, "\r%s\x1b[K", line[:min(len(line), max(b.s.TerminalWidth()-1, width))])
	b.next, b.shown = b.s.Now().Add(time.Second), true
}

// End clears the bar from a terminal.
func (b *ReassignmentProgress) End() {
	if b.shown {
		fmt.Fprint(b.s.Stderr, "\r\x1b[K")
	}
	b.shown = false
}
