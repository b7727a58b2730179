package node

import (
	"cmp"
	"net/http"

	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/clusterview/exporter"
	"github.com/karstlog/karst/internal/clusterview/telemetry"
	"github.com/karstlog/karst/internal/node/kctlapi"
	"github.com/karstlog/karst/protocol"
)

func (n *Node) newClusterView(kctl *kctlapi.Handlers, pushes *telemetry.Receiver) *clusterview.Service {
	return clusterview.New(clusterview.Options{
		ID: n.id, Quorum: n.quorum, Set: n.set, Groups: n.groups, Telemetry: pushes, Node: kctl.DescribeNode,
		Peer:   n.newPool().Peer,
		Server: func() *protocol.Server { return n.server }, HistoryBytes: n.o.Config.Metrics.HistoryBytes,
		Wall: n.expiry.Timestamp, Registry: n.registry, Security: n.securityReport, Impairments: n.cluster.ImpairmentStatus,
	})
}

func (n *Node) securityReport() (s clusterview.Security) {
	for _, c := range n.certs.Status() {
		s.Certificates = append(s.Certificates, clusterview.Certificate(c))
	}
	for _, f := range n.authn.FailureCounts() {
		s.FailedLogins = append(s.FailedLogins, clusterview.AuthFailures(f))
	}
	return s
}

// metricsHandler serves /metrics, also while the node starts.
func (n *Node) metricsHandler() http.Handler {
	return &exporter.Handler{Native: n.registry, Sets: n.o.Config.Metrics.Compat, Source: func() *exporter.MetricsSource {
		select {
		case <-n.Ready():
			return &exporter.MetricsSource{
				ID: n.ID(), Version: cmp.Or(n.o.Version, "unknown"), ClusterView: n.model, Set: n.set, Quorum: n.quorum,
			}
		default:
			return nil
		}
	}}
}
