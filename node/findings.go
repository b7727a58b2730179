package node

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/broker"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/node/findings"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/health"
	"github.com/karstlog/karst/protocol"
)

// startFindings lets the controller export the findings of `kctl doctor`. The registry gets those
// that need no login; httpLogins.authorize adds the others. Call it after startRelay.
func (n *Node) startFindings(parts *stages) {
	reports := func() bool { return n.phase.Load() == nil && n.quorum.IsLeader() }
	n.findings = findings.New(reports, func(ctx context.Context) ([]health.Finding, error) {
		found, err := n.examine(ctx)
		if err != nil {
			n.log.Info("the cluster could not be examined for karst_findings", "err", err)
		}
		return found, err
	})
	clearance := health.DescribesSettings
	if n.httpNeedsLogin() {
		clearance = health.Anybody
	}
	n.registry.MustRegister(n.findings.For(clearance))
	parts.start("findings", n.findings.Run, nil)
}

// examine sends the requests of `kctl doctor` through the console's relay. It does not send them as
// the scraper, who often has no login, or may describe no topic.
func (n *Node) examine(ctx context.Context) ([]health.Finding, error) {
	support := n.cluster.Support()
	for _, b := range n.quorum.Image().Brokers() { // one that refuses the requests would look dead
		level := support[b.ID]
		refuses := level == metadata.FirstLevel || n.o.Config.Authorization.Enabled && level < metadata.ZonesLevel
		if refuses && level != metadata.UnknownLevel && !b.Fenced {
			return nil, fmt.Errorf("broker %d runs an earlier release", b.ID)
		}
	}
	who := protocol.Identity{Principal: broker.Examiner, Host: netip.IPv6Loopback()}
	connect := func(more ...kgo.Opt) (*kgo.Client, error) {
		return n.relay.Client(who, append(more, kgo.ClientID(broker.Examiner))...)
	}
	cl, err := connect()
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	c := ops.Client{
		Kafka: cl, Admin: kadm.NewClient(cl), Derive: connect, Timeout: ops.ResponseTimeout, Now: time.Now,
		Warn: func(string, ...any) {}, // what cannot be checked becomes a finding
	}
	cluster, err := c.Survey(ctx)
	if err != nil {
		return nil, err
	}
	return c.Findings(ctx, cluster)
}
