package health

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/humanize"
)

const lowMinISRID = "low-min-isr"

// minISR returns the ISR size that a partition of the topic needs for writes with acks=all. A
// default above 1 is Karst's, which depends on the partition.
func (t Topic) minISR(p Partition) int {
	configured := t.MinISR
	if t.MinISRIsDefault && configured > 1 {
		configured = 0
	} else if configured == 0 { // the setting is hidden
		return 0
	}
	return metadata.MinISR(configured, len(p.Replicas), len(p.Adding), len(p.Removing))
}

// lowMinISR waits until every partition of a topic has three replicas. Before that, its fix would
// stop the writes to some partition when one broker is lost.
func lowMinISR(s *Snapshot) (out []Finding) {
	few := func(p Partition) bool { return len(p.Replicas)-max(len(p.Adding), len(p.Removing)) < minRedundancy }
	for _, t := range s.Topics {
		if t.MinISR == 1 && !slices.ContainsFunc(t.Partitions, few) {
			out = append(out, Finding{
				Severity: Warning, Subject: t.Name, Topic: t.Name, Setting: true,
				Evidence: "min.insync.replicas=1: a write with acks=all can be acknowledged when only one " +
					"replica has the record",
				Fix: humanize.Command("kctl config set topic %s min.insync.replicas=2", t.Name),
			})
		}
	}
	return out
}
