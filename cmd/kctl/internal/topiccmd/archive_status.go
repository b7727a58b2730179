package topiccmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// archiveOf returns a topic's tiering and backup status, or nil if the topic is neither tiered nor
// backed up. Values that the brokers do not report are -1.
func archiveOf(ctx context.Context, l *admin.Client, topic string, configs []ops.ConfigRow) *kctlmsg.ArchivedTopic {
	on := func(key string) bool {
		return slices.ContainsFunc(configs, func(r ops.ConfigRow) bool {
			return r.Key == key && output.StringOrEmpty(r.Value) == "true"
		})
	}
	t := kctlmsg.ArchivedTopic{
		Tiered: on("remote.storage.enable"), Backup: on("karst.backup"),
		ArchivedBytes: -1, LocalBytes: -1, LagBytes: -1, LagMs: -1,
	}
	if !t.Tiered && !t.Backup {
		return nil
	}
	if reported := archiveops.TopicStatus(ctx, l.OpsClient(), topic); reported != nil {
		return reported
	}
	return &t
}

func printArchive(s *ui.Session, t *kctlmsg.ArchivedTopic) {
	if t == nil {
		return
	}
	fmt.Fprintf(s.Out, "%s: %s\n", archiveops.ArchiveReason(*t), health.FormatUploadStatus(t.ArchivedBytes, t.UploadStatus))
	if t.Error != "" {
		fmt.Fprintln(s.Out, "UPLOADS FAIL:", ui.EscapeControlChars(t.Error))
	}
}

func archiveColumn() output.Column[topicDetail] {
	return output.Column[topicDetail]{
		Key: "archive",
		Doc: "status of uploads to the object store, as in `kctl store status`, or null if the topic is neither " +
			"tiered nor backed up; the fields are tiered, backup, local_bytes, archived_bytes, lag_bytes, lag_ms, " +
			"error and partitions; each partition also has local_start and archived_end",
		Value: func(d topicDetail) any {
			t := d.archive
			if t == nil {
				return nil
			}
			partitions := []output.OrderedObject{}
			for _, p := range t.Partitions {
				partitions = append(partitions, append(output.OrderedObject{
					{Key: "partition", Value: p.Partition},
					{Key: "local_start", Value: output.NilIfNegative(p.LocalStart)},
					{Key: "archived_end", Value: output.NilIfNegative(p.ArchivedEnd)},
				}, uploadMembers(p.ArchivedBytes, p.UploadStatus)...))
			}
			return slices.Concat(output.OrderedObject{{Key: "tiered", Value: t.Tiered}, {Key: "backup", Value: t.Backup}},
				uploadMembers(t.ArchivedBytes, t.UploadStatus), output.OrderedObject{{Key: "partitions", Value: partitions}})
		},
	}
}

func uploadMembers(archivedBytes int64, u kctlmsg.UploadStatus) output.OrderedObject {
	return output.OrderedObject{
		{Key: "local_bytes", Value: output.NilIfNegative(u.LocalBytes)},
		{Key: "archived_bytes", Value: output.NilIfNegative(archivedBytes)},
		{Key: "lag_bytes", Value: output.NilIfNegative(u.LagBytes)},
		{Key: "lag_ms", Value: output.NilIfNegative(u.LagMs)},
		{Key: "error", Value: output.NilIfEmpty(u.Error)},
	}
}

// archivedPartitionColumns returns the columns about the object store that extend the table of
// partitions. t may be nil.
func archivedPartitionColumns(t *kctlmsg.ArchivedTopic) []output.Column[partitionDetail] {
	if t == nil {
		return nil
	}
	reported := map[int32]kctlmsg.ArchivedPartition{}
	for _, p := range t.Partitions {
		reported[p.Partition] = p
	}
	column := func(head string, format func(int64) string, of func(kctlmsg.ArchivedPartition) int64,
	) output.Column[partitionDetail] {
		return output.Column[partitionDetail]{Head: head, Right: true, Text: func(d partitionDetail) string {
			if p, ok := reported[d.Partition]; ok {
				return output.FormatOrUnknown(output.NilIfNegative(of(p)), format)
			}
			return "unknown"
		}}
	}
	offset := func(n int64) string { return fmt.Sprint(n) }
	return []output.Column[partitionDetail]{
		column("LOCAL START", offset, func(p kctlmsg.ArchivedPartition) int64 { return p.LocalStart }),
		column("ARCHIVED", humanize.Size, func(p kctlmsg.ArchivedPartition) int64 { return p.ArchivedBytes }),
		column("TO UPLOAD", humanize.Size, func(p kctlmsg.ArchivedPartition) int64 { return p.LagBytes }),
	}
}
