package node

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol"
)

// startNodes starts a cluster, and waits until every broker reports to every other.
func startNodes(t testing.TB, brokers int) (all []*Node) {
	entry := "karst.bootstrap=true"
	for id := range brokers {
		all = append(all, startNode(t, nil, fmt.Sprint("node.id=", id+1), entry,
			"karst.cluster.addr=127.0.0.1:0", "karst.gossip.addr=127.0.0.1:0"))
		entry = "karst.join=" + all[0].GossipAddr()
	}
	for _, n := range all {
		awaitView(t, n, func(v *clusterview.View) bool { return len(v.Brokers) == brokers })
	}
	return all
}

// awaitView waits for a view to which all brokers have reported, and which meets a condition.
func awaitView(t testing.TB, n *Node, holds func(*clusterview.View) bool) {
	t.Helper()
	testkit.AwaitCostly(t, func() error {
		v, err := n.model.FreshView(t.Context())
		if err != nil {
			return err
		}
		return testkit.ErrorUnless(len(v.Unreported) == 0 && holds(v), "the brokers are %+v", v.Brokers)
	})
}

// connectClients opens in-memory connections to a broker, each with a different client ID.
func connectClients(t testing.TB, n *Node, clients int) {
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	req := &kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: "app", ClientSoftwareVersion: "1.0"}
	who := protocol.Identity{Principal: "User:app", Listener: "PLAINTEXT"}
	for i := range clients {
		near, far := net.Pipe()
		serving.Go(func() { n.server.ServeRelayedConn(t.Context(), far, who.Listener, who, func() error { return nil }) })
		id := kmsg.FormatterClientID(fmt.Sprintf("application-%d-%d", n.ID(), i))
		_, err := near.Write(kmsg.NewRequestFormatter(id).AppendRequest(nil, req, 1))
		var size int32
		err = errors.Join(err, binary.Read(near, binary.BigEndian, &size))
		if _, readErr := io.CopyN(io.Discard, near, int64(size)); err != nil || readErr != nil {
			t.Fatal(err, readErr)
		}
	}
}

func scrapeNode(n *Node, query string) string {
	w := httptest.NewRecorder()
	n.metricsHandler().ServeHTTP(w, httptest.NewRequest("GET", "/metrics?"+query, nil))
	return w.Body.String()
}

func TestViewsAndScrapesCountConnectionsWithoutFetchingClients(t *testing.T) {
	nodes := startNodes(t, 2)
	connectClients(t, nodes[1], 20)
	awaitView(t, nodes[0], func(v *clusterview.View) bool { return v.Brokers[1].Connections == 20 })
	scrapeNode(nodes[0], "compat=jmx,exporter,kminion")
	scrapeNode(nodes[0], "scope=cluster")

	const bySoftware = `kafka_server_socketservermetrics_connections{listener="PLAINTEXT",` +
		`client_software_name="app",client_software_version="1.0"} 20` + "\n"
	testkit.Eventually(t, "the connections by software", func() bool {
		return strings.Contains(scrapeNode(nodes[1], "compat=jmx"), bySoftware)
	})
	// This call returns the clients.
	for line := range strings.Lines(scrapeNode(nodes[1], "")) {
		if strings.HasPrefix(line, `karst_internal_requests_total{api="Private10040"`) && !strings.HasSuffix(line, " 0\n") {
			t.Errorf("the full report was requested: %s", line)
		}
	}
	testkit.Eventually(t, "the other broker's clients", func() bool {
		list, err := nodes[0].model.Clients(t.Context())
		return err == nil && len(list.Clients) == 20 && list.Clients[0].Connections[2] == 1
	})
}

func liveHeap() float64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.GC() // the first collection leaves pooled buffers
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc)
}

// BenchmarkScaleClientConnections measures the heap that each of 6 brokers retains, and the time
// for all of them to build a view, when the cluster has 18,000 client connections.
func BenchmarkScaleClientConnections(b *testing.B) {
	const brokers, clients = 6, 3000
	nodes := startNodes(b, brokers)
	for _, n := range nodes {
		connectClients(b, n, clients)
	}
	before := liveHeap()
	for b.Loop() {
		for _, n := range nodes {
			awaitView(b, n, func(v *clusterview.View) bool { return v.Brokers[0].Connections >= clients })
		}
	}
	b.ReportMetric((liveHeap()-before)/brokers/1e6, "heap-MB/broker")
}
