package process

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

func TestEveryCommandAndPageReportsALostQuorum(t *testing.T) {
	testkit.SlowParallel(t)
	c := healthyThree(t)
	c.MustKctl("topic", "create", "t", "-p", "3", "-r", "3")
	c.Broker(3).Kill()
	awaitOutput(t, c, 0, []string{"topic", "list", "-o", "jsonl"}, `"under_replicated":3`)
	c.Broker(2).Kill()

	const warning = "warning: the cluster has no controller"
	awaitOutput(t, c, 0, []string{"broker", "list"}, warning, "unknown (was 0)", "unknown (was 3)", " ago ")
	awaitOutput(t, c, 0, []string{"topic", "list", "-o", "jsonl"}, warning, `"under_replicated":3`)
	awaitOutput(t, c, 7, []string{"cluster", "members", "--ids-below", "9"}, "cannot determine the cluster members")
	awaitOutput(t, c, 0, []string{"cluster", "members", "-o", "jsonl"}, warning, `"out_of_sync":null`, `"out_of_sync":3`)
	for command, status := range map[string]int{
		"cluster status -o json": 0, "cluster raft list": 0, "config get topic t": 0, "mirror list": 0,
		"txn list": 6, "txn describe x": 6, "schema get t-value": 6,
	} {
		all := awaitOutput(t, c, status, strings.Fields(command+" --timeout 2s"), warning)
		for _, text := range []string{"deadline exceeded", "shard error", "dial tcp", "raise --timeout", "increase --timeout"} {
			if strings.Contains(all, text) {
				t.Errorf("kctl %s says %q:\n%s", command, text, all)
			}
		}
	}
	awaitOutput(t, c, 10, []string{"doctor", "--only", "group-trouble"}, "not-checked")

	get := func(path string) string {
		resp, err := http.Get("http://" + c.Broker(1).HTTP + path)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body) // the request is retried
		return string(body)
	}
	for _, path := range []string{"/brokers", "/topics", "/groups", "/storage"} {
		testkit.Eventually(t, path+" says that there is no controller", func() bool {
			return strings.Contains(get(path), "shown here may be out of date")
		})
	}
	testkit.Eventually(t, "the cluster's gauges have no series", func() bool {
		text := get("/metrics")
		return strings.Contains(text, "karst_console_history_bytes") &&
			!strings.Contains(text, "karst_cluster_brokers{") && !strings.Contains(text, "partitions_leaderless 0")
	})
	c.Broker(2).Start()
	testkit.Eventually(t, "the cluster's gauges are back", func() bool {
		text := get("/metrics")
		return strings.Contains(text, `brokers{state="alive"} 2`) && strings.Contains(text, "partitions_leaderless 0")
	})
}
