package node

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/node/findings"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol"
)

// startFindings lets this broker run the health checks of `kctl doctor`. The timer runs on the
// controller, and on each broker that knows of no controller, because some broker must report a
// lost quorum. The Prometheus registry gets the findings that are visible without authentication;
// authorizeHTTP adds the others. Call it after startRelay.
func (n *Node) startFindings(parts *components) {
	o := findings.Options{
		ExportsMetrics: func() bool { return n.phase.Load() == nil && n.quorum.IsLeader() },
		Interval:       n.o.Config.Metrics.FindingsInterval,
	}
	failed := false
	o.Check = func(ctx context.Context) findings.Result {
		r, err := n.runHealthCheck(ctx)
		if err != nil && !failed && !errors.Is(err, context.Canceled) {
			n.log.Info("the health checks failed to run", "err", err)
		}
		r.Err, failed = err, err != nil
		return r
	}
	if n.checksHealthOnTimer() {
		o.Observe = n.notify.ObserveHealthResult
		parts.start("notifications", n.notify.Run, nil)
		o.TimerActive = func() bool {
			_, hasController := n.quorum.Leader()
			return n.phase.Load() == nil && (!hasController || n.quorum.IsLeader())
		}
	}
	n.findings = findings.New(o)
	clearance := health.AccessDescribeConfigs
	if n.httpRequiresAuth() {
		clearance = health.AccessAnonymous
	}
	n.registry.MustRegister(n.findings.Collector(clearance))
	parts.start("findings", n.findings.Run, nil)
}

func (n *Node) checksHealthOnTimer() bool {
	return n.o.PeriodicHealthChecks || n.o.Config.Metrics.FindingsIntervalSet || n.o.Config.Notify.HasURL()
}

// runHealthCheck sends the requests of `kctl doctor` through the console's relay. It uses an
// internal principal and not that of the scraper, which is often unauthenticated or not allowed to
// describe any topic.
func (n *Node) runHealthCheck(ctx context.Context) (findings.Result, error) {
	who := protocol.Identity{Principal: broker.HealthCheckPrincipal, Host: netip.IPv6Loopback()}
	connect := func(more ...kgo.Opt) (*kgo.Client, error) {
		return n.relay.Client(who, append(more, kgo.ClientID(broker.HealthCheckPrincipal))...)
	}
	cl, err := connect()
	if err != nil {
		return findings.Result{}, err
	}
	defer cl.Close()
	c := ops.Client{
		Kafka: cl, Admin: kadm.NewClient(cl), Derive: connect, Timeout: ops.ResponseTimeout, Now: time.Now,
		Warn: func(string, ...any) {}, // what cannot be checked becomes a finding
	}
	cluster, err := c.SurveyCluster(ctx)
	if err != nil {
		return findings.Result{}, err
	}
	cluster.Relayed = true
	return c.RunHealthChecks(ctx, cluster)
}
