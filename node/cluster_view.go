package node

import (
	"cmp"
	"net/http"

	"github.com/karstlog/karst/node/kctlapi"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/readmodel"
	"github.com/karstlog/karst/readmodel/compat"
	"github.com/karstlog/karst/readmodel/telemetry"
)

func (n *Node) newClusterView(kctl *kctlapi.Handlers, pushes *telemetry.Receiver) *readmodel.Service {
	return readmodel.New(readmodel.Options{
		ID: n.id, Quorum: n.quorum, Set: n.set, Groups: n.groups, Telemetry: pushes, Node: kctl.DescribeNode,
		Peer:   n.newPool().Peer,
		Server: func() *protocol.Server { return n.server }, HistoryBytes: n.o.Config.Metrics.HistoryBytes,
		Wall: n.expiry.Timestamp, Registry: n.registry, Security: n.securityReport, Impairments: n.cluster.Impairments,
	})
}

func (n *Node) securityReport() (s readmodel.Security) {
	for _, c := range n.certs.Status() {
		s.Certificates = append(s.Certificates, readmodel.Certificate(c))
	}
	for _, f := range n.authn.FailureCounts() {
		s.FailedLogins = append(s.FailedLogins, readmodel.AuthFailures(f))
	}
	return s
}

// metricsHandler serves /metrics, also while the node starts.
func (n *Node) metricsHandler() http.Handler {
	return &compat.Handler{Native: n.registry, Sets: n.o.Config.Metrics.Compat, Source: func() *compat.Source {
		select {
		case <-n.Ready():
			return &compat.Source{
				ID: n.ID(), Version: cmp.Or(n.o.Version, "unknown"), ClusterView: n.model, Set: n.set, Quorum: n.quorum,
			}
		default:
			return nil
		}
	}}
}
