package clusterview

import (
	"fmt"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/util/uuid"
)

// largeCluster returns the metadata and the reports of brokers with topics of ten partitions.
func largeCluster(t testing.TB, brokers, partitions int) (*metadata.Image, map[metadata.BrokerID]*report) {
	im, reports := metadata.EmptyImage(), map[metadata.BrokerID]*report{}
	apply := func(c metadata.Command) {
		var err error
		if im, _, err = im.Apply(im.Index()+1, c); err != nil {
			t.Fatal(err)
		}
	}
	for id := metadata.BrokerID(1); int(id) <= brokers; id++ {
		apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: id, Incarnation: uuid.UUID{byte(id)}}})
		reports[id] = &report{Topics: map[uuid.UUID]topicReport{}}
		reports[id].Node.UptimeMs = 1e9
	}
	for i := range partitions / 10 {
		c := metadata.CreateTopic{ID: uuid.UUID{1, byte(i), byte(i >> 8)}, Name: fmt.Sprintf("topic-%06d", i)}
		for p := range 10 {
			var replicas []metadata.BrokerID
			for r := range 3 {
				id := metadata.BrokerID((i*10+p+r)%brokers + 1)
				held := reports[id].Topics[c.ID]
				held.Stats.Logs = append(held.Stats.Logs, replica.LogStats{Index: int32(p), Leads: r == 0, Size: 1000})
				replicas, reports[id].Topics[c.ID] = append(replicas, id), held
			}
			c.Partitions = append(c.Partitions, replicas)
		}
		apply(c)
	}
	return im, reports
}

// BenchmarkScaleView measures the work on 200,000 partitions that a console page, a scrape with
// ?compat= and the history depend on: joining the reports, listing the partitions and averaging the
// traffic.
func BenchmarkScaleView(b *testing.B) {
	for _, brokers := range []int{12, 99} {
		b.Run(fmt.Sprint("brokers=", brokers), func(b *testing.B) {
			im, reports := largeCluster(b, brokers, 200_000)
			b.ReportAllocs()
			for b.Loop() {
				v := joinReports(im, reports, nil, nil)
				for _, t := range v.Topics {
					v.Partitions(t.Name)
				}
				historyValues(1, v, v)
			}
		})
	}
}
