package verify

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// workers is how many partitions are compared concurrently.
const workers = 4

// ReportRow is the result for a partition's records, or for another subject. Partition is -1 for a
// topic that could not be opened, and for the other subjects. Topic is "" if the row is not about a
// single topic.
type ReportRow struct {
	ops.TopicPartition
	Subject Category
	Result
	Missing []kctlmsg.UnmirroredItem // has one entry if the outcome is OutcomeMissing
	check   *PartitionCheck
}

// compareTopics compares all partitions of some topics. It waits up to wait for the destination to
// catch up with what the source held at the beginning.
func compareTopics(ctx context.Context, sides rawlog.ClusterPair, topics []kctlmsg.MirrorTopic, wait time.Duration) []ReportRow {
	planned := make([][]ReportRow, len(topics))
	tasks.RunParallel(2*workers, len(topics), func(i int) { planned[i] = planTopic(ctx, sides, topics[i]) })
	rows := slices.Concat(planned...)
	deadline, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	oneDone := sides.ProgressCounter(len(rows))
	tasks.RunParallel(workers, len(rows), func(i int) {
		defer oneDone()
		if r := &rows[i]; r.check != nil {
			r.Result = r.check.Run(ctx, deadline.Done())
		}
	})
	return rows
}

// notCompared is the row of a topic or partition that cannot be compared.
func notCompared(topic string, partition int32, why error) ReportRow {
	return ReportRow{
		Topic: topic, Partition: partition,
		Subject: CategoryRecords,
		Outcome: OutcomeIncomplete, Notes: []string{"not compared: " + operr.Text(why)},
	}
}

func planTopic(ctx context.Context, sides rawlog.ClusterPair, status kctlmsg.MirrorTopic) (rows []ReportRow) {
	if status.Deleted && status.MirroringEnded() {
		row := notCompared(status.Name, -1, errors.New("the topic was deleted from this cluster after mirroring ended"))
		row.Outcome = OutcomeEmpty
		return []ReportRow{row}
	}
	t, err := sides.OpenTopic(ctx, status)
	if err != nil {
		return []ReportRow{notCompared(status.Name, -1, err)}
	}
	for i, source := range t.Source {
		row := ReportRow{TopicPartition: source.TopicPartition, Subject: CategoryRecords}
		if row.check, err = planPartition(ctx, t, i, sides.Local.Now); err != nil {
			row = notCompared(t.Name, source.Partition, err)
		}
		rows = append(rows, row)
	}
	for _, local := range t.Local[min(len(t.Source), len(t.Local)):] {
		row := notCompared(t.Name, local.Partition, errors.New("the source has no such partition"))
		if mirrorops.HasEnded(status.State) {
			row.Outcome = OutcomeEmpty // it was added in the destination after mirroring ended
		}
		rows = append(rows, row)
	}
	return rows
}

func planPartition(ctx context.Context, t rawlog.Topic, i int, now func() time.Time) (*PartitionCheck, error) {
	if i >= len(t.Local) {
		return nil, errors.New("the destination has no such partition")
	}
	end, err := t.MirrorEndOffset(ctx, i)
	if err != nil {
		return nil, err
	}
	var failure string
	for _, p := range t.Partitions {
		if int(p.Partition) == i && p.State == kctlmsg.MirrorStateFailed {
			failure = p.Error
		}
	}
	return PlanPartitionCheck(ctx, PartitionPair{
		Source: t.Source[i], Destination: t.Local[i], MirroredTo: end, Compacted: t.Compacted(), Failure: failure,
		Returned:  t.State == kctlmsg.MirrorStateFailingBack || t.State == kctlmsg.MirrorStateFailedBack,
		Retention: commonRetention(t.LocalSettings, t.SourceSettings), Now: now,
	})
}

// commonRetention returns the limits beyond which the retention of both clusters would delete
// records. Records that only the destination's retention deletes are lost to the clients that
// migrate.
func commonRetention(sides ...map[string]ops.ConfigRow) Retention {
	longest := func(setting string) (limit int64) {
		for _, settings := range sides {
			n, err := strconv.ParseInt(rawlog.ConfigValue(settings, setting), 10, 64)
			if err != nil || n < 0 || !strings.Contains(rawlog.ConfigValue(settings, "cleanup.policy"), "delete") {
				return -1
			}
			limit = max(limit, n)
		}
		return limit
	}
	return Retention{Ms: longest("retention.ms"), Bytes: longest("retention.bytes")}
}
