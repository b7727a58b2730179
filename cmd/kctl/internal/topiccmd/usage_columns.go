package topiccmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/configops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/util/humanize"
)

// outputFormat returns the value of -o or its default.
func outputFormat(s *ui.Session, c *cli.Context) string {
	return cmp.Or(c.String("output"), s.Getenv("KCTL_OUTPUT"), "table")
}

// hasWideColumns reports whether a format shows more than the default table does.
func hasWideColumns(format string) bool {
	return slices.Contains([]string{"wide", "json", "jsonl", "yaml", "csv"}, format) || strings.HasPrefix(format, "go=")
}

// columnsOf adapts columns to rows that contain their values. If part returns nil, they are null.
func columnsOf[T, P any](cols []output.Column[*P], part func(T) *P) (out []output.Column[T]) {
	for _, c := range cols {
		adapted := output.Column[T]{Key: c.Key, Head: c.Head, Wide: c.Wide, Right: c.Right, Doc: c.Doc}
		adapted.Value = func(row T) any {
			if p := part(row); p != nil {
				return c.Value(p)
			}
			return nil
		}
		if c.Text != nil {
			adapted.Text = func(row T) string {
				if p := part(row); p != nil {
					return c.Text(p)
				}
				return ""
			}
		}
		out = append(out, adapted)
	}
	return out
}

func usageColumns(now func() time.Time) []output.Column[*ops.TopicUsage] {
	return []output.Column[*ops.TopicUsage]{
		{
			Key: "groups", Wide: true, Right: true,
			Doc: "number of groups that subscribe to the topic or have offsets in it; a lower bound if " +
				"groups_missing is not empty, and null if that bound is 0",
			Value: func(u *ops.TopicUsage) any { return output.NilIfNegative(u.KnownGroupCount()) },
			Text:  (*ops.TopicUsage).GroupCountText,
		},
		{
			Key: "groups_missing", Head: "-", Doc: "reasons why groups may be missing; empty if none are",
			Value: func(u *ops.TopicUsage) any { return output.EmptyIfNil(u.GroupsMissing) },
		},
		{
			Key: "last_write", Head: "LAST WRITE", Wide: true,
			Doc: "time of the last write; null if it is unknown or the topic has no records",
			Value: func(u *ops.TopicUsage) any {
				if u.LastWrite.IsZero() {
					return nil
				}
				return humanize.Timestamp(u.LastWrite.UnixMilli())
			},
			Text: func(u *ops.TopicUsage) string { return u.LastWriteText(now()) },
		},
		{
			Key: "last_write_source", Head: "-", Value: func(u *ops.TopicUsage) any { return lastWriteSource(u) },
			Doc: "broker (the broker's clock), timestamp (the largest record timestamp, if the brokers do not know " +
				"the time of the write), no-records or unknown",
		},
	}
}

func lastWriteSource(u *ops.TopicUsage) string {
	switch {
	case u.LastWriteMissing != "":
		return "unknown"
	case u.LastWrite.IsZero():
		return "no-records"
	case u.FromTimestamp:
		return "timestamp"
	}
	return "broker"
}

// listRows returns the rows of `topic list`. It asks for their usage only if the output needs it.
func listRows(ctx context.Context, l *admin.Client, c *cli.Context, topics []kmsg.MetadataResponseTopic,
) ([]topicRow, error) {
	format := outputFormat(l.Session, c)
	var usage map[string]*ops.TopicUsage
	var asking sync.WaitGroup
	if sort := strings.ToLower(c.String("sort")); hasWideColumns(format) ||
		strings.HasPrefix(sort, "groups") || strings.HasPrefix(sort, "last") {
		asking.Go(func() { usage = groupops.TopicUsage(ctx, l.OpsClient(), topics, false) })
	}
	rows, err := topicRows(ctx, l, topics, format)
	asking.Wait()
	for i := range rows {
		rows[i].usage = usage[rows[i].name]
	}
	warnOfUnknownUsage(l, usage)
	return rows, err
}

