package topiccmd

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func topicUndeleteCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name:      "undelete",
		Usage:     "restore deleted topics",
		ArgsUsage: "TOPIC...",
		Description: cmdline.BuildDescription("Restores a deleted topic with its records, offsets and settings, and the "+
			"committed offsets of its groups. Brokers retain a deleted topic for karst.delete.grace (a day by "+
			"default), unless a disk is filling up. kctl topic list --deleted shows what can be restored. If several "+
			"deleted topics have the same name, specify the id instead.\n\n"+
			"If a client has created the topic again, stop its producers, and let its groups catch up (kctl group "+
			"wait). Then stop their consumers, delete the new topic, and restore the old one by its id. You can "+
			"restore the new one under another name with --as. Each deleted topic can be restored only once.\n\n"+
			"Consumers continue from their committed offsets, as after a restart. The restored topic "+
			"has a new id, so restart any client that does not resume.\n\n"+
			"The restore copies the records, so it needs disk space for a second copy. It runs on the brokers, and "+
			"Ctrl-C does not stop it. To cancel it, delete the topic again.",
			"kctl topic undelete orders",
			"kctl topic undelete orders --as orders-restored",
			"kctl topic undelete orders --dry-run"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "as", Usage: "restore the topic under this `NAME`"},
			&cli.BoolFlag{Name: "partial", Usage: "restore as much as possible, even if records or offsets are missing"},
			cmdline.NoWaitFlag(),
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, undeleteColumns(), topicUndelete),
	})
}

type undeleteResult struct {
	kctlmsg.RestoredTopic
	from          kctlmsg.TopicRef
	groups, notes []string
	status        string
}

func undeleteColumns() []output.Column[undeleteResult] {
	return []output.Column[undeleteResult]{
		{Key: "topic", Doc: "name of the restored topic", Value: func(u undeleteResult) any { return u.Name }},
		{
			Key: "deleted_topic", Wide: true, Doc: "name of the deleted topic",
			Value: func(u undeleteResult) any { return u.from.Name },
		},
		{
			Key: "deleted_id", Wide: true, Doc: "id of the deleted topic",
			Value: func(u undeleteResult) any { return u.from.ID },
		},
		{
			Key: "partitions", Right: true, Doc: "number of partitions",
			Value: func(u undeleteResult) any { return u.Partitions },
		},
		{
			Key: "replication_factor", Head: "RF", Right: true, Doc: "number of replicas",
			Value: func(u undeleteResult) any { return u.Replicas },
		},
		output.SizeColumn("size_bytes", "SIZE", "size of one replica of each partition, in bytes",
			func(u undeleteResult) int64 { return u.Bytes }),
		{
			Key: "groups", Doc: "groups whose offsets are restored, as far as you are authorized to describe them",
			Value: func(u undeleteResult) any { return output.EmptyIfNil(u.groups) },
			Text:  func(u undeleteResult) string { return strings.Join(u.groups, ",") },
		},
		{
			Key: "notes", Head: "-", Doc: "differences between the deleted and the restored topic",
			Value: func(u undeleteResult) any { return output.EmptyIfNil(u.notes) },
		},
		{Key: "status", Doc: "planned, started or done", Value: func(u undeleteResult) any { return u.status }},
	}
}

// withArchiveClient runs do with a client for the requests about deleted topics.
func withArchiveClient[T any](s *ui.Session, c *cli.Context, do func(*archiveops.Client) (T, error)) (none T, _ error) {
	l, err := admin.Connect(s, c)
	if err != nil {
		return none, err
	}
	defer l.Close()
	cluster, err := archiveops.Open(l.OpsClient())
	if err != nil {
		return none, err
	}
	defer cluster.Close()
	return do(cluster)
}

func topicUndelete(s *ui.Session, c *cli.Context) ([]undeleteResult, error) {
	switch {
	case c.NArg() == 0 || slices.Contains(c.Args().Slice(), ""):
		return nil, exit.Usagef("missing topic; `kctl topic list --deleted` lists the deleted topics")
	case c.IsSet("as") && (c.String("as") == "" || c.NArg() > 1):
		return nil, exit.Usagef("--as requires a name and a single topic")
	case c.NArg() > 1 && !c.Bool("wait"):
		return nil, exit.Usagef("a cluster restores one topic at a time, so --no-wait requires a single topic")
	}
	return withArchiveClient(s, c, func(cluster *archiveops.Client) (rows []undeleteResult, _ error) {
		for _, name := range c.Args().Slice() {
			row, err := undeleteOne(s, c, cluster, name)
			if row.status != "" {
				rows = append(rows, row)
			}
			if err != nil {
				return rows, err
			}
		}
		return rows, nil
	})
}

