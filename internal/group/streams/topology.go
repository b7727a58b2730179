package streams

import (
	"errors"
	"fmt"
	"slices"
)

// ErrInvalidTopology is the error for a topology that no set of topics could satisfy.
var ErrInvalidTopology = errors.New("invalid topology")

// Topology describes which topics the parts of an application read and write. It does not change
// once a Group has it.
type Topology struct {
	Epoch         int32
	Subtopologies []Subtopology
}

// Subtopology is a part of an application. It runs as one task per partition of its inputs.
type Subtopology struct {
	ID                 string
	Sources            []string
	Changelogs         []InternalTopic // a subtopology with changelogs is stateful
	RepartitionSinks   []string
	RepartitionSources []InternalTopic
	Copartitions       []CopartitionGroup
}

// InternalTopic is a changelog or repartition topic, which the broker creates.
type InternalTopic struct {
	Name              string
	Partitions        int32 // 0: derived from the topology
	ReplicationFactor int16 // 0 or -1: the broker's default
	Configs           []KeyValue
}

// KeyValue is a setting or a client tag.
type KeyValue struct{ Key, Value string }

// CopartitionGroup lists, by their indexes in the subtopology, inputs that need the same number of
// partitions.
type CopartitionGroup struct{ Sources, RepartitionSources []int16 }

func (s *Subtopology) inputs() []string {
	names := slices.Clone(s.Sources)
	for _, t := range s.RepartitionSources {
		names = append(names, t.Name)
	}
	return names
}

// Topics lists every topic of the topology, sorted.
func (t *Topology) Topics() []string {
	var names []string
	for _, s := range t.Subtopologies {
		names = append(append(names, s.inputs()...), s.RepartitionSinks...)
		for _, c := range s.Changelogs {
			names = append(names, c.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (t *Topology) check() error {
	if t.Epoch < 0 {
		return fmt.Errorf("%w: its epoch is negative", ErrInvalidTopology)
	}
	derived := t.derivePartitions(func(string) int32 { return 1 })
	seen := map[string]bool{}
	for _, s := range t.Subtopologies {
		problem := s.validationProblem(derived)
		if seen[s.ID] {
			problem = "appears twice"
		}
		if problem != "" {
			return fmt.Errorf("%w: subtopology %.100s %s", ErrInvalidTopology, s.ID, problem)
		}
		seen[s.ID] = true
	}
	return nil
}

func (s *Subtopology) validationProblem(derived map[string]int32) string {
	if len(s.Changelogs) > 0 && len(s.inputs()) == 0 {
		return "has changelog topics but reads no topic"
	}
	for _, c := range s.Changelogs {
		if c.Partitions != 0 {
			return "must not set the partition count of the changelog topic " + c.Name
		}
	}
	for _, r := range s.RepartitionSources {
		if derived[r.Name] == 0 {
			return "reads the repartition topic " + r.Name + ", which is not derived from any source topic"
		}
	}
	outside := func(indexes []int16, n int) bool {
		return slices.ContainsFunc(indexes, func(i int16) bool { return i < 0 || int(i) >= n })
	}
	for _, c := range s.Copartitions {
		if outside(c.Sources, len(s.Sources)) || outside(c.RepartitionSources, len(s.RepartitionSources)) {
			return "copartitions a topic that it does not read"
		}
	}
	return ""
}