func warnOfUnknownUsage(l *admin.Client, usage map[string]*ops.TopicUsage) {
	warnings := map[string]bool{}
	for _, u := range usage {
		for _, why := range u.GroupsMissing {
			warnings["some groups may not be counted: "+why] = true
		}
		if u.LastWriteMissing != "" {
			warnings["the last write to some topics is unknown: "+u.LastWriteMissing] = true
		}
	}
	for _, text := range slices.Sorted(maps.Keys(warnings)) {
		l.Warn("%s", text)
	}
}

// topicClients holds the usage of a topic, with the names of its groups and producers.
type topicClients struct {
	topic     string
	usage     *ops.TopicUsage
	producers ops.TopicProducers
}

func loadClients(ctx context.Context, l *admin.Client, topics []kmsg.MetadataResponseTopic) map[string]*topicClients {
	usage, producers := configops.TopicUsageAndProducers(ctx, l.OpsClient(), topics)
	all := map[string]*topicClients{}
	for topic, u := range usage {
		all[topic] = &topicClients{topic, u, producers}
	}
	return all
}

// clientsForScripts is loadClients for the result of a change. It returns nil if the output is a
// table, because the preview then has the same facts.
func clientsForScripts(ctx context.Context, l *admin.Client, c *cli.Context, topics []kmsg.MetadataResponseTopic,
) map[string]*topicClients {
	if format := outputFormat(l.Session, c); format == "wide" || !hasWideColumns(format) {
		return nil
	}
	return loadClients(ctx, l, topics)
}

// clientsColumns returns columns that no table shows.
func clientsColumns[T any](of func(T) *topicClients) []output.Column[T] {
	cols := slices.Concat(producerColumns(), columnsOf(usageColumns(nil), func(c *topicClients) *ops.TopicUsage { return c.usage }))
	cols = append(cols, output.Column[*topicClients]{
		Key: "group_details",
		Doc: "for each group: group, type, and members (0 if the group has offsets in the topic, but no member " +
			"subscribes to it)",
		Value: func(c *topicClients) any { return output.EmptyIfNil(c.usage.Groups) },
	})
	for i := range cols {
		cols[i].Head, cols[i].Text = "-", nil
	}
	return columnsOf(cols, of)
}

// print prints the time of the last write, and a line for each producer and group. It is not used
// with --partitions or --configs, because scripts count the lines of that output.
func (c *topicClients) print(p *output.Printer, now time.Time, writable bool) {
	if why := c.usage.LastWriteMissing; why != "" {
		fmt.Fprintln(p.W, "last write: unknown:", ui.EscapeControlChars(why))
	} else {
		fmt.Fprintln(p.W, "last write:", c.usage.LastWriteText(now))
	}
	noProducers := "none in the last week, or since the brokers started"
	if !writable {
		noProducers = ""
	}
	printList(p, "writer", c.producers.ByTopic[c.topic], producerText, c.producers.Missing, noProducers)
	printList(p, "group", c.usage.Groups, ops.GroupText, c.usage.GroupsMissing, "none")
}

// maxListedClients is the number of producers or groups that a topic's overview lists without -o
// wide.
const maxListedClients = 10

// printList prints a line for each item. missing has the reasons why the list may be incomplete, and
// none is the text for a list that is known to be empty.
func printList[T any](p *output.Printer, noun string, all []T, text func(T) string, missing []string, none string) {
	for i, item := range all {
		if i == maxListedClients && p.Format != "wide" {
			fmt.Fprintf(p.W, "%ss: %d more; use -o wide to list all\n", noun, len(all)-i)
			break
		}
		fmt.Fprintln(p.W, noun, ui.EscapeToOneLine(text(item)))
	}
	switch why := ui.EscapeControlChars(strings.Join(missing, "; ")); {
	case why != "" && len(all) == 0:
		fmt.Fprintf(p.W, "%ss: unknown: %s\n", noun, why)
	case why != "":
		fmt.Fprintf(p.W, "%ss: some may be missing: %s\n", noun, why)
	case len(all) == 0 && none != "":
		fmt.Fprintf(p.W, "%ss: %s\n", noun, none)
	}
}
