package exporter

import (
	"slices"
	"strings"

	dto "github.com/prometheus/client_model/go"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/protocol"
)

const (
	replicaManager = "kafka_server_replicamanager_"
	topicMetrics   = "kafka_server_brokertopicmetrics_"
)

// addJMXMetrics adds metrics under the names that the JMX exporter gives to Kafka's MBeans with the
// rules of Strimzi and Confluent.
func (s *scrape) addJMXMetrics() {
	s.jmxReplicas()
	s.jmxTopics()
	s.jmxController()
	s.jmxRequests()
	s.jmxConnections()
	s.jmxGroups()
	s.jmxProcess()
}

// addKafkaMeter adds a Kafka meter under three names: those of Strimzi's rules, Confluent's rules
// and Strimzi's metrics reporter.
func (s *scrape) addKafkaMeter(name string, value float64, labels ...string) {
	s.counter(name+"_total", value, labels...)
	s.gauge(name+"persec", value, labels...)
	s.gauge(name+"persec_total", value, labels...) // as a counter, OpenMetrics would give it the family name above
}

func label(m *dto.Metric, name string) string {
	for _, l := range m.GetLabel() {
		if l.GetName() == name {
			return l.GetValue()
		}
	}
	return ""
}

// sumByLabel returns the sums of one of Karst's own metrics, grouped by the values of a label.
func (s *scrape) sumByLabel(name, labelName string) map[string]float64 {
	sums := map[string]float64{}
	for _, m := range s.byName[name].GetMetric() {
		sums[label(m, labelName)] += m.GetGauge().GetValue() + m.GetCounter().GetValue()
	}
	return sums
}

func (s *scrape) sum(name string) float64 { return s.sumByLabel(name, "")[""] }

func (s *scrape) jmxReplicas() {
	roles := s.sumByLabel("karst_partitions", "role")
	changes := s.sumByLabel("karst_replica_isr_changes_total", "direction")
	s.gauge(replicaManager+"leadercount", roles["leader"])
	s.gauge(replicaManager+"partitioncount", s.sum("karst_partitions"))
	s.gauge(replicaManager+"offlinereplicacount", roles["offline"])
	s.gauge(replicaManager+"underminisrpartitioncount", s.sum("karst_partitions_under_min_isr"))
	s.addKafkaMeter(replicaManager+"isrshrinks", changes["shrink"])
	s.addKafkaMeter(replicaManager+"isrexpands", changes["expand"])
	s.gauge("kafka_log_logmanager_offlinelogdirectorycount", s.sum("karst_storage_dir_offline"))
	s.addKafkaMeter(topicMetrics+"replicationbytesout", s.sum("karst_topic_replication_bytes_out_total"))
	s.gauge("kafka_server_fetchsessioncache_numincrementalfetchsessions", s.sum("karst_fetch_sessions"))
	s.addKafkaMeter("kafka_server_fetchsessioncache_incrementalfetchsessionevictions", s.sum("karst_fetch_session_evictions_total"))
}

// jmxTopics writes each meter by topic and, as Kafka does, once more without the label for all topics.
func (s *scrape) jmxTopics() {
	failedWrites := s.sumByLabel("karst_produce_errors_total", "topic")
	failedReads := s.sumByLabel("karst_fetch_errors_total", "topic")
	names := [...]string{
		"bytesin", "bytesout", "messagesin", "totalproducerequests", "failedproducerequests", "totalfetchrequests", "failedfetchrequests",
	}
	var totals [len(names)]float64
	var atMin, under count
	for t := range s.Set.Image().Topics() {
		stats, ok := replica.Stats(s.Set, t.ID)
		if !ok {
			continue
		}
		writes, reads := failedWrites[t.Name], failedReads[t.Name]
		for i, value := range [len(names)]float64{
			float64(stats.BytesIn), float64(stats.BytesOut), float64(stats.RecordsIn),
			float64(stats.Appends) + writes, writes, float64(stats.Reads) + reads, reads,
		} {
			s.addKafkaMeter(topicMetrics+names[i], value, "topic", t.Name)
			totals[i] += value
		}
		a, u := s.jmxPartitions(t, stats)
		atMin, under = atMin+a, under+u
	}
	for i, name := range names {
		s.addKafkaMeter(topicMetrics+name, totals[i])
	}
	s.gaugeIfKnown(replicaManager+"atminisrpartitioncount", atMin)
	s.gaugeIfKnown(replicaManager+"underreplicatedpartitions", under)
}

