package metadata

// UnderReplicated reports whether fewer replicas are in sync than the partition had before a
// running reassignment. As in Kafka, a replica that a reassignment is still adding does not count.
func (p *Partition) UnderReplicated() bool { return len(p.ISR) < len(p.Replicas)-len(p.Adding) }

// PartitionCounts counts partitions by their condition. One partition may be in several counts.
type PartitionCounts struct {
	Partitions, Leaderless, UnderReplicated, UnderMinISR, Moving, NotPreferred int
}

// Add counts a partition of a topic with the given min.insync.replicas; see MinISR.
func (c *PartitionCounts) Add(p *Partition, minISR int) {
	count := func(n *int, yes bool) {
		if yes {
			*n++
		}
	}
	c.Partitions++
	count(&c.Leaderless, p.Leader == NoBroker)
	count(&c.UnderReplicated, p.UnderReplicated())
	count(&c.UnderMinISR, len(p.ISR) < p.MinISR(minISR))
	count(&c.Moving, len(p.Adding)+len(p.Removing) > 0)
	count(&c.NotPreferred, p.Leader != p.Replicas[0])
}
