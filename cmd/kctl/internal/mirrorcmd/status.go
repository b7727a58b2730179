package mirrorcmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const watchInterval = 2 * time.Second

// status is a mirror's status at one point in time.
type status struct {
	kctlmsg.Mirror
	at         time.Time
	partitions bool // --partitions is set
}

func (m status) progress() progress { return mirrorProgress(m.Mirror) }

func (m status) notes() []mirrorops.StatusNote { return mirrorops.StatusNotes(m.Mirror, m.at) }

// The json tags of these rows are the keys that users see.
type topicRow struct {
	Name       string `json:"name"`
	State      string `json:"state"`
	Deleted    bool   `json:"deleted"`
	Partitions int    `json:"partitions"`
	progress
	Frozen      bool                            `json:"frozen"`
	LateRecords int64                           `json:"late_records"`
	Pending     []kctlmsg.MirrorPendingDeletion `json:"pending"`
	Details     []partitionRow                  `json:"partition_details,omitempty"`
}

type partitionRow struct {
	topic     string
	Partition int32  `json:"partition"`
	State     string `json:"state"`
	Leader    int32  `json:"leader"`
	Start     *int64 `json:"start"`
	End       *int64 `json:"end"`
	SourceEnd *int64 `json:"source_end"`
	progress
	Missed   int64   `json:"missed"`
	OpenTxns int     `json:"open_transactions"`
	Error    *string `json:"error"`
}

func (m status) topics() []topicRow {
	rows := []topicRow{}
	for _, t := range m.Topics {
		row := topicRow{
			t.Name, t.State, t.Deleted, t.PartitionCount, topicOrPartitionProgress(t.State, t.MirrorLag), t.Frozen, t.LateRecords,
			output.EmptyIfNil(t.Pending), nil,
		}
		for _, p := range t.Partitions {
			if m.partitions {
				row.Details = append(row.Details, partitionRow{
					t.Name, p.Partition, p.State, p.Leader,
					output.NilIfNegative(p.Start), output.NilIfNegative(p.HighWatermark), output.NilIfNegative(p.SourceEnd),
					topicOrPartitionProgress(p.State, p.MirrorLag), p.Missed, p.OpenTxns, output.NilIfEmpty(p.Error),
				})
			}
		}
		rows = append(rows, row)
	}
	return rows
}

func listColumns() []output.Column[status] {
	return slices.Concat([]output.Column[status]{
		{Key: "name", Doc: "mirror name", Value: func(m status) any { return m.Name }},
		{
			Key: "state", Doc: "mirroring state: MIRRORING, PAUSED, STOPPING, STOPPED, FAILED, RETURNING or RETURNED",
			Value: func(m status) any { return m.State },
		},
		{
			Key: "source", Doc: "bootstrap addresses of the source cluster",
			Value: func(m status) any { return m.Settings[clientauth.SettingBootstrapServers] },
		},
		{
			Key: "source_cluster_id", Wide: true, Doc: "ID of the source cluster",
			Value: func(m status) any { return m.SourceID },
		},
		{
			Key: "topic_count", Head: "TOPICS", Right: true, Doc: "number of topics",
			Value: func(m status) any { return len(m.Topics) },
		},
	}, progressColumns(status.progress))
}

func statusColumns() []output.Column[status] {
	return append(listColumns(), []output.Column[status]{
		{
			Key: "time", Doc: "when the status was retrieved",
			Value: func(m status) any { return humanize.Timestamp(m.at.UnixMilli()) },
		},
		{
			Key: "settings", Doc: "mirror settings as names and values; secrets are hidden",
			Value: func(m status) any { return m.Settings },
		},
		{
			Key: "topics", Value: func(m status) any { return m.topics() },
			Doc: "for each topic: name, state, deleted (from this cluster), partitions, the same progress fields as " +
				"the mirror, frozen, late_records, pending and, with --partitions, partition_details",
		},
		{
			Key: "groups", Doc: "number of groups whose offsets are copied",
			Value: func(m status) any { return m.Groups },
		},
		{Key: "acls", Doc: "number of ACLs that are copied", Value: func(m status) any { return m.ACLs }},
		{Key: "quotas", Doc: "number of quotas that are copied", Value: func(m status) any { return m.Quotas }},
		{
			Key: "users_to_create", Doc: "source users that do not exist in this cluster",
			Value: func(m status) any { return output.EmptyIfNil(m.UsersToCreate) },
		},
		{
			Key: "notes", Value: func(m status) any { return output.EmptyIfNil(m.notes()) },
			Doc: "each note has topic, group, text and kind (source, failed, retrying, missed, late-writes, waiting, " +
				"pending, frozen, uncopied, warning, missing-right, skipped or users)",
		},
		timeLagColumn(), obstaclesColumn(),
	}...)
}

func timeLagColumn() output.Column[status] {
	return output.Column[status]{
		Key: "time_lag_seconds", Head: "-",
		Doc: "the lag in seconds (lag_ms / 1000); consumer groups report their time lag under the same key",
		Value: func(m status) any {
			if ms := m.progress().LagMs; ms != nil {
				return float64(*ms) / 1000
			}
			return nil
		},
	}
}