// jmxPartitions returns how many of the partitions led here are at their minimum ISR, and how many are under-replicated.
func (s *scrape) jmxPartitions(t *metadata.Topic, stats replica.TopicStats) (atMin, under count) {
	const prefix = "kafka_cluster_partition_"
	series := s.topicSeries("topic", t.Name, "partition")
	for _, l := range stats.Logs {
		if int(l.Index) >= len(t.Partitions) { // the partition is newer than the metadata image
			break
		}
		p := &t.Partitions[l.Index]
		leads, need := oneIf(int32(p.Leader) == s.ID), p.MinISR(stats.MinISR)
		isAtMin, isUnder := leads*oneIf(len(p.ISR) == need), leads*oneIf(p.UnderReplicated())
		atMin, under = atMin+isAtMin, under+isUnder
		series.put("kafka_log_log_size", l.Index, count(l.Size))
		series.put("kafka_log_log_logstartoffset", l.Index, count(l.Start))
		series.put("kafka_log_log_logendoffset", l.Index, count(l.End))
		series.put(prefix+"laststableoffsetlag", l.Index, count(max(0, l.HighWatermark-l.Stable)))
		series.put(prefix+"atminisr", l.Index, isAtMin)
		series.put(prefix+"underminisr", l.Index, leads*oneIf(len(p.ISR) < need))
		series.put(prefix+"underreplicated", l.Index, isUnder)
		series.put(prefix+"insyncreplicascount", l.Index, leads*count(len(p.ISR)))
		series.put(prefix+"replicascount", l.Index, leads*count(len(p.Replicas)))
	}
	series.flush()
	return atMin, under
}

// jmxController writes the cluster's totals on the controller only, so that sum, avg and max agree.
func (s *scrape) jmxController() {
	const prefix = "kafka_controller_kafkacontroller_"
	v, raft := s.view, s.Quorum.Stats()
	leader, ok := s.Quorum.Leader()
	if !ok {
		leader = metadata.NoBroker
	}
	s.gaugeIfKnown(prefix+"activecontrollercount", oneIf(int32(leader) == s.ID))
	s.addKafkaMeter("kafka_controller_controllerstats_uncleanleaderelections",
		s.sum("karst_cluster_unclean_elections_total"))
	live := len(s.liveBrokers())
	if int32(leader) == s.ID {
		s.gaugeIfKnown(prefix+"activebrokercount", count(live))
		s.gaugeIfKnown(prefix+"fencedbrokercount", count(len(v.Brokers)-live))
		s.gaugeIfKnown(prefix+"globaltopiccount", count(len(v.Topics)))
		s.gaugeIfKnown(prefix+"globalpartitioncount", count(v.Health.Partitions))
		s.gaugeIfKnown(prefix+"offlinepartitionscount", count(v.Leaderless))
		s.gaugeIfKnown(prefix+"preferredreplicaimbalancecount", count(v.NotPreferred))
	}
	for _, name := range []string{"kafka_server_raftmetrics_", "kafka_server_raft_metrics_"} {
		s.gauge(name+"current_leader", float64(leader))
		s.gauge(name+"current_epoch", float64(raft.Term))
		s.gauge(name+"high_watermark", float64(raft.CommitIndex))
		s.gauge(name+"log_end_offset", float64(raft.LastIndex))
	}
	s.gauge("kafka_server_raftmetrics_current_state", 1, "current_state", strings.ToLower(raft.State))
	s.gauge("kafka_server_raft_metrics_current_state_info", 1, "current_state", strings.ToLower(raft.State))

	const starting, running, pendingShutdown = 1, 3, 6 // Kafka's BrokerState
	if b, ok := v.Image.Broker(metadata.BrokerID(s.ID)); ok {
		state := count(running)
		if b.Draining {
			state = pendingShutdown
		} else if b.Fenced {
			state = starting
		}
		s.gaugeIfKnown("kafka_server_kafkaserver_brokerstate", state)
	}
}

