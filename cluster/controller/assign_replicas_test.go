package controller

import (
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// placementView returns the view of a cluster whose impaired brokers cannot write.
func placementView(t *testing.T, racks, states string) View {
	v, list := rackLayout{racks, states, states}.view(t)
	for _, s := range list {
		if s.Impaired {
			v.Impaired.Brokers = append(v.Impaired.Brokers, impairment.Broker{ID: s.Broker, Cause: impairment.CauseLogDirUnwritable})
		}
	}
	return v
}

// An unused rack gets a replica on a dead broker only if the partition can still be written.
func TestAssignmentPrefersMinISROverRackSpread(t *testing.T) {
	for name, c := range map[string]struct {
		racks, states, minISR string
		want                  string // the racks of each partition's replicas
	}{
		"one zone is away":           {"aabbc", "....d", "2", "abc"},
		"two zones are away":         {"aaabc", "...dd", "2", "aab aac"},
		"two zones cannot write":     {"aaabc", "...ii", "2", "aab aac"},
		"the minimum is set later":   {"aaabc", "...dd", "1", "aab aac"},
		"all three are needed":       {"aabbc", "....d", "3", "aab abb"},
		"both are needed":            {"aab", "..d", "2", "aa"},
		"one of two is enough":       {"aab", "..d", "1", "ab"},
		"too few run":                {"aabc", ".ddd", "2", "abc"},
		"more replicas than racks":   {"aaaaabbcc", ".........", "3", "aabbc aabcc abbcc"},
		"four replicas in two racks": {"aaaabb", "......", "2", "aabb"},
	} {
		v, want := placementView(t, c.racks, c.states), strings.Fields(c.want)
		made, err := v.CreateTopic(NewTopic{
			Name: "t", Partitions: 30, ReplicationFactor: int16(len(want[0])),
			Configs: []ConfigValue{{Name: "min.insync.replicas", Value: &c.minISR}},
		}, TopicRandomness{ID: uuid.UUID{9}})
		if err != nil {
			t.Fatal(err)
		}
		if v.Image, _, err = v.Image.Apply(100, made); err != nil {
			t.Fatal(err)
		}
		added, err := v.CreatePartitions(NewPartitions{Name: "t", Count: 60}, TopicRandomness{})
		if err != nil {
			t.Fatal(err)
		}
		for i, replicas := range slices.Concat(made.Partitions, added.New) {
			var racks []byte
			for _, id := range replicas {
				racks = append(racks, c.racks[id-1])
			}
			slices.Sort(racks)
			if !slices.Contains(want, string(racks)) {
				t.Errorf("%s: partition %d is in %s, want one of %s", name, i, racks, want)
				break
			}
		}
	}
}

func TestAddedReplicasUseUnwritableBrokersLast(t *testing.T) {
	got := placementView(t, "abaa", ".i..").addSpareReplicas([]metadata.BrokerID{1}, 4, map[metadata.BrokerID]int{})
	if !slices.Equal(got, []metadata.BrokerID{1, 3, 4, 2}) {
		t.Errorf("the replicas are %v", got)
	}
}
