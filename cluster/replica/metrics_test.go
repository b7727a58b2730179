package replica

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestStuckTransactionHasSeriesInALargeCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := compactedReplica(t, newID(), keyed(t, compactedKeys, "k", "v", 7), 1)
		s.topic("idle", 1, nil)
		s.apply(metadata.CreateTopic{ID: newID(), Name: "wide", Partitions: slices.Repeat([][]metadata.BrokerID{{2}}, maxPartitionsWithSeries)})
		reg := prometheus.NewRegistry()
		reg.MustRegister(newCollector(s.Set))
		for _, want := range [][]float64{nil, {compactedKeys + 3, 3}} {
			families, err := reg.Gather()
			var got []float64
			for _, f := range families {
				if f.GetName() == "karst_partition_end_offset" || f.GetName() == "karst_partition_stable_offset_lag" {
					for _, m := range f.GetMetric() {
						got = append(got, m.GetGauge().GetValue())
					}
				}
			}
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("%v, %v, want %v", got, err, want)
			}
			time.Sleep(time.Minute)
		}
	})
}
