package mirrorcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/mirrorops"
	"github.com/karstlog/karst/ops/mirrorops/back"
	"github.com/karstlog/karst/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/dial"
)

func backCommand(s *ui.Session) *cli.Command {
	return cmdline.Changes.Command(&cli.Command{
		Name: "back", Usage: "undo a cut-over: send the new records and the offsets of groups to the source",
		ArgsUsage: "NAME",
		Description: cmdline.Describe("Stop the producers and consumers first. The topics become read-only here, the "+
			"freeze is lifted, and the source gets the committed records since the cut-over, in order. Their offsets stay "+
			"equal unless markers or compaction left gaps. Tombstones that compaction has removed are made again. Other "+
			"changes since the cut-over are listed. After a kill or an error, run it again: it resumes. Another "+
			"producer at the source stops it. At the source it needs Read, Write and DescribeConfigs on the topics, "+
			"and Read on the groups. Brokers never show secrets, so give the login again.",
			"kctl mirror back old --dry-run",
			"kctl mirror back old",
			"kctl mirror back old --topics clicks --cancel"),
		Flags: cmdline.FlagSet([]cli.Flag{
			topicsFlag(),
			&cli.BoolFlag{Name: "cancel", Usage: "open the topics for writes here again; what was sent stays at the source"},
		}, sourceFlags(), output.Flags(), admin.Flags()),
		Action: output.Listing(s, backColumns(), withTargetCluster(runMirrorBack)),
	})
}

type backRow struct {
	back.Row
	status string
}

func backColumns() []output.Column[backRow] {
	number := func(key, doc string, value func(backRow) int64) output.Column[backRow] {
		return output.Column[backRow]{Key: key, Doc: doc, Right: true, Value: func(r backRow) any { return value(r) }}
	}
	return []output.Column[backRow]{
		{Key: "topic", Doc: "its name", Value: func(r backRow) any { return r.Topic }},
		{Key: "partition", Head: "P", Right: true, Doc: "its number", Value: func(r backRow) any { return r.Partition }},
		number("from", "the offset at which the copying ended", func(r backRow) int64 { return r.Cut }),
		number("to", "the end of the partition here", func(r backRow) int64 { return r.End }),
		number("sent", "records that the source has got, from all runs", func(r backRow) int64 { return r.Sent }),
		number("groups", "groups whose offset was translated", func(r backRow) int64 { return int64(r.Groups) }),
		{
			Key: "shift", Head: "OFFSETS", Doc: "by how much the last record's offset is lower at the source; 0: all are equal",
			Value: func(r backRow) any { return r.Shift },
			Text: func(r backRow) string {
				if r.Shift > 0 {
					return fmt.Sprintf("up to %d lower", r.Shift)
				}
				return map[string]string{"done": "equal"}[r.status]
			},
		},
		{
			Key: "deleted", Wide: true, Right: true, Doc: "offsets since the cut-over that were deleted here before",
			Value: func(r backRow) any { return r.Deleted },
		},
		{Key: "status", Doc: "planned, done, unfinished or failed", Value: func(r backRow) any { return r.status }},
		{
			Key: "tombstones", Wide: true, Right: true, Doc: "tombstones that compaction has removed, and this run makes again",
			Value: func(r backRow) any { return r.Tombstones },
		},
		{
			Key: "kept", Wide: true, Right: true, Doc: "copied offsets that were deleted here, and that the source still has",
			Value: func(r backRow) any { return r.Kept },
		},
	}
}

