package output

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// droppableColumns are the columns that are dropped from a table that is too wide for the terminal, the
// least useful first. Columns that are empty in every row are dropped before these.
var droppableColumns = []string{
	"uptime_ms", "cluster_address", "gossip", "version", "leader_epoch", "producer_epoch", "coordinator", "host",
	"client_id", "instance_id", "last_timestamp", "stable_end", "timeout_seconds", "type", "rack", "out_of_sync",
	"end", "start", "replicas", "committed", "disk", "leaders", "voter",
}

// uuidTail matches the end of a member id, after the eight digits that suffice to distinguish
// members.
var uuidTail = lazyregexp.New(`(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// tableWidths returns the widths of a table and of its columns.
func tableWidths(lines [][]string) (total int, widths []int) {
	total, widths = -2, make([]int, len(lines[0]))
	for i := range widths {
		for _, l := range lines {
			widths[i] = max(widths[i], utf8.RuneCountInString(l[i]))
		}
		total += widths[i] + 2
	}
	return total, widths
}

// SetWidth sets the width that a table within a report must fit. Unlike the terminal's width, that
// width also applies to a pipe if $COLUMNS is set.
func (p *Printer) SetWidth(width int) {
	if p.Format == "table" {
		p.width = width
	}
}

// fitToWidth shortens member ids and drops columns until a table fits the terminal. The returned
// note names the dropped columns that had content. Names are never truncated, so a table with long
// names may stay too wide. The first of lines holds the headings.
func (p *Printer) fitToWidth(keys []string, lines [][]string) (kept []int, note string) {
	total, widths := tableWidths(lines)
	if i := slices.IndexFunc(keys, isMemberColumn); i >= 0 && p.width > 0 && total > p.width {
		for _, l := range lines {
			l[i] = uuidTail().ReplaceAllString(l[i], "…")
		}
		total, widths = tableWidths(lines)
	}
	var empty, minor []int
	for i := range keys {
		kept = append(kept, i)
		if i > 0 && !slices.ContainsFunc(lines[1:], func(l []string) bool { return l[i] != "-" }) {
			empty = slices.Insert(empty, 0, i)
		}
	}
	for _, key := range droppableColumns {
		if i := slices.Index(keys, key); i > 0 && key != p.sort && !slices.Contains(empty, i) {
			minor = append(minor, i)
		}
	}
	var hidden []string
	for _, i := range append(empty, minor...) {
		if p.width == 0 || total <= p.width {
			break
		}
		kept, total = slices.DeleteFunc(kept, func(k int) bool { return k == i }), total-widths[i]-2
		if !slices.Contains(empty, i) {
			hidden = append(hidden, lines[0][i])
		}
	}
	if len(hidden) > 0 {
		note = fmt.Sprintf("-o wide also shows %s", strings.Join(hidden, ", "))
	}
	return kept, note
}

func isMemberColumn(key string) bool { return key == "member" || key == "member_id" }

// atIndexes returns the elements at some indexes.
func atIndexes[T any](all []T, indexes []int) []T {
	picked := make([]T, len(indexes))
	for to, from := range indexes {
		picked[to] = all[from]
	}
	return picked
}
