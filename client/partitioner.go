package client

import "github.com/twmb/franz-go/pkg/kgo"

// Partitioner chooses the partition of a record. Every franz-go partitioner implements it.
type Partitioner = kgo.Partitioner

// ByKey sends records with equal keys to the same partition. It uses the same hash as Kafka's Java
// client (murmur2), so Go and Java producers choose the same partitions. Records without a key
// stick to one partition until its batch is full.
func ByKey() Partitioner { return kgo.StickyKeyPartitioner(nil) }

// RoundRobin sends each record to the next partition, regardless of its key.
func RoundRobin() Partitioner { return kgo.RoundRobinPartitioner() }

// Explicit sends each record to the partition in its Partition field.
func Explicit() Partitioner { return kgo.ManualPartitioner() }

// Custom returns a partitioner that calls choose with the record and the number of partitions.
// choose must return 0 to partitions-1; any other result fails the record. It is called from one
// goroutine at a time for each topic.
func Custom(choose func(r *Record, partitions int) int) Partitioner {
	return kgo.BasicConsistentPartitioner(func(string) func(*Record, int) int { return choose })
}