func runMirrorBack(s *ui.Session, c *cli.Context, b *bothSides) (rows []backRow, err error) {
	job := back.Job{Mirror: b.status.Name, Groups: b.settings.Groups.Match}
	if job.Topics, err = topicsToReturn(s, b.status, c.Bool("cancel")); err != nil || len(job.Topics) == 0 {
		return nil, err
	}
	if c.Bool("cancel") {
		job.Sides = b.Sides
		return nil, cancelBack(s, c, job)
	}
	others, err := rawlog.OtherTopics(c.Context, b.Local, b.status.Topics, b.selects)
	if err != nil {
		return nil, err
	}
	if len(others) > 0 {
		s.Warn("not sent, because this mirror has not copied them: %s", strings.Join(others, ", "))
	}
	closeSource, err := b.connectSource(s, c)
	if err != nil {
		return nil, err
	}
	defer closeSource()
	job.Sides = b.Sides
	warnOfChanges(c.Context, s, b, job.Topics)
	var result []back.Row
	ch := ops.Validated(func(ctx context.Context, dry bool) (err error) {
		job.DryRun = dry
		result, err = job.Run(ctx)
		return err
	}, nil) // the job confirms each of its steps
	ch.Unbounded = true
	status, err := cmdline.RunChange(s, c, b.Local, ch)
	warnOfRemovedRecords(s, result, job.DryRun)
	var sent, deleted int64
	for _, r := range result {
		row := backRow{r, status}
		if r.Err != nil {
			row.status = "failed"
		} else if err != nil {
			row.status = "unfinished"
		}
		rows, sent, deleted = append(rows, row), sent+r.Sent, deleted+r.Deleted
	}
	if deleted > 0 {
		s.Warn("retention or a trim has deleted %s since the cut-over, which the source does not get; -o wide says where",
			units.Count(deleted, "offset"))
	}
	if status == ops.Done {
		s.Say("the source has got %s of %s; start the clients with bootstrap.servers=%s", units.Count(sent, "record"),
			units.Count(len(job.Topics), "topic"), b.status.Settings[dial.Bootstrap])
	}
	return rows, err
}

// warnOfChanges lists the settings, offsets, finished jobs, ACLs and quotas in which the source
// differs from this cluster, and will still differ after the way back.
func warnOfChanges(ctx context.Context, s *ui.Session, b *bothSides, topics []private.MirrorTopic) {
	comparison := b.comparison()
	comparison.Mirror.Topics = topics
	changes, unknown := comparison.Changes(ctx)
	for _, text := range unknown {
		s.Warn("%s", text)
	}
	if len(changes) > 0 {
		s.Warn("the way back does not carry these over; change the source where it matters, before the clients start:")
		for _, text := range changes {
			s.Warn("%s", text)
		}
	}
}

// warnOfRemovedRecords says what becomes of the records that were removed here since the cut-over.
// It never trims the source, which may have the last copy.
func warnOfRemovedRecords(s *ui.Session, rows []back.Row, dryRun bool) {
	var topics []string
	starts, tombstones := map[string][]string{}, 0
	for _, r := range rows {
		tombstones += r.Tombstones
		if r.Kept > 0 {
			topics = append(topics, r.Topic)
			starts[r.Topic] = append(starts[r.Topic], fmt.Sprintf("%d:%d", r.Partition, r.Start))
		}
	}
	for _, topic := range slices.Compact(topics) {
		s.Warn("the source keeps old records of %s that were deleted here; to delete them there too, run "+
			"`kctl topic trim %s --before-offset %s` at the source",
			topic, humanize.ShellWord(topic), humanize.ShellWord(strings.Join(starts[topic], ",")))
	}
	if tombstones > 0 && dryRun {
		s.Say("would make %s again that compaction has removed here", units.Count(tombstones, "tombstone"))
	} else if tombstones > 0 {
		s.Say("made %s again that compaction had removed here", units.Count(tombstones, "tombstone"))
	}
}

// topicsToReturn returns the topics on which `kctl mirror back` must work. It tells the user why it
// skips the others.
func topicsToReturn(s *ui.Session, m private.Mirror, cancel bool) (topics []private.MirrorTopic, err error) {
	for _, t := range m.Topics {
		switch {
		case !mirrorops.HasEnded(t.State):
			return nil, &exit.Error{
				Status: exit.Precondition, Text: fmt.Sprintf("topic %s is %s, so there is no cut-over to undo", t.Name, t.State),
				Advice: "--topics names those whose copy has ended",
			}
		case t.Deleted && t.Frozen:
			s.Warn("topic %s was deleted here, and stays frozen at the source until you reset its max.message.bytes", t.Name)
		case t.Deleted:
			s.Warn("topic %s was deleted here, so nothing of it is sent, and the source keeps it", t.Name)
		case t.State == private.Returned && !cancel:
			s.Say("topic %s is back at the source already", t.Name)
		default:
			topics = append(topics, t)
		}
	}
	return topics, nil
}

func cancelBack(s *ui.Session, c *cli.Context, job back.Job) error {
	status, err := cmdline.RunChange(s, c, job.Local, ops.Change{Apply: job.Cancel, Confirm: job.Local.WaitForMetadata})
	topics := units.Count(len(job.Topics), "topic")
	switch status {
	case ops.Planned:
		s.Say("would open %s for writes", topics)
	case ops.Done:
		s.Say("open for writes again: %s; the source is not frozen again", topics)
	}
	return err
}
