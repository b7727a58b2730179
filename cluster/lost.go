package cluster

import "github.com/karstlog/karst/cluster/metadata"

// ReportLostReplicas logs and counts the partitions whose only complete replica was on a disk that
// this broker no longer has. The election cannot tell them from partitions that never had records,
// so they may go on empty, and the cluster looks healthy.
//
// It is to be called once, right after Register, by a broker whose directories are not those of its
// last start. found reports whether they had a partition's log.
func (m *Member) ReportLostReplicas(found func(topic string, partition int32) bool) {
	for t := range m.Image().Topics() {
		var lost []int32
		for i := range t.Partitions {
			if wasAloneInSync(&t.Partitions[i], m.o.BrokerID) && !found(t.Name, int32(i)) {
				lost = append(lost, int32(i))
			}
		}
		if len(lost) > 0 {
			m.metrics.unclean.Add(float64(len(lost)))
			m.o.Logger.Error("the only in-sync replica was on a disk that this broker no longer has: "+
				"records that were acknowledged may be lost", "topic", t.Name, "partitions", lost)
		}
	}
}

// wasAloneInSync reports whether a broker that has just registered had been the only replica with
// all committed records. After a power cut, the last broker to register is alone in the ISR too,
// but LastKnown names the others. A partition in its first leader epoch is newer than the
// registration.
func wasAloneInSync(p *metadata.Partition, id metadata.BrokerID) bool {
	return len(p.ISR) == 1 && p.ISR[0] == id && len(p.ELR) == 0 && len(p.LastKnown) <= 1 && p.LeaderEpoch > 0
}
