package metadata

// VoterCount returns how many of n brokers should be Raft voters. An even number of voters tolerates no
// more failures than the odd number below it, and more than five voters only add latency.
func VoterCount(n int) int {
	switch {
	case n >= 5:
		return 5
	case n >= 3:
		return 3
	}
	return 1
}

// MinISR returns the ISR size that acks=all and the high watermark require of a partition with the
// given numbers of replicas. configured is min.insync.replicas, or 0 if it is not set anywhere.
//
// The default is 2 with three or more replicas, and otherwise 1. During a reassignment, the smaller
// of the original and the target replication factor applies, so the reassignment neither blocks a
// partition with two replicas nor weakens one with three.
func MinISR(configured, replicas, adding, removing int) int {
	if configured == 0 && replicas-max(adding, removing) >= 3 {
		return 2
	}
	return max(1, min(configured, replicas))
}

// DefaultMinISR returns the default min.insync.replicas for a replication factor.
func DefaultMinISR(replicas int) int { return MinISR(0, replicas, 0, 0) }

// MinISR is the function MinISR for this partition.
func (p *Partition) MinISR(configured int) int {
	return MinISR(configured, len(p.Replicas), len(p.Adding), len(p.Removing))
}

// DefaultMinISR returns the default min.insync.replicas that is reported for the topic, which is
// the highest among its partitions.
func (t *Topic) DefaultMinISR() (n int) {
	for i := range t.Partitions {
		n = max(n, t.Partitions[i].MinISR(0))
	}
	return n
}
