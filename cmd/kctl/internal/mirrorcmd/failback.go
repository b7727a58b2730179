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
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/ops/mirrorops/failback"
	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func failbackCommand(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name: "back", Usage: "undo a cutover by sending new records and group offsets back to the source cluster",
		ArgsUsage: "NAME",
		Description: cmdline.BuildDescription("Fails back to the source cluster. Stop all producers and consumers first. The "+
			"topics become read-only in this cluster, the source topics are unfrozen, and the records committed "+
			"since the cutover are written to the source in order.\n\n"+
			"Records keep their offsets unless transaction markers or compaction left gaps. Tombstones that "+
			"compaction has removed are recreated. Other changes made since the cutover, such as changes to "+
			"settings, ACLs and quotas, are listed but not applied to the source.\n\n"+
			"If the command is interrupted or fails, run it again to resume. It stops if another producer writes to "+
			"the source topics.\n\n"+
			"On the source cluster, the command requires Read, Write and DescribeConfigs on the topics, and Read on "+
			"the groups. Brokers never return secrets, so you must specify the source credentials again.",
			"kctl mirror back old --dry-run",
			"kctl mirror back old",
			"kctl mirror back old --topics clicks --cancel"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			topicsFlag(),
			&cli.BoolFlag{Name: "cancel", Usage: "cancel the failback and make the topics writable in this cluster " +
				"again; records already sent remain in the source cluster"},
		}, sourceFlags(), output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, failbackColumns(), withDestinationCluster(runFailback)),
	})
}

type failbackRow struct {
	failback.PartitionResult
	status string
}

func failbackColumns() []output.Column[failbackRow] {
	number := func(key, doc string, value func(failbackRow) int64) output.Column[failbackRow] {
		return output.Column[failbackRow]{Key: key, Doc: doc, Right: true, Value: func(r failbackRow) any { return value(r) }}
	}
	return []output.Column[failbackRow]{
		{Key: "topic", Doc: "topic name", Value: func(r failbackRow) any { return r.Topic }},
		{Key: "partition", Head: "P", Right: true, Doc: "partition number", Value: func(r failbackRow) any { return r.Partition }},
		number("from", "offset at which mirroring ended", func(r failbackRow) int64 { return r.CutoverOffset }),
		number("to", "end offset of the partition in this cluster", func(r failbackRow) int64 { return r.End }),
		number("sent", "number of records sent to the source, across all runs", func(r failbackRow) int64 { return r.Sent }),
		number("groups", "number of groups whose committed offset was translated to an offset in the source cluster",
			func(r failbackRow) int64 { return int64(r.Groups) }),
		{
			Key: "shift", Head: "OFFSETS", Doc: "the last record's offset in this cluster minus its offset in the " +
				"source cluster; 0 if all offsets are equal",
			Value: func(r failbackRow) any { return r.Shift },
			Text: func(r failbackRow) string {
				if r.Shift > 0 {
					return fmt.Sprintf("up to %d lower", r.Shift)
				}
				return map[string]string{"done": "equal"}[r.status]
			},
		},
		{
			Key: "deleted", Wide: true, Right: true, Doc: "number of offsets written since the cutover that were " +
				"deleted from this cluster before they could be sent",
			Value: func(r failbackRow) any { return r.Deleted },
		},
		{Key: "status", Doc: "planned, done, unfinished or failed", Value: func(r failbackRow) any { return r.status }},
		{
			Key: "tombstones", Wide: true, Right: true, Doc: "number of tombstones that this run recreates in the " +
				"source because compaction removed them from this cluster",
			Value: func(r failbackRow) any { return r.Tombstones },
		},
		{
			Key: "kept", Wide: true, Right: true, Doc: "number of mirrored offsets that were deleted from this " +
				"cluster but still exist in the source",
			Value: func(r failbackRow) any { return r.OnlyAtSource },
		},
	}
}

