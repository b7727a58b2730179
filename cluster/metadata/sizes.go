package metadata

// Voters returns how many of n brokers should be Raft voters. An even number of voters tolerates no
// more failures than the odd number below it, and more than five voters only add latency.
func Voters(n int) int {
	switch {
	case n >= 5:
		return 5
	case n >= 3:
		return 3
	}
	return 1
}

// MinISR is the size of the ISR that acks=all and the high watermark require: min.insync.replicas, but at most the number
// of replicas.
func MinISR(configured, replicas int) int { return max(1, min(configured, replicas)) }