func obstaclesColumn() output.Column[status] {
	return output.Column[status]{
		Key: "obstacles", Head: "-", Doc: "reasons why the mirror has not caught up; empty if it has caught up or ended",
		Value: func(m status) any {
			reasons := []string{}
			for _, o := range m.progress().obstacles {
				reasons = append(reasons, o.Reason)
			}
			return reasons
		},
	}
}

func listCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name: "list", Usage: "list the mirrors with their lag",
		Description: cmdline.BuildDescription("", "kctl mirror list", "kctl mirror list -o json"),
		Flags:       cmdline.JoinFlags(nil, output.Flags(), admin.ConnectionFlags()),
		Action:      output.PrintListAction(s, append(listColumns(), timeLagColumn(), obstaclesColumn()), list),
	})
}

func list(s *ui.Session, c *cli.Context) (rows []status, _ error) {
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	all, err := mirrorops.Client{Client: l.OpsClient()}.Describe(ctx, kctlmsg.DescribeMirrorsRequest{})
	for _, m := range all.Mirrors {
		rows = append(rows, status{Mirror: m, at: s.Now()})
		if m.Last != nil {
			s.Warn("the lag of mirror %s is unknown: %s", m.Name, mirrorops.FormatLastKnownLag(*m.Last))
		} else if m.SourceError != "" && m.IsMirroring() {
			s.Warn("the lag of mirror %s is unknown: %s", m.Name, ui.EscapeControlChars(m.SourceError))
		} else if p := mirrorProgress(m); m.LagRecords == 0 && len(p.obstacles) > 0 {
			s.Warn("mirror %s: %s", m.Name, p.line())
		}
		if n := len(m.UnmirroredTopicNotes()); n > 0 {
			s.Warn("mirror %s is not copying %s matched by its filters", m.Name, humanize.Count(n, "topic"))
		}
	}
	for _, id := range all.Unreachable {
		s.Warn("broker %d did not respond, so the lag of its partitions is unknown", id)
	}
	return rows, err
}

func statusCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name: "status", Aliases: []string{"describe"}, ArgsUsage: "NAME",
		Usage: "show a mirror's progress, throughput, remaining time and anything that is not copied",
		Description: cmdline.BuildDescription("Shows the progress of a mirror. Use --watch to follow the progress, --wait to "+
			"wait until the mirror has caught up, and -o wide to include the settings.\n\n"+
			"Record counts are calculated from offsets, so they include offset gaps, such as those left by "+
			"compaction. The lag is unknown while the source cluster does not respond.\n\n"+
			"--wait has no time limit by default. If you specify --timeout and it expires, the command exits with 6. "+
			"With --wait, the command exits with 7 if the mirror has no topics, or if a topic is paused, has failed "+
			"or cannot be copied. It also exits with 7 if the source still receives records for a topic whose "+
			"mirroring has stopped.",
			"kctl mirror status old",
			"kctl mirror status old --watch",
			"kctl mirror status old --wait --max-lag 1000",
			"kctl mirror status old --partitions -o json"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.BoolFlag{Name: "partitions", Usage: "show one line per partition"},
			&cli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Usage: "print a progress line every 2 s until interrupted"},
			&cli.BoolFlag{Name: "wait", Usage: "wait until the mirror has caught up"},
			&cli.Int64Flag{Name: "max-lag", Usage: "with --wait: consider the mirror caught up at a lag of at most " +
				"`N` records"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintReportAction(s, statusColumns(), findStatus, printStatus),
	})
}

func findStatus(s *ui.Session, c *cli.Context) (*status, error) {
	switch {
	case c.Bool("watch") && c.Bool("wait"):
		return nil, exit.Usagef("--watch and --wait cannot be used together")
	case c.IsSet("max-lag") && (!c.Bool("wait") || c.Int64("max-lag") < 0):
		return nil, exit.Usagef("--max-lag must be 0 or greater, and requires --wait")
	}
	name, m, closeClient, err := open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	poll := func() (*status, error) {
		ctx, cancel := context.WithTimeout(c.Context, m.Timeout)
		defer cancel()
		found, err := m.Status(ctx, name, true) // the notes come from all partitions
		if err != nil {
			return nil, err
		}
		return &status{found, s.Now(), c.Bool("partitions")}, nil
	}
	if c.Bool("watch") {
		return nil, watchStatus(s, c, poll)
	}
	var failure error
	if c.Bool("wait") {
		failure = awaitCatchUp(s, c, m, name)
	}
	found, err := poll()
	if failure != nil {
		err = failure
	}
	return found, err
}

