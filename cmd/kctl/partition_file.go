package main

import (
	"context"
	"slices"
)

// reassignmentFile is Kafka's format.
type reassignmentFile struct {
	Version    int                     `json:"version"`
	Partitions []reassignmentPartition `json:"partitions" required:"true"`
}

type reassignmentPartition struct {
	Topic     string   `json:"topic" required:"true"`
	Partition int32    `json:"partition" required:"true"`
	Replicas  []int32  `json:"replicas" required:"true"`
	LogDirs   []string `json:"log_dirs,omitempty"`
}

// reassignment is what such a file asks for. A replica that is not in dirs may lie in any directory of its broker.
type reassignment struct {
	replicas map[topicPartition][]int32
	dirs     map[replicaPlace]string
	mistakes []error // in the file itself; checkPlan reports them together with those it finds
}

func (f reassignmentFile) plan() reassignment {
	out := reassignment{replicas: map[topicPartition][]int32{}, dirs: map[replicaPlace]string{}}
	wrong := func(format string, args ...any) { out.mistakes = append(out.mistakes, usage(format, args...)) }
	if len(f.Partitions) == 0 {
		wrong("the plan names no partition")
	}
	for _, p := range f.Partitions {
		tp := topicPartition{p.Topic, p.Partition}
		if _, twice := out.replicas[tp]; twice {
			wrong("%s is there twice", tp)
		}
		out.replicas[tp] = p.Replicas
		if len(p.Replicas) == 0 {
			wrong("%s has no replicas", tp)
		}
		count := map[int32]int{}
		for _, b := range p.Replicas {
			if count[b]++; count[b] == 2 {
				wrong("%s names broker %d twice", tp, b)
			}
		}
		if len(p.LogDirs) > 0 && len(p.LogDirs) != len(p.Replicas) {
			wrong("%s has %d replicas and %d log_dirs", tp, len(p.Replicas), len(p.LogDirs))
			continue
		}
		for i, dir := range p.LogDirs {
			if dir != "any" {
				out.dirs[replicaPlace{tp, p.Replicas[i]}] = dir
			}
		}
	}
	return out
}

// checkPlan returns the plan's partitions as they are now, or every error in the plan, so that a bad plan moves nothing.
// A broker that is down still counts as known if it has a replica.
func (l *link) checkPlan(ctx context.Context, plan reassignment) ([]partitionRow, error) {
	all, err := l.partitionRows(ctx, nil, true)
	if err != nil {
		return nil, err
	}
	brokers, err := l.brokers(ctx)
	if err != nil {
		return nil, err
	}
	for _, r := range all {
		brokers = append(brokers, without(r.replicas, brokers)...)
	}
	have, mistakes := rowsByPlace(all), slices.Clone(plan.mistakes)
	var rows []partitionRow
	for _, tp := range sortedPlaces(plan.replicas) {
		r, ok := have[tp]
		if !ok {
			mistakes = append(mistakes, missingPartition(tp))
		}
		for _, b := range slices.Compact(without(plan.replicas[tp], brokers)) {
			mistakes = append(mistakes, usage("%s: Unknown broker id %d", tp, b))
		}
		rows = append(rows, r)
	}
	return rows, allOf(mistakes...)
}
