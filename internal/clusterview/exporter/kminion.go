package exporter

import (
	"fmt"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/group"
)

// addKminionMetrics adds metrics under the names of redpanda-data/kminion.
func (s *scrape) addKminionMetrics() {
	v, live := s.view, s.liveBrokers()
	complete := v.GroupsComplete
	for _, b := range live {
		complete = complete && b.Node != nil
		if s.includesOwner(b.ID) {
			host, port := s.address(b.ID)
			labels := []string{"broker_id", fmt.Sprint(b.ID), "address", host, "port", port, "rack_id", b.Rack}
			s.gauge("kminion_kafka_broker_info", 1, append(labels, "is_controller", fmt.Sprint(b.ID == v.Controller))...)
			s.gaugeIfKnown("kminion_kafka_broker_log_dir_size_total_bytes", b.Size, labels...)
		}
	}
	s.gaugeIfKnown("kminion_exporter_up", oneIf(complete), "version", s.Version)
	if s.includesOwner(v.Controller) {
		s.gauge("kminion_kafka_cluster_info", 1, "cluster_version", s.Version, "broker_count", fmt.Sprint(len(live)),
			"controller_id", fmt.Sprint(v.Controller), "cluster_id", v.Image.ClusterID().String())
	}
	for _, t := range v.Topics {
		if s.includesOwner(v.TopicMetricsBroker(t.Name)) {
			s.kminionTopic(t)
		}
	}
	for _, g := range v.Groups {
		if s.includesOwner(g.Coordinator) && !g.Progress.Dormant {
			s.kminionGroup(g)
		}
	}
}

func (s *scrape) kminionTopic(t clusterview.Topic) {
	const prefix = "kminion_kafka_topic_"
	info := []string{
		"topic_name", t.Name, "partition_count", fmt.Sprint(t.Partitions), "replication_factor", fmt.Sprint(t.ReplicationFactor),
	}
	layers := s.Set.ConfigLayers(s.view.Image, t.Name)
	if topic, ok := s.view.Image.Topic(t.Name); ok {
		layers.DefaultMinISR = topic.DefaultMinISR()
	}
	for _, name := range []string{"cleanup.policy", "min.insync.replicas", "retention.ms", "retention.bytes"} {
		v, _ := layers.TopicValue(name)
		info = append(info, strings.ReplaceAll(name, ".", "_"), v.Value)
	}
	s.gauge(prefix+"info", 1, info...)
	s.gaugeIfKnown(prefix+"log_dir_size_total_bytes", t.DiskSize, "topic_name", t.Name)
	var low, high count
	series := s.topicSeries("topic_name", t.Name, "partition_id")
	for _, p := range s.view.Partitions(t.Name) {
		series.put(prefix+"partition_low_water_mark", p.Index, p.Start)
		series.put(prefix+"partition_high_water_mark", p.Index, p.HighWatermark)
		low, high = low.Plus(p.Start), high.Plus(p.HighWatermark)
	}
	series.flush()
	s.gaugeIfKnown(prefix+"low_water_mark_sum", low, "topic_name", t.Name)
	s.gaugeIfKnown(prefix+"high_water_mark_sum", high, "topic_name", t.Name)
	if t.Name == metadata.OffsetsTopic && high.Known() {
		s.counter("kminion_exporter_offset_consumer_records_consumed_total", float64(high))
	}
}

func (s *scrape) kminionGroup(g clusterview.Group) {
	const prefix = "kminion_kafka_consumer_group_"
	s.gaugeIfKnown(prefix+"info", oneIf(g.State == group.Stable.String()), "group_id", g.ID,
		"protocol", g.Assignor, "protocol_type", g.ProtocolType, "state", g.State, "coordinator_id", fmt.Sprint(g.Coordinator))
	s.gaugeIfKnown(prefix+"members", count(g.Members), "group_id", g.ID)
	s.counter(prefix+"offset_commits_total", float64(g.Commits), "group_id", g.ID)
	if g.IdleMembers > 0 && len(g.Topics) > 0 {
		s.gaugeIfKnown(prefix+"empty_members", count(g.IdleMembers), "group_id", g.ID)
	}
	for _, t := range g.Topics {
		labels := []string{"group_id", g.ID, "topic_name", t.Topic}
		if t.Members > 0 {
			s.gaugeIfKnown(prefix+"topic_members", count(t.Members), labels...)
			s.gaugeIfKnown(prefix+"topic_assigned_partitions", count(t.Assigned), labels...)
		}
		if t.Offsets == 0 {
			continue
		}
		s.gaugeIfKnown(prefix+"topic_lag", t.CommittedLag, labels...)
		s.gaugeIfKnown(prefix+"topic_offset_sum", t.OffsetSum, labels...)
		for i, p := range t.Positions {
			if p.Committed.Known() {
				s.gaugeIfKnown(prefix+"topic_partition_lag", p.Lag, append(labels, "partition_id", fmt.Sprint(i))...)
			}
		}
		if t.Positions == nil {
			s.gaugeIfKnown(prefix+"topic_partition_lag", t.CommittedLag, labels...)
		}
	}
}