func (s *scrape) jmxRequests() {
	const prefix = "kafka_network_requestmetrics_"
	requests := map[[2]string]float64{}
	fetches := map[string]string{"karst_requests_total": "FetchConsumer", "karst_internal_requests_total": "FetchFollower"}
	for family, fetch := range fetches {
		for _, m := range s.byName[family].GetMetric() {
			api, version, n := protocol.KafkaAPIName(label(m, "api")), label(m, "version"), m.GetCounter().GetValue()
			if api == "Fetch" {
				requests[[2]string{fetch, version}] += n
			}
			if api == "Fetch" || fetch == "FetchConsumer" {
				requests[[2]string{api, version}] += n
			}
		}
	}
	for key, n := range requests {
		if n > 0 {
			s.addKafkaMeter(prefix+"requests", n, "request", key[0], "version", key[1])
		}
	}
	i := slices.IndexFunc(s.view.Image.Brokers(), func(b *metadata.Broker) bool { return int32(b.ID) == s.ID })
	if i < 0 {
		return
	}
	for _, r := range s.view.Brokers[i].Requests {
		r.API = protocol.KafkaAPIName(r.API)
		if r.API == "Fetch" {
			r.API = "FetchConsumer"
		}
		s.gauge(prefix+"totaltimems_count", float64(r.Total), "request", r.API)
		if r.P50 > 0 {
			s.gauge(prefix+"totaltimems", r.P50.Seconds()*1000, "request", r.API, "quantile", "0.50")
			s.gauge(prefix+"totaltimems", r.P95.Seconds()*1000, "request", r.API, "quantile", "0.95")
			s.gauge(prefix+"totaltimems", r.P99.Seconds()*1000, "request", r.API, "quantile", "0.99")
		}
	}
}

func (s *scrape) jmxConnections() {
	const strimzi, confluent = "kafka_server_socket_server_metrics_", "kafka_server_socketservermetrics_"
	for listener, n := range s.sumByLabel("karst_connections", "listener") {
		s.gauge(strimzi+"connection_count", n, "listener", listener)
		s.gauge(confluent+"connection_count", n, "listener", listener)
	}
	for k, n := range s.ClusterView.ConnectionsBySoftware() {
		s.gaugeIfKnown(strimzi+"connections_software", n,
			"listener", k.Listener, "clientSoftwareName", k.Name, "clientSoftwareVersion", k.Version)
		s.gaugeIfKnown(confluent+"connections", n, "listener", k.Listener, "client_software_name", k.Name,
			"client_software_version", k.Version)
	}
}

// jmxGroups adds the counts of groups. As in Kafka, the older metric names count only classic
// groups.
func (s *scrape) jmxGroups() {
	states := map[string]count{"": 0, "Empty": 0, "Stable": 0, "PreparingRebalance": 0, "CompletingRebalance": 0, "Dead": 0}
	for _, g := range s.view.Groups {
		if g.Coordinator == s.ID && g.Type == "classic" {
			states[""]++
			states[g.State]++
		}
	}
	for state, n := range states {
		s.gaugeIfKnown("kafka_coordinator_group_groupmetadatamanager_numgroups"+strings.ToLower(state), n)
	}
	for typ, n := range s.sumByLabel("karst_group_groups_by_type", "type") {
		s.gauge("kafka_server_group_coordinator_metrics_group_count", n, "protocol", typ)
	}
}
