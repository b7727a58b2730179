package cluster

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
			p := &t.Partitions[i]
			last := len(p.ELR) == 0 && len(p.ISR) == 1 && p.ISR[0] == m.o.BrokerID
			// A partition in its first leader epoch was created after this broker's registration.
			if last && p.LeaderEpoch > 0 && !found(t.Name, int32(i)) {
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