func runFailback(s *ui.Session, c *cli.Context, b *clusterPair) (rows []failbackRow, err error) {
	job := failback.Job{Mirror: b.status.Name, Groups: b.settings.Groups.Match}
	if job.Topics, err = failbackTopics(s, b.status, c.Bool("cancel")); err != nil || len(job.Topics) == 0 {
		return nil, err
	}
	if c.Bool("cancel") {
		job.ClusterPair = b.ClusterPair
		return nil, cancelFailback(s, c, job)
	}
	others, err := rawlog.UnmirroredTopics(c.Context, b.Local, b.status.Topics, b.selects)
	if err != nil {
		return nil, err
	}
	if len(others) > 0 {
		s.Warn("these topics are not copied back to the source cluster, because they are not part of this mirror: %s",
			strings.Join(others, ", "))
	}
	closeSource, err := b.connectSource(s, c)
	if err != nil {
		return nil, err
	}
	defer closeSource()
	job.ClusterPair = b.ClusterPair
	warnOfChanges(c.Context, s, b, job.Topics)
	var result []failback.PartitionResult
	ch := ops.ChangeWithDryRun(func(ctx context.Context, dry bool) (err error) {
		job.DryRun = dry
		result, err = job.Run(ctx)
		return err
	}, nil) // the job confirms each of its steps
	ch.NoTimeout = true
	status, err := cmdline.RunChange(s, c, b.Local, ch)
	warnOfRemovedRecords(s, result, job.DryRun)
	var sent, deleted int64
	for _, r := range result {
		row := failbackRow{r, status}
		if r.Err != nil {
			row.status = "failed"
		} else if err != nil {
			row.status = "unfinished"
		}
		rows, sent, deleted = append(rows, row), sent+r.Sent, deleted+r.Deleted
	}
	if deleted > 0 {
		s.Warn("%s written since the cutover cannot be sent to the source, because the records were deleted from "+
			"this cluster by retention or a DeleteRecords request; use -o wide to see the affected partitions",
			humanize.Count(deleted, "offset"))
	}
	if status == ops.ChangeDone {
		s.Info("sent %s from %s to the source; start the clients with bootstrap.servers=%s", humanize.Count(sent, "record"),
			humanize.Count(len(job.Topics), "topic"), b.status.Settings[clientauth.SettingBootstrapServers])
	}
	return rows, err
}

// warnOfChanges lists the settings, group offsets, share group progress, ACLs and quotas in which
// the source differs from this cluster, and will still differ after the failback.
func warnOfChanges(ctx context.Context, s *ui.Session, b *clusterPair, topics []kctlmsg.MirrorTopic) {
	comparison := b.comparison()
	comparison.Mirror.Topics = topics
	changes, unknown := comparison.ChangesSinceMirrorEnded(ctx)
	for _, text := range unknown {
		s.Warn("%s", text)
	}
	if len(changes) > 0 {
		s.Warn("the following changes are not copied back to the source cluster; if you need them, apply them to that " +
			"cluster before you start the clients:")
		for _, text := range changes {
			s.Warn("%s", text)
		}
	}
}

// warnOfRemovedRecords reports how the failback treats records that were deleted or compacted in
// this cluster since the cutover. The failback never trims the source, which may have the last copy
// of those records.
func warnOfRemovedRecords(s *ui.Session, rows []failback.PartitionResult, dryRun bool) {
	var topics []string
	starts, tombstones := map[string][]string{}, 0
	for _, r := range rows {
		tombstones += r.Tombstones
		if r.OnlyAtSource > 0 {
			topics = append(topics, r.Topic)
			starts[r.Topic] = append(starts[r.Topic], fmt.Sprintf("%d:%d", r.Partition, r.Start))
		}
	}
	for _, topic := range slices.Compact(topics) {
		s.Warn("the source still has old records of %s that were deleted from this cluster; to delete them from the "+
			"source too, run `kctl topic trim %s --before-offset %s` against the source",
			topic, humanize.ShellQuote(topic), humanize.ShellQuote(strings.Join(starts[topic], ",")))
	}
	if tombstones > 0 && dryRun {
		s.Info("would recreate %s that compaction removed from this cluster", humanize.Count(tombstones, "tombstone"))
	} else if tombstones > 0 {
		s.Info("recreated %s that compaction had removed from this cluster", humanize.Count(tombstones, "tombstone"))
	}
}

// failbackTopics returns the topics that `kctl mirror back` must process, and reports why it skips
// the others.
func failbackTopics(s *ui.Session, m kctlmsg.Mirror, cancel bool) (topics []kctlmsg.MirrorTopic, err error) {
	for _, t := range m.Topics {
		switch {
		case !mirrorops.HasEnded(t.State):
			return nil, &exit.Error{
				Status: exit.PreconditionFailed, Text: fmt.Sprintf("topic %s is %s, so there is no cutover to undo", t.Name, t.State),
				Advice: "use --topics to select only topics that are no longer being mirrored",
			}
		case t.Deleted && t.Frozen:
			s.Warn("topic %s was deleted from this cluster; the source topic remains frozen (it rejects writes) "+
				"until you restore its original max.message.bytes setting", t.Name)
		case t.Deleted:
			s.Warn("topic %s was deleted from this cluster, so none of its records are sent; the source topic is kept", t.Name)
		case t.State == kctlmsg.MirrorStateFailedBack && !cancel:
			s.Info("topic %s has already been moved back to the source", t.Name)
		default:
			topics = append(topics, t)
		}
	}
	return topics, nil
}

func cancelFailback(s *ui.Session, c *cli.Context, job failback.Job) error {
	status, err := cmdline.RunChange(s, c, job.Local, ops.Change{Apply: job.Cancel, Confirm: job.Local.WaitForMetadata})
	topics := humanize.Count(len(job.Topics), "topic")
	switch status {
	case ops.ChangePlanned:
		s.Info("would make %s writable", topics)
	case ops.ChangeDone:
		s.Info("made %s writable again in this cluster; any source topics that the failback already unfroze also "+
			"remain writable", topics)
	}
	return err
}
