package partitioncmd

import (
	"context"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops/partitionops"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// measure sets the progress of the running reassignments. It takes two samples, to calculate their
// rates.
func (m *reassigner) measure(ctx context.Context, reassignments []partitionops.PartitionReassignment) {
	var meter partitionops.ProgressMeter
	m.progress = meter.Measure(ctx, m.OpsClient(), reassignments)
	if deadline, limited := ctx.Deadline(); limited && time.Until(deadline) < 3*partitionops.MinRateWindow {
		return
	}
	if timeutil.Sleep(ctx.Done(), partitionops.MinRateWindow) {
		m.progress = meter.Measure(ctx, m.OpsClient(), reassignments)
	}
}

func (m *reassigner) progressOf(reassignment partitionops.PartitionReassignment) partitionops.ReassignmentProgress {
	if p, measured := m.progress[reassignment.TopicPartition]; measured {
		return p
	}
	return partitionops.UnknownProgress
}

// columnsWithProgress adds the columns of --status. Other tables omit them.
func (m *reassigner) columnsWithProgress() []output.Column[partitionops.PartitionReassignment] {
	type reassignment = partitionops.PartitionReassignment
	const unknown = "; null if unknown, or without --status"
	added := []output.Column[reassignment]{
		output.SizeColumn("copied_bytes", "COPIED", "bytes that the new replicas have"+unknown,
			func(r reassignment) int64 { return m.progressOf(r).Copied }),
		output.SizeColumn("total_bytes", "TOTAL", "bytes that the new replicas need in total"+unknown,
			func(r reassignment) int64 { return m.progressOf(r).Bytes }),
		{
			Key: "bytes_per_second", Head: "RATE", Right: true, Doc: "the measured rate of the copy" + unknown,
			Value: func(r reassignment) any { return output.NilIfNegative(m.progressOf(r).Rate) },
			Text:  func(r reassignment) string { return m.progressOf(r).RateText() },
		},
		{
			Key: "throttle", Right: true, Doc: "the throttle in effect, in bytes per second, or 0 for none" + unknown,
			Value: func(r reassignment) any { return output.NilIfNegative(m.progressOf(r).Throttle) },
			Text:  func(r reassignment) string { return partitionops.FormatThrottle(m.progressOf(r).Throttle) },
		},
		{
			Key: "time_left_ms", Head: "TIME LEFT", Right: true, Doc: "estimated time until the copy is complete" + unknown,
			Value: func(r reassignment) any { return output.NilIfNegative(m.progressOf(r).LeftMs) },
			Text: func(r reassignment) string {
				return output.FormatOrUnknown(output.NilIfNegative(m.progressOf(r).LeftMs), units.FormatDurationMillis)
			},
		},
		{
			Key: "stalled", Head: "-", Doc: "with --status, why the reassignment cannot finish; otherwise null",
			Value: func(r reassignment) any { return output.NilIfEmpty(m.progressOf(r).Stalled) },
		},
	}
	if !m.c.Bool("status") || m.c.Bool("wait") {
		for i := range added {
			added[i].Head = "-"
		}
	}
	columns := m.columns()
	columns[len(columns)-1].Text = func(r reassignment) string { // the status
		if why := m.progressOf(r).Stalled; why != "" && r.Status == "running" {
			return "stalled: " + why
		}
		return r.Status
	}
	return append(columns, added...)
}
