package partitioncmd

import (
	"context"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/ops/partitionops"
)

// measure sets the progress of running moves. It takes two samples, to find their rates.
func (m *mover) measure(ctx context.Context, moves []partitionops.ReplicaMove) {
	var meter partitionops.Meter
	m.progress = meter.Measure(ctx, m.Ops(), moves)
	if deadline, limited := ctx.Deadline(); limited && time.Until(deadline) < 3*partitionops.MinWindow {
		return
	}
	if tick.Sleep(ctx.Done(), partitionops.MinWindow) {
		m.progress = meter.Measure(ctx, m.Ops(), moves)
	}
}

func (m *mover) progressOf(move partitionops.ReplicaMove) partitionops.Progress {
	if p, measured := m.progress[move.TopicPartition]; measured {
		return p
	}
	return partitionops.UnknownProgress
}

// columnsWithProgress adds the columns of --status. Other tables omit them.
func (m *mover) columnsWithProgress() []output.Column[partitionops.ReplicaMove] {
	type move = partitionops.ReplicaMove
	const unknown = "; null if unknown, or without --status"
	added := []output.Column[move]{
		output.SizeColumn("copied_bytes", "COPIED", "bytes that the new replicas have"+unknown,
			func(r move) int64 { return m.progressOf(r).Copied }),
		output.SizeColumn("total_bytes", "TOTAL", "bytes that the new replicas need in total"+unknown,
			func(r move) int64 { return m.progressOf(r).Bytes }),
		{
			Key: "bytes_per_second", Head: "RATE", Right: true, Doc: "the measured rate of the copy" + unknown,
			Value: func(r move) any { return output.Known(m.progressOf(r).Rate) },
			Text:  func(r move) string { return m.progressOf(r).RateText() },
		},
		{
			Key: "throttle", Right: true, Doc: "the throttle in effect, in bytes per second, or 0 for none" + unknown,
			Value: func(r move) any { return output.Known(m.progressOf(r).Throttle) },
			Text:  func(r move) string { return partitionops.ThrottleText(m.progressOf(r).Throttle) },
		},
		{
			Key: "time_left_ms", Head: "TIME LEFT", Right: true, Doc: "estimated time until the copy is complete" + unknown,
			Value: func(r move) any { return output.Known(m.progressOf(r).LeftMs) },
			Text:  func(r move) string { return output.OrUnknown(output.Known(m.progressOf(r).LeftMs), units.FormatSpan) },
		},
		{
			Key: "stalled", Head: "-", Doc: "with --status, why the reassignment cannot finish; otherwise null",
			Value: func(r move) any { return output.TextOrNull(m.progressOf(r).Stalled) },
		},
	}
	if !m.c.Bool("status") || m.c.Bool("wait") {
		for i := range added {
			added[i].Head = "-"
		}
	}
	columns := m.columns()
	columns[len(columns)-1].Text = func(r move) string { // the status
		if why := m.progressOf(r).Stalled; why != "" && r.Status == "running" {
			return "stalled: " + why
		}
		return r.Status
	}
	return append(columns, added...)
}
