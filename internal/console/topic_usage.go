package console

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
)

const (
	topicColumns = "Topic, Health, Partitions, Replicas, Records, Size, In, Out, Slowest group, Lag, Groups, Last write"
	// The indexes of the last two topicColumns.
	groupsColumn, lastWriteColumn = 10, 11
)

// topicsTable adds the list of topics, and fills in the usage columns of its rows. The brokers
// examine every partition for that, so it asks only about the displayed rows if it can.
func topicsTable(v *request, rows [][]any) *page.Table {
	if by := strings.TrimPrefix(v.param("topics.sort"), "-"); by == "groups" || by == "last_write" {
		fillUsage(v, rows)
		return v.AddTable("Topics", topicColumns, rows)
	}
	t := v.AddTable("Topics", topicColumns, rows)
	fillUsage(v, t.Rows)
	return t
}

func fillUsage(v *request, rows [][]any) {
	if len(rows) == 0 {
		return
	}
	q := ops.TopicUsageQuery{Partitions: map[string]int{}}
	for _, b := range v.view.Brokers {
		if b.ReportError == "" {
			q.Brokers = append(q.Brokers, b.ID)
		}
	}
	for _, row := range rows {
		t, _ := v.view.Topic(page.ExportText(row[0])) // the rows come from this view
		q.Partitions[t.Name] = t.Partitions
	}
	// A broker that has just stalled must not hold up a page of ordinary length.
	ctx, cancel := context.WithTimeout(v.ctx, min(partTimeout, time.Second+time.Duration(len(rows))*time.Millisecond))
	defer cancel()
	usage, _ := v.ops().TopicUsage(ctx, q) // GroupsMissing also covers a broker of an older version
	var missing []string
	for _, row := range rows {
		u := usage[page.ExportText(row[0])]
		row[groupsColumn], row[lastWriteColumn] = groupCountCell(u), lastWriteCell(u)
		for _, why := range u.GroupsMissing {
			if !slices.Contains(missing, why) {
				missing = append(missing, why)
			}
		}
	}
	if len(missing) > 0 {
		v.AddNote(page.ToneInfo, "Some groups may not be counted: "+strings.Join(missing, "; ")+".")
	}
}

func groupCountCell(u *ops.TopicUsage) any {
	n := clusterview.Count(u.KnownGroupCount())
	if n.Known() && len(u.GroupsMissing) > 0 {
		return page.DisplayValue{As: u.GroupCountText(), Export: n}
	}
	return n
}

func lastWriteCell(u *ops.TopicUsage) any {
	switch {
	case u.LastWriteMissing != "":
		return clusterview.UnknownCount
	case u.LastWrite.IsZero():
		return page.DisplayValue{As: u.LastWriteText(time.Now())}
	}
	return page.DisplayValue{As: u.LastWriteText(time.Now()), Export: u.LastWrite}
}
