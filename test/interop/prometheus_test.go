package interop

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// prometheusConfig is that of docs/monitoring.md with a shorter interval.
const prometheusConfig = `
global: {scrape_interval: 2s, evaluation_interval: 1s}
rule_files: [rules.yaml]
scrape_configs:
  - job_name: karst
    params: {compat: [jmx]}
    static_configs: [{targets: ["%[1]s", "%[2]s", "%[3]s"], labels: {kafka_cluster: c, env: test}}]
    relabel_configs: [{source_labels: [__address__], target_label: kubernetes_pod_name}]
  - job_name: karst-exporter
    params: {scope: [cluster]}
    static_configs: [{targets: ["%[1]s"], labels: {kafka_cluster: c, kubernetes_pod_name: exporter}}]
`

var prometheusChecks = []string{
	`sum(up) == 4`,
	`sum(karst_findings_known) == 1`,
	`sum by (topic) (job_topic:karst_topic_records_in:rate5m) > 0`,
	`sum by (consumergroup, topic, partition) (delta(kafka_consumergroup_current_offset[5m])) > 0`,
	`sum(kafka_consumergroup_lag{consumergroup="idle"}) == sum(kminion_kafka_consumer_group_topic_lag{group_id="idle"}) > 0`,
	`sum(kafka_topic_partition_in_sync_replica{topic="t"}) == 9`,
	`kminion_kafka_consumer_group_topic_assigned_partitions{group_id="busy"} == 3`,
	`sum by (group_id) (rate(kminion_kafka_consumer_group_offset_commits_total[5m])) > 0`,
	`kminion_kafka_topic_info{topic_name="t",replication_factor="3",cleanup_policy="delete"}`,
	`sum(kafka_server_replicamanager_leadercount) == sum(kafka_topic_partitions)`,
	`sum(kafka_server_brokertopicmetrics_bytesin_total{topic=""}) == sum(kafka_server_brokertopicmetrics_bytesinpersec{topic!=""}) > 0`,
	`kafka_server_brokertopicmetrics_totalfetchrequests_total{topic="t"} > 0`,
	`kafka_network_requestmetrics_totaltimems{request="Produce",quantile="0.99"} > 0`,
	`kafka_network_requestmetrics_requestspersec{request="FetchFollower"}`,
	`karst_requests_total{api="PushTelemetry"} > 1`, // librdkafka stops after an error
}

// TestPrometheus has Prometheus scrape a busy cluster, load the rules and run the dashboard's queries. QUERIES may name a
// file with further queries, one per line, for which it logs the empty results.
func TestPrometheus(t *testing.T) {
	c := serveCluster(t, "offsets.topic.num.partitions=3", "karst.store=file://"+t.TempDir(), "karst.backup=true")
	dir, addr := t.TempDir(), proc.FreeAddrs(t)[0]
	run := func(args ...string) (out []byte) {
		testkit.Await(t, func() (err error) {
			out, err = exec.Command(kctl(t), args...).Output()
			return err
		})
		return out
	}
	run("config", "set", "client-metrics", "all", "metrics=*", "interval.ms=500", "-b", c.bootstrap())
	run("topic", "create", "t", "-p", "3", "-r", "3", "--if-not-exists", "-b", c.bootstrap())
	run("backup", "create", "-b", c.bootstrap())
	config := fmt.Appendf(nil, prometheusConfig, c.Brokers[0].HTTP, c.Brokers[1].HTTP, c.Brokers[2].HTTP)
	server := exec.Command(tool(t, "PROMETHEUS"), "--config.file=config.yaml", "--storage.tsdb.path=data", "--web.listen-address="+addr,
		"--log.level=error")
	server.Dir, server.Stderr = dir, t.Output()
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "config.yaml"), config, 0o600),
		os.WriteFile(filepath.Join(dir, "rules.yaml"), run("metrics", "rules"), 0o600), server.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = server.Process.Kill(), server.Wait() })

	var board struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(run("metrics", "dashboard"), &board); err != nil || len(board.Panels) == 0 {
		t.Fatalf("%d panels: %v", len(board.Panels), err)
	}
	queries, work := prometheusChecks, workload(t, c)
	for _, p := range board.Panels {
		queries = append(queries, strings.NewReplacer("$job", "karst", "$__rate_interval", "5m").Replace(p.Targets[0].Expr))
	}
	// Security is off, no mirror or restore is running, and a healthy cluster has no findings.
	unused := regexp.MustCompile(`_tls_|_logins_|_mirror_|_restore_|_findings$`)
	for _, name := range regexp.MustCompile(`[ (](karst_\w+)`).FindAllSubmatch(run("metrics", "rules"), -1) {
		if name := string(name[1]); !unused.MatchString(name) {
			queries = append(queries, name)
		}
	}
	for _, q := range queries {
		testkit.Await(t, func() error { return errors.Join(work(), promQuery(addr, q)) })
	}
	if path := os.Getenv("QUERIES"); path != "" {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, q := range lines(string(text)) {
			if q == "" || q[0] == '#' {
				t.Log(q)
			} else if err := promQuery(addr, q); err != nil {
				t.Log(err)
			}
		}
	}
}

// workload returns a function that produces and consumes a little. The group busy keeps up; the group idle does not read.
func workload(t *testing.T, c *cluster) func() error {
	producer, err := kafka.NewProducer(&kafka.ConfigMap{"bootstrap.servers": c.bootstrap(), "go.delivery.reports": false})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(producer.Close)
	consumer := func(group string) *kafka.Consumer {
		cl, err := kafka.NewConsumer(&kafka.ConfigMap{"bootstrap.servers": c.bootstrap(), "group.id": group, "auto.commit.interval.ms": 90})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cl.Close() })
		return cl
	}
	busy, idle, topic := consumer("busy"), consumer("idle"), new("t")
	partitions := []kafka.TopicPartition{{Topic: topic}, {Topic: topic, Partition: 1}, {Topic: topic, Partition: 2}}
	testkit.Await(t, func() error {
		_, err := idle.CommitOffsets(partitions)
		return errors.Join(err, busy.Subscribe("t", nil))
	})
	return func() (err error) {
		for _, p := range partitions {
			err = errors.Join(err, producer.Produce(&kafka.Message{TopicPartition: p, Value: []byte("x")}, nil))
			_, _ = busy.ReadMessage(10 * time.Millisecond)
		}
		return err
	}
}

// promQuery fails unless a query has a result with all the labels that it groups by.
func promQuery(addr, query string) error {
	resp, err := http.PostForm("http://"+addr+"/api/v1/query", url.Values{"query": {query}})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var promResp struct {
		Error string
		Data  struct {
			Result []struct{ Metric map[string]string }
		}
	}
	if err := json.NewDecoder(resp.Body).Decode(&promResp); err != nil || len(promResp.Data.Result) == 0 {
		return errors.Join(err, fmt.Errorf("empty: %s %s", query, promResp.Error))
	}
	labels := map[string]bool{}
	for _, r := range promResp.Data.Result {
		for name := range r.Metric {
			labels[name] = true
		}
	}
	if by := regexp.MustCompile(`^\w+ by ?\(([^)]*)\)|by ?\(([^)]*)\)$`).FindStringSubmatch(query); by != nil {
		for name := range strings.SplitSeq(by[1]+by[2], ",") {
			if !labels[strings.TrimSpace(name)] {
				return fmt.Errorf("no label %s: %s", name, query)
			}
		}
	}
	return nil
}
