package streams

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// maxTasks limits the tasks of a topology, so that the records of a member that runs every task fit
// into one batch.
const maxTasks = 50_000

// layout is a topology applied to the topics that exist. It does not change once it is made.
type layout struct {
	partitions map[string]int32 // actual or required partition count, by topic; nil if unknown
	tasks      map[string]int32 // by subtopology
	missing    []InternalTopic  // to be created
	problem    *Status          // why no task can run; nil: the group is ready
}

// newLayout takes the partition counts of existing topics from count, which returns 0 for other names.
func newLayout(t *Topology, count func(topic string) int32) *layout {
	var absent []string
	for _, s := range t.Subtopologies {
		absent = append(absent, slices.DeleteFunc(slices.Clone(s.Sources), func(name string) bool { return count(name) > 0 })...)
	}
	if len(absent) > 0 {
		return &layout{problem: &Status{StatusMissingSourceTopics, "Source topics " + summarize(absent) + " are missing."}}
	}
	l := &layout{partitions: t.derivePartitions(count), tasks: map[string]int32{}}
	if conflict := cmp.Or(l.copartition(t, count), l.countTasks(t), l.findMissing(t, count)); conflict != "" {
		return &layout{problem: &Status{StatusIncorrectlyPartitioned, conflict}}
	}
	for _, m := range l.missing {
		absent = append(absent, m.Name)
	}
	if len(absent) > 0 {
		l.problem = &Status{StatusMissingInternalTopics, "Internal topics are missing: " + summarize(absent)}
	}
	return l
}

// derivePartitions returns the partition counts of all inputs. A repartition topic without a count
// of its own gets the largest one upstream. Foreign-key joins make cycles, so the counts are
// propagated through the graph, the largest first.
func (t *Topology) derivePartitions(count func(string) int32) map[string]int32 {
	partitions, readers := map[string]int32{}, map[string][]int{}
	for i, s := range t.Subtopologies {
		for _, r := range s.RepartitionSources {
			partitions[r.Name] = max(partitions[r.Name], r.Partitions)
		}
		for _, name := range s.Sources {
			partitions[name] = count(name)
		}
		for _, name := range s.inputs() {
			readers[name] = append(readers[name], i)
		}
	}
	reached := make([]bool, len(t.Subtopologies))
	var flood func(topic string)
	flood = func(topic string) {
		for _, i := range readers[topic] {
			if reached[i] || partitions[topic] == 0 {
				continue
			}
			reached[i] = true
			for _, sink := range t.Subtopologies[i].RepartitionSinks {
				if partitions[sink] == 0 {
					partitions[sink] = partitions[topic]
					flood(sink)
				}
			}
		}
	}
	descending := func(a, b string) int { return cmp.Compare(partitions[b], partitions[a]) }
	for _, topic := range slices.SortedFunc(maps.Keys(partitions), descending) {
		flood(topic)
	}
	return partitions
}

// copartition gives the input topics of each join the same partition count. An existing repartition
// topic keeps its count.
func (l *layout) copartition(t *Topology, count func(string) int32) (conflict string) {
	fixed := map[string]bool{}
	for _, s := range t.Subtopologies {
		for _, name := range s.Sources {
			fixed[name] = true
		}
		for _, r := range s.RepartitionSources {
			if n := cmp.Or(max(r.Partitions, 0), count(r.Name)); n > 0 {
				l.partitions[r.Name], fixed[r.Name] = n, true
			}
		}
		for _, c := range s.Copartitions {
			var names []string
			for _, i := range c.Sources {
				names = append(names, s.Sources[i])
			}
			for _, i := range c.RepartitionSources {
				names = append(names, s.RepartitionSources[i].Name)
			}
			if conflict := l.alignPartitionCounts(names, fixed); conflict != "" {
				return conflict
			}
		}
	}
	return ""
}

// alignPartitionCounts gives co-partitioned topics one partition count: that of the topics marked
// in fixed, or else the largest of their counts.
func (l *layout) alignPartitionCounts(topics []string, fixed map[string]bool) (conflict string) {
	model, n := "", l.maxPartitionCount(topics)
	if i := slices.IndexFunc(topics, func(name string) bool { return fixed[name] }); i >= 0 {
		model, n = topics[i], l.partitions[topics[i]]
	}
	for _, name := range topics {
		if fixed[name] && l.partitions[name] != n {
			return fmt.Sprintf("Joined topics must have the same number of partitions: %s has %d, %s has %d.",
				model, n, name, l.partitions[name])
		}
		l.partitions[name], fixed[name] = n, true
	}
	return ""
}

func (l *layout) maxPartitionCount(topics []string) (n int32) {
	for _, name := range topics {
		n = max(n, l.partitions[name])
	}
	return n
}

// countTasks computes the number of tasks of each subtopology. It also sets the partition counts of
// the changelogs, except for source topics that serve as their own changelog.
func (l *layout) countTasks(t *Topology) (conflict string) {
	var total int64
	changelogs := map[string]int32{}
	for _, s := range t.Subtopologies {
		n := l.maxPartitionCount(s.inputs())
		l.tasks[s.ID], total = n, total+int64(n)
		for _, c := range s.Changelogs {
			changelogs[c.Name] = cmp.Or(l.partitions[c.Name], max(changelogs[c.Name], n))
		}
	}
	maps.Copy(l.partitions, changelogs)
	if total > maxTasks {
		return fmt.Sprintf("The topics require %d tasks, but a group can have at most %d.", total, maxTasks)
	}
	return ""
}

func (l *layout) findMissing(t *Topology, count func(string) int32) (conflict string) {
	seen := map[string]bool{}
	for _, s := range t.Subtopologies {
		for _, topic := range l.withPartitionCounts(slices.Concat(s.RepartitionSources, s.Changelogs)) {
			switch n := count(topic.Name); {
			case n == 0 && !seen[topic.Name]:
				l.missing, seen[topic.Name] = append(l.missing, topic), true
			case n > 0 && n != topic.Partitions:
				return fmt.Sprintf("The internal topic %s has %d partitions but needs %d. Reset the application to rebuild it.",
					topic.Name, n, topic.Partitions)
			}
		}
	}
	return ""
}

// withPartitionCounts returns a copy of topics with their partition counts filled in.
func (l *layout) withPartitionCounts(topics []InternalTopic) []InternalTopic {
	out := slices.Clone(topics)
	for i := range out {
		out[i].Partitions = cmp.Or(l.partitions[out[i].Name], out[i].Partitions)
	}
	return out
}

// summarize lists the first few names in order.
func summarize(names []string) string {
	const shown = 10
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if len(names) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return strings.Join(names, ", ")
}
