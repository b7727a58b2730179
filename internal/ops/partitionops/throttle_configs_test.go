package partitionops

import (
	"fmt"
	"slices"
	"testing"
)

func TestThrottleCoversRunningAndNewReassignments(t *testing.T) {
	reassignment := func(partition int32, from, to []int32) PartitionReassignment {
		return PartitionReassignment{Topic: "t", Partition: partition, From: from, To: to}
	}
	transfers := ReplicaTransfers{}
	transfers.Add(reassignment(0, []int32{1, 2}, []int32{2, 3}), reassignment(1, []int32{2}, []int32{4}))
	transfers.Add(reassignment(0, []int32{1, 2, 3}, []int32{3, 5})) // replaces the first, so 3 is no source yet
	var got []string
	for _, a := range transfers.ThrottledReplicaConfigs() {
		got = append(got, fmt.Sprint(a.Resource, " ", a.Key, "=", *a.To))
	}
	want := []string{
		"topic t " + LeaderThrottledReplicasConfig + "=0:1,0:2,1:2",
		"topic t " + FollowerThrottledReplicasConfig + "=0:3,0:5,1:4",
	}
	if !slices.Equal(got, want) || !slices.Equal(transfers.Brokers(), []int32{1, 2, 3, 4, 5}) {
		t.Error(got, transfers.Brokers())
	}
}

func TestAddingReplicaDoesNotMakeAPartitionUnderReplicated(t *testing.T) {
	p := PartitionRow{Replicas: []int32{1, 2, 3}, ISR: []int32{1, 2}, Adding: []int32{3}}
	if p.UnderReplicated() {
		t.Error("under-replicated with all its old replicas in sync")
	}
	p.ISR = p.ISR[:1]
	if !p.UnderReplicated() {
		t.Error("not under-replicated without an old replica")
	}
}
