package partitionops

import (
	"context"
	"fmt"
	"slices"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
)

// ReassignmentFile is the JSON file format of kafka-reassign-partitions.
type ReassignmentFile struct {
	Version    int                     `json:"version"`
	Partitions []ReassignmentFileEntry `json:"partitions" required:"true"`
}

type ReassignmentFileEntry struct {
	Topic     string   `json:"topic" required:"true"`
	Partition int32    `json:"partition" required:"true"`
	Replicas  []int32  `json:"replicas" required:"true"`
	LogDirs   []string `json:"log_dirs,omitempty"`
}

// ReassignmentSpec is a parsed ReassignmentFile. A replica that is not in Dirs may use any log directory.
type ReassignmentSpec struct {
	Replicas map[ops.TopicPartition][]int32
	Dirs     map[PartitionReplica]string
	// Errors are the errors in the file itself. ValidateReassignmentSpec reports them together with
	// its own.
	Errors []error
}

func (f ReassignmentFile) ToSpec() ReassignmentSpec {
	out := ReassignmentSpec{Replicas: map[ops.TopicPartition][]int32{}, Dirs: map[PartitionReplica]string{}}
	wrong := func(format string, args ...any) { out.Errors = append(out.Errors, operr.Invalidf(format, args...)) }
	if len(f.Partitions) == 0 {
		wrong("the plan contains no partitions")
	}
	for _, p := range f.Partitions {
		tp := ops.TopicPartition{Topic: p.Topic, Partition: p.Partition}
		if _, twice := out.Replicas[tp]; twice {
			wrong("%s is listed twice", tp)
		}
		out.Replicas[tp] = p.Replicas
		if len(p.Replicas) == 0 {
			wrong("%s has no replicas", tp)
		}
		count := map[int32]int{}
		for _, b := range p.Replicas {
			if count[b]++; count[b] == 2 {
				wrong("%s lists broker %d twice", tp, b)
			}
		}
		if len(p.LogDirs) > 0 && len(p.LogDirs) != len(p.Replicas) {
			wrong("%s has %d replicas and %d log_dirs, but needs one log directory per replica",
				tp, len(p.Replicas), len(p.LogDirs))
			continue
		}
		for i, dir := range p.LogDirs {
			if dir != "any" {
				out.Dirs[PartitionReplica{tp, p.Replicas[i]}] = dir
			}
		}
	}
	return out
}

// ValidateReassignmentSpec returns the current state of the plan's partitions, or every error in
// the plan, so that an invalid plan reassigns nothing. A broker that is down still counts as known
// if it has a replica.
func ValidateReassignmentSpec(ctx context.Context, c ops.Client, plan ReassignmentSpec) ([]PartitionRow, error) {
	all, err := PartitionRows(ctx, c, nil, true)
	if err != nil {
		return nil, err
	}
	brokers, err := c.Brokers(ctx)
	if err != nil {
		return nil, err
	}
	for _, r := range all {
		brokers = append(brokers, ExcludeBrokers(r.Replicas, brokers)...)
	}
	have, errs := RowsByPartition(all), slices.Clone(plan.Errors)
	var rows []PartitionRow
	for _, tp := range ops.SortedPartitions(plan.Replicas) {
		r, ok := have[tp]
		if !ok {
			errs = append(errs, ops.MissingPartitionError(tp))
		}
		for _, b := range slices.Compact(ExcludeBrokers(plan.Replicas[tp], brokers)) {
			text := fmt.Sprintf("%s: Unknown broker id %d", tp, b)
			errs = append(errs, &operr.Error{Kind: operr.KindNotFound, Text: text})
		}
		rows = append(rows, r)
	}
	return rows, operr.Join(errs...)
}

// PartitionReplica identifies the replica of a partition on one broker.
type PartitionReplica struct {
	ops.TopicPartition
	Broker int32
}

// String formats the replica as kafka-reassign-partitions does.
func (r PartitionReplica) String() string {
	return fmt.Sprintf("%s-%d-%d", r.Topic, r.Partition, r.Broker)
}