func awaitCatchUp(s *ui.Session, c *cli.Context, m mirrorops.Client, name string) error {
	limit, err := timeout(s, c, math.MaxInt64)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context, limit)
	defer cancel()
	report, why := s.ProgressPrinter(), ""
	err = m.AwaitCatchUp(ctx, name, c.Int64("max-lag"), func(found kctlmsg.Mirror) {
		why = ": " + mirrorProgress(found).line()
		if found.SourceError != "" {
			report("the source is not responding: " + found.SourceError)
		} else {
			report(mirrorProgress(found).line())
		}
	})
	if errors.Is(err, context.DeadlineExceeded) {
		return &exit.Error{
			Status: exit.Timeout, Text: fmt.Sprintf("mirror %s has not caught up after %s%s", name, limit, why),
			Advice: "check " + humanize.Command("`kctl mirror status %s`", name) + ", or increase --timeout; if " +
				"producers are still writing, use --max-lag N to accept some lag",
		}
	}
	return err
}

// watchStatus prints a mirror's status repeatedly. The table format prints the full status once,
// followed by progress lines and new notes. The other formats repeat the full status. After the
// first status, a cluster that stops responding causes only a warning.
func watchStatus(s *ui.Session, c *cli.Context, poll func() (*status, error)) error {
	p, err := output.NewPrinter(s, c)
	if err != nil {
		return err
	}
	p.Single = true
	var last *status
	for {
		now, err := poll()
		code, _ := exit.Classify(err)
		switch {
		case err != nil && (last == nil || code != exit.Timeout && code != exit.Failed):
			return err
		case err != nil:
			s.Warn("%s", exit.ErrorText(err))
			now, err = last, nil
		case !p.IsTable():
			err = output.PrintRows(p, statusColumns(), []status{*now})
		case last == nil:
			err = printStatus(s, p, *now)
		default:
			fmt.Fprintf(s.Out, "%s  %s  %s\n", now.at.Format(time.TimeOnly), now.State, now.progress().line())
			err = printNotes(s, newNotes(last.notes(), now.notes()), p.Format == "wide")
		}
		if err := errors.Join(err, s.Flush()); err != nil {
			return err
		}
		last = now
		if !timeutil.Sleep(c.Context.Done(), watchInterval) {
			return c.Context.Err()
		}
	}
}

// newNotes returns the notes that are in now but not in before. Notes are equal if they have the
// same kind, topic and group, even if the numbers in their texts have changed.
func newNotes(before, now []mirrorops.StatusNote) []mirrorops.StatusNote {
	seen := map[[3]string]bool{}
	for _, n := range before {
		seen[[3]string{n.Kind, n.Topic, n.Group}] = true
	}
	return slices.DeleteFunc(now, func(n mirrorops.StatusNote) bool { return seen[[3]string{n.Kind, n.Topic, n.Group}] })
}

func printStatus(s *ui.Session, p *output.Printer, m status) error {
	fmt.Fprintf(s.Out, "mirror %s  %s  from %s\n%s; %s, %s\n", m.Name, m.State,
		ui.EscapeControlChars(m.Settings[clientauth.SettingBootstrapServers]),
		m.progress().line(), humanize.Count(len(m.Topics), "topic"), groupsACLsQuotasText(m.MirrorMetadata))
	var errs []error
	if p.Format == "wide" {
		lines := [][]string{{"  source cluster id", ui.EscapeControlChars(m.SourceID)}}
		for _, name := range slices.Sorted(maps.Keys(m.Settings)) {
			lines = append(lines, []string{"  " + name, ui.EscapeControlChars(settingText(m.Settings[name]))})
		}
		errs = append(errs, output.WriteAligned(s.Out, lines, nil))
	}
	if m.partitions {
		errs = append(errs, printPartitions(p, m.topics()))
	} else if len(m.Topics) > 0 {
		errs = append(errs, output.PrintTable(p, slices.Concat([]output.Column[topicRow]{
			{Key: "topic", Value: func(t topicRow) any { return t.Name }},
			{Key: "state", Text: topicRow.stateText},
			{Key: "partitions", Right: true, Value: func(t topicRow) any { return t.Partitions }},
		}, progressColumns(func(t topicRow) progress { return t.progress })), m.topics()))
	}
	return errors.Join(append(errs, printNotes(s, m.notes(), p.Format == "wide"))...)
}

func (t topicRow) stateText() string {
	if t.Deleted {
		return t.State + ", deleted here"
	}
	return t.State
}

func printPartitions(p *output.Printer, topics []topicRow) error {
	type row = partitionRow
	var rows []row
	for _, t := range topics {
		rows = append(rows, t.Details...)
	}
	return output.PrintTable(p, slices.Concat([]output.Column[row]{
		{Key: "topic", Value: func(r row) any { return r.topic }},
		{Key: "partition", Head: "P", Right: true, Value: func(r row) any { return r.Partition }},
		{Key: "state", Value: func(r row) any { return r.State }},
		{Key: "leader", Right: true, Value: func(r row) any { return output.NilIfNegative(int64(r.Leader)) }},
		{Key: "start", Right: true, Value: func(r row) any { return r.Start }},
		{Key: "end", Right: true, Value: func(r row) any { return r.End }},
		{Key: "source_end", Right: true, Value: func(r row) any { return r.SourceEnd }},
	}, progressColumns(func(r row) progress { return r.progress })), rows)
}
