package verify

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/tasks"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/ops/mirrorops"
	"github.com/karstlog/karst/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/protocol/private"
)

// workers is how many partitions are compared at once.
const workers = 4

// Row is the result of a partition. Partition is -1 for a topic that could not be opened.
type Row struct {
	ops.TopicPartition
	Result
	check *Check
}

// Topics compares all partitions of some topics. For up to wait, it lets the copy catch up with
// what the source held at the start.
func Topics(ctx context.Context, sides rawlog.Sides, topics []private.MirrorTopic, wait time.Duration) []Row {
	planned := make([][]Row, len(topics))
	tasks.Each(2*workers, len(topics), func(i int) { planned[i] = planTopic(ctx, sides, topics[i]) })
	rows := slices.Concat(planned...)
	deadline, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	oneDone := sides.Counter(len(rows))
	tasks.Each(workers, len(rows), func(i int) {
		defer oneDone()
		if r := &rows[i]; r.check != nil {
			r.Result = r.check.Run(ctx, deadline.Done())
		}
	})
	return rows
}

// notCompared is the row of a topic or partition that cannot be compared.
func notCompared(topic string, partition int32, why error) Row {
	return Row{
		TopicPartition: ops.TopicPartition{Topic: topic, Partition: partition},
		Result:         Result{Verdict: Incomplete, Notes: []string{"not compared: " + fault.Text(why)}},
	}
}

func planTopic(ctx context.Context, sides rawlog.Sides, status private.MirrorTopic) (rows []Row) {
	t, err := sides.Open(ctx, status)
	if err != nil {
		return []Row{notCompared(status.Name, -1, err)}
	}
	for i, source := range t.Source {
		row := Row{TopicPartition: source.TopicPartition}
		if row.check, err = planPartition(ctx, t, i, sides.Local.Now); err != nil {
			row = notCompared(t.Name, source.Partition, err)
		}
		rows = append(rows, row)
	}
	for _, local := range t.Local[min(len(t.Source), len(t.Local)):] {
		row := notCompared(t.Name, local.Partition, errors.New("the source has no such partition"))
		if mirrorops.HasEnded(status.State) {
			row.Verdict = Empty // it was added here, after the copying
		}
		rows = append(rows, row)
	}
	return rows
}

func planPartition(ctx context.Context, t rawlog.Topic, i int, now func() time.Time) (*Check, error) {
	if i >= len(t.Local) {
		return nil, errors.New("the copy has no such partition")
	}
	end, err := t.CopiedTo(ctx, i)
	if err != nil {
		return nil, err
	}
	policy := rawlog.Value(t.LocalSettings, "cleanup.policy")
	keepMs, _ := strconv.ParseInt(rawlog.Value(t.LocalSettings, "retention.ms"), 10, 64)       // a broker shows numbers
	keepBytes, _ := strconv.ParseInt(rawlog.Value(t.LocalSettings, "retention.bytes"), 10, 64) // likewise
	return Plan(ctx, Pair{
		Source: t.Source[i], Copy: t.Local[i], CopiedTo: end,
		Compacted: strings.Contains(policy+rawlog.Value(t.SourceSettings, "cleanup.policy"), "compact"),
		Returned:  t.State == private.Returning || t.State == private.Returned,
		MayDelete: func(timestampMs int64) bool {
			expired := keepBytes >= 0 || keepMs >= 0 && now().UnixMilli()-timestampMs > keepMs
			return mirrorops.HasEnded(t.State) || expired && strings.Contains(policy, "delete")
		},
	})
}

// Uncopied returns a row for each topic of the source that is selected, but not among those copied.
func Uncopied(ctx context.Context, source ops.Client, copied []private.MirrorTopic, selected func(string) bool,
) (rows []Row, err error) {
	names, err := rawlog.OtherTopics(ctx, source, copied, selected)
	for _, name := range names {
		rows = append(rows, notCompared(name, -1, errors.New("the mirror has not copied this topic")))
	}
	return rows, fault.About("list the source's topics", err)
}