func undeleteOne(s *ui.Session, c *cli.Context, cluster *archiveops.Client, name string) (row undeleteResult, _ error) {
	t, err := cluster.FindDeletedTopic(c.Context, name)
	if err != nil {
		return row, err
	}
	report := s.ProgressPrinter()
	job := archiveops.UndeleteJob{
		Topic: t.TopicRef, As: c.String("as"), Partial: c.Bool("partial"),
		Progress: func(p archiveops.Progress) { report(p.String()) },
	}
	printNotes := func() {
		for _, n := range job.Plan.Notes {
			if !slices.Contains(row.notes, n.Text) {
				row.notes = append(row.notes, n.Text)
				s.Info("%s", ui.EscapeControlChars(n.Text))
			}
		}
	}
	ch, err := job.Change(c.Context, cluster)
	if err != nil {
		return row, err
	}
	printNotes()
	ch.Apply = ch.Apply.Then(ops.ProgressStep(printNotes))
	status, err := cmdline.RunChange(s, c, cluster.Client, ch)
	if errors.Is(err, context.Canceled) && status == ops.ChangeStarted {
		s.Info("the restore continues on the brokers; run the command again to follow it")
	} else if err != nil || len(job.Plan.Topics) == 0 {
		return row, err
	}
	row.RestoredTopic, row.from, row.groups, row.status = job.Plan.Topics[0], t.TopicRef, job.Plan.Groups, status
	return row, err
}

func deletedColumns(now func() time.Time) []output.Column[kctlmsg.DeletedTopic] {
	type topic = kctlmsg.DeletedTopic
	return []output.Column[topic]{
		{Key: "name", Doc: "the topic", Value: func(t topic) any { return t.Name }},
		{Key: "id", Doc: "the topic id", Value: func(t topic) any { return t.ID }},
		{Key: "partitions", Right: true, Doc: "number of partitions", Value: func(t topic) any { return t.Partitions }},
		{
			Key: "replication_factor", Head: "RF", Wide: true, Right: true, Doc: "number of replicas of partition 0",
			Value: func(t topic) any { return t.Replicas },
		},
		output.SizeColumn("size_bytes", "SIZE", "size of one replica of each partition, in bytes",
			func(t topic) int64 { return t.Bytes }),
		{
			Key: "deleted", Doc: "time of the deletion",
			Value: func(t topic) any { return humanize.Timestamp(t.DeletedMs) },
			Text:  func(t topic) string { return units.FormatAgo(time.UnixMilli(t.DeletedMs), now()) },
		},
		{
			Key: "expires", Doc: "time until which the topic can be restored, unless a disk fills up first",
			Value: func(t topic) any { return humanize.Timestamp(t.ExpiresMs) },
		},
		{
			Key: "incomplete_partitions", Head: "INCOMPLETE", Right: true,
			Doc:   "number of partitions of which no available broker is known to have all records",
			Value: func(t topic) any { return t.Incomplete },
		},
	}
}

// listDeleted is `topic list --deleted`.
func listDeleted(s *ui.Session, c *cli.Context) ([]kctlmsg.DeletedTopic, error) {
	if c.Bool("internal") {
		return nil, exit.Usagef("--deleted and --internal cannot be used together")
	}
	return withArchiveClient(s, c, func(cluster *archiveops.Client) ([]kctlmsg.DeletedTopic, error) {
		list, err := matchingDeleted(c, cluster)
		if len(list.Unresponsive) > 0 {
			s.Warn("the list may be incomplete: %s", strings.Join(list.Unresponsive, "; "))
		}
		return list.Topics, err
	})
}

// matchingDeleted returns the deleted topics that the arguments and --regex select.
func matchingDeleted(c *cli.Context, cluster *archiveops.Client) (kctlmsg.DeletedTopics, error) {
	re, err := regexp.Compile(c.String("regex"))
	if err != nil {
		return kctlmsg.DeletedTopics{}, exit.Usagef("--regex: %s", err)
	}
	list, err := cluster.ListDeletedTopics(c.Context, c.Args().Slice()...)
	list.Topics = slices.DeleteFunc(list.Topics, func(t kctlmsg.DeletedTopic) bool { return !re.MatchString(t.Name) })
	return list, err
}
