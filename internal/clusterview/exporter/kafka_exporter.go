package exporter

import (
	"fmt"
	"net"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/clusterview"
)

// addExporterMetrics adds metrics under the names of danielqsj/kafka_exporter and of Grafana's
// fork.
func (s *scrape) addExporterMetrics() {
	if s.includesOwner(s.view.Controller) {
		s.gaugeIfKnown("kafka_brokers", count(len(s.liveBrokers())))
	}
	for _, b := range s.liveBrokers() {
		if s.includesOwner(b.ID) {
			s.gauge("kafka_broker_info", 1, "id", fmt.Sprint(b.ID), "address", net.JoinHostPort(s.address(b.ID)))
		}
	}
	for _, t := range s.view.Topics {
		if s.includesOwner(s.view.TopicMetricsBroker(t.Name)) {
			s.exporterTopic(t)
		}
	}
	for _, g := range s.view.Groups {
		if s.includesOwner(g.Coordinator) && !g.Progress.Dormant {
			s.gaugeIfKnown("kafka_consumergroup_members", count(g.Members), "consumergroup", g.ID)
			for _, t := range g.Topics {
				s.exporterLag(t)
			}
		}
	}
}

func (s *scrape) liveBrokers() (live []clusterview.Broker) {
	for _, b := range s.view.Brokers {
		if b.State != "fenced" {
			live = append(live, b)
		}
	}
	return live
}

// address returns the host and port of a broker's first listener.
func (s *scrape) address(id int32) (host, port string) {
	b, _ := s.view.Image.Broker(metadata.BrokerID(id))
	if len(b.Endpoints) == 0 {
		return "", ""
	}
	return b.Endpoints[0].Host, fmt.Sprint(b.Endpoints[0].Port)
}

func (s *scrape) exporterTopic(t clusterview.Topic) {
	const prefix = "kafka_topic_partition_"
	s.gaugeIfKnown("kafka_topic_partitions", count(t.Partitions), "topic", t.Name)
	series := s.topicSeries("topic", t.Name, "partition")
	for _, p := range s.view.Partitions(t.Name) {
		series.put(prefix+"current_offset", p.Index, p.HighWatermark)
		series.put(prefix+"oldest_offset", p.Index, p.Start)
		series.put(prefix+"replicas", p.Index, count(len(p.Replicas)))
		series.put(prefix+"in_sync_replica", p.Index, count(len(p.ISR)))
		series.put(prefix+"under_replicated_partition", p.Index, oneIf(len(p.ISR) < len(p.Replicas)))
		if s.detailed { // sums of these series would be misleading
			series.put(prefix+"leader", p.Index, count(p.Leader))
			series.put(prefix+"leader_is_preferred", p.Index, oneIf(p.Leader == p.Replicas[0]))
		}
	}
	series.flush()
}

// exporterLag adds a group's lag in a topic as kafka_exporter does: a topic without committed
// offsets has no series, and a partition without a committed offset has the value -1.
func (s *scrape) exporterLag(t clusterview.TopicLag) {
	const prefix = "kafka_consumergroup_"
	if t.Offsets == 0 {
		return
	}
	labels := []string{"consumergroup", t.Group, "topic", t.Topic}
	if topic, ok := s.view.Topic(t.Topic); ok {
		s.gauge(prefix+"current_offset_sum", float64(t.OffsetSum)-float64(topic.Partitions-t.Offsets), labels...)
	}
	s.gaugeIfKnown(prefix+"lag_sum", t.CommittedLag, labels...)
	s.gaugeIfKnown(prefix+"uncommitted_offsets_sum", t.CommittedLag, labels...)
	position := func(p clusterview.Position, labels []string) {
		s.gauge(prefix+"current_offset", float64(p.Committed), labels...)
		if !p.Committed.Known() {
			s.gauge(prefix+"lag", -1, labels...)
			return
		}
		s.gaugeIfKnown(prefix+"lag", p.Lag, labels...)
		s.gaugeIfKnown(prefix+"uncommitted_offsets", p.Lag, labels...)
		s.gaugeIfKnown("kafka_consumer_lag_millis", p.TimeLagMs, labels...)
	}
	for i, p := range t.Positions {
		position(p, append(labels, "partition", fmt.Sprint(i)))
	}
	if t.Positions == nil {
		position(clusterview.Position{Committed: t.OffsetSum, Lag: t.CommittedLag, TimeLagMs: t.TimeLagMs}, labels)
	}
}
