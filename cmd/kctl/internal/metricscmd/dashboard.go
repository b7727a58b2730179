package metricscmd

import (
	"encoding/json"
	"io"
	"strings"
)

// panel is a Grafana chart, or a single number if it has no legend. In its query, JOB and RANGE are
// placeholders for Grafana variables.
type panel struct{ title, unit, legend, query string }

var panels = []panel{
	{"Brokers ready", "none", "", `sum(karst_ready{JOB})`},
	{"Controllers", "none", "", `sum(karst_quorum_leader{JOB})`},
	{"Leaderless partitions", "none", "", `max(karst_cluster_partitions_leaderless{JOB})`},
	{"Below minimum ISR", "none", "", `sum(karst_partitions_under_min_isr{JOB})`},
	{"Under-replicated", "none", "", `sum(karst_partitions_under_replicated{JOB})`},
	{"Corrupt logs", "none", "", `sum(karst_storage_damaged_logs{JOB})`},
	{"Bytes in", "Bps", "{{topic}}", `topk(10, sum by (topic) (rate(karst_topic_bytes_in_total{JOB}[RANGE])))`},
	{"Bytes out", "Bps", "{{topic}}", `topk(10, sum by (topic) (rate(karst_topic_bytes_out_total{JOB}[RANGE])))`},
	{"Records in", "cps", "{{topic}}", `topk(10, sum by (topic) (rate(karst_topic_records_in_total{JOB}[RANGE])))`},
	{"Lag", "short", "{{group}}", `topk(10, sum by (group) (karst_group_lag{JOB}))`},
	{"Time lag", "s", "{{group}}", `topk(10, max by (group) (karst_group_time_lag_seconds{JOB}))`},
	{"Groups", "none", "{{state}}", `sum by (state) (karst_group_groups{JOB})`},
	{"Requests", "reqps", "{{api}}", `sum by (api) (rate(karst_requests_total{JOB}[RANGE])) > 0`},
	{
		"Produce latency, p99", "s", "{{instance}}",
		`histogram_quantile(0.99, sum by (instance, le) (rate(karst_request_seconds_bucket{JOB,api="Produce"}[RANGE])))`,
	},
	{"Connections", "none", "{{instance}}", `sum by (instance) (karst_connections{JOB})`},
	{"Leaders", "none", "{{instance}}", `karst_partitions{JOB,role="leader"}`},
	{"Follower lag", "s", "broker {{broker}}", `max by (broker) (karst_replica_lag_seconds{JOB})`},
	{"ISR changes", "cps", "{{direction}}", `sum by (direction) (rate(karst_replica_isr_changes_total{JOB}[RANGE]))`},
	{"Impaired brokers", "none", "broker {{broker}}", `max by (broker) (karst_cluster_broker_impaired{JOB})`},
	{"Causes of impairment", "none", "{{cause}}", `sum by (cause) (karst_cluster_broker_impaired{JOB})`},
	{"Impaired links", "none", "broker {{broker}}", `sum by (broker) (karst_cluster_links_impaired{JOB})`},
	{"Disk used", "percentunit", "{{instance}} {{dir}}", `1 - karst_storage_disk_free_bytes{JOB} / karst_storage_disk_total_bytes{JOB}`},
	{"Topic size including replicas", "bytes", "{{topic}}", `topk(10, sum by (topic) (karst_topic_size_bytes{JOB}))`},
	{"Oldest unsynced write", "s", "{{instance}}", `max by (instance) (karst_storage_unsynced_age_seconds{JOB})`},
	{"CPU cores", "none", "{{instance}}", `rate(process_cpu_seconds_total{JOB}[RANGE])`},
	{"Memory", "bytes", "{{instance}}", `process_resident_memory_bytes{JOB}`},
	{"Open files", "none", "{{instance}}", `process_open_fds{JOB}`},
	{"Archived", "bytes", "{{topic}}", `topk(10, max by (topic) (karst_archive_bytes{JOB}))`},
	{"Pending uploads", "bytes", "{{topic}}", `topk(10, sum by (topic) (karst_archive_lag_bytes{JOB}))`},
	{"Age of the last good backup", "s", "age", `time() - (max(karst_backup_last_good_timestamp_seconds{JOB}) > 0)`},
}

type object = map[string]any

func writeDashboard(w io.Writer) error {
	const gridWidth = 24
	source := object{"type": "prometheus", "uid": "${datasource}"}
	variables := strings.NewReplacer("JOB", `job="$job"`, "RANGE", "$__rate_interval")
	var list []object
	x, y := 0, 0
	for i, p := range panels {
		kind, size := "timeseries", 8
		if p.legend == "" {
			kind, size = "stat", 4
		}
		// A single number uses an instant query. With a range query, it would keep showing its last
		// value after the metric became unknown.
		target := object{"refId": "A", "expr": variables.Replace(p.query), "legendFormat": p.legend}
		target["instant"] = kind == "stat"
		list = append(list, object{
			"id": i + 1, "type": kind, "title": p.title, "datasource": source, "gridPos": object{"x": x, "y": y, "w": size, "h": size},
			"fieldConfig": object{"defaults": object{"unit": p.unit, "min": 0}, "overrides": []object{}},
			"options":     object{"colorMode": "none"},
			"targets":     []object{target},
		})
		if x += size; x == gridWidth {
			x, y = 0, y+size
		}
	}
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false)
	return e.Encode(object{
		"uid": "karst", "title": "Karst", "schemaVersion": 39, "refresh": "30s", "time": object{"from": "now-1h", "to": "now"},
		"panels": list,
		"templating": object{"list": []object{
			{"name": "datasource", "label": "Data source", "type": "datasource", "query": "prometheus"},
			{"name": "job", "type": "query", "datasource": source, "query": "label_values(karst_ready, job)", "refresh": 2},
		}},
	})
}
