package node

import (
	"net/http"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/clusterview/exporter"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/console"
	"github.com/karstlog/karst/internal/console/userconn"
	"github.com/karstlog/karst/internal/node/authn"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/protocol"
)

// startRelay starts the relay for the console's Kafka requests. It runs even without a console,
// because the consoles of other brokers reach this broker through it.
func (n *Node) startRelay(parts *components) {
	o := userconn.Options{ID: n.id, Server: n.server, Image: n.set.Image}
	o.RevokedAt = n.revokedAt
	if n.member != nil {
		o.Link = n.member.Transport()
	}
	n.relay = userconn.New(o)
	parts.start("console requests", n.relay.Run, nil)
	n.startRecordsAPI(parts)
}

// revokedAt returns the time of a principal's last revocation in the newest metadata.
func (n *Node) revokedAt(principal string) int64 {
	return metadata.AuthStateOf(n.quorum.Image()).RevokedAt(principal)
}

// httpAuthenticator returns the authenticator of an HTTP handler. ownPort is false if another
// program's server mounts the handler.
func (n *Node) httpAuthenticator(ownPort bool) *authn.HTTPAuthenticator {
	return &authn.HTTPAuthenticator{
		Listeners: func() *authn.Listeners { return n.authn },
		WatchSession: func(check protocol.RevocationCheck, end func(error)) func() {
			return n.server.WatchForRevocation(check, end)
		},
		ErrorStats: n.errorStats, NoPasswords: n.o.Config.NoHTTPPasswords, OwnPort: ownPort,
	}
}

// portHandler serves the HTTP port: the routes of Handler, the REST APIs, and the web console if it
// is enabled.
func (n *Node) portHandler() http.Handler {
	c, auth := n.o.Config, n.httpAuthenticator(true)
	next := n.monitoringHandler(auth)
	if !c.Console {
		return n.withAPIs(auth, next)
	}
	o := console.PageOptions{Loopback: n.loopbackHTTP(), Records: c.ConsoleRecords, Write: c.ConsoleWrite}
	o.Hosts = append([]string{c.HTTPAddr}, c.HTTPHosts...)
	o.Backend = func() *console.Backend {
		select {
		case <-n.Ready():
			return &console.Backend{
				ID: n.ID(), Model: n.model, Relay: n.relay, Image: n.set.Image, Decide: n.authorizer.Decide, Audit: n.audit,
				Memory: n.server.MemoryBudget().Console, Name: c.Cluster.Name, FencedFor: n.cluster.FencedFor,
				RequestName: broker.AuditNameOfAPI, HTTP: n.budget.HTTP, AllowsAny: n.authorizer.AllowsAnyResource,
				Findings: n.findings, Events: n.history.Read,
			}
		default:
			return nil
		}
	}
	if n.httpRequiresAuth() {
		o.Authenticator = auth
	}
	if c.SingleSignOn != nil {
		o.SignOn, o.RedirectURL = true, c.SingleSignOn.RedirectURL
	}
	return n.withAPIs(auth, console.NewPagesHandler(o, next))
}

// monitoringHandler serves the health checks, the metrics and the profiles.
func (n *Node) monitoringHandler(auth *authn.HTTPAuthenticator) http.Handler {
	c := n.o.Config
	o := console.Options{
		Metrics: n.metricsHandler(), NotReady: n.notReadyReasons, Loopback: n.loopbackHTTP(), PublicMetrics: c.PublicMetrics,
		Hosts: c.HTTPHosts, Critical: n.otherClusterWarnings, NoPasswords: c.NoHTTPPasswords,
	}
	o.BrokerHosts = func() []string { return n.httpHosts(c.HTTPAddr) }
	if n.httpRequiresAuth() {
		o.Authorize = func(r *http.Request, op acl.Operation) (*http.Request, console.AuthInfo, int) {
			return n.authorizeHTTP(auth, r, op)
		}
	}
	return console.Handler(o)
}

// authorizeHTTP accepts a request that is authenticated and has the given permission on the cluster.
//
// The metrics then omit the topics and groups that a Deny ACL hides from the user. Names that
// merely have no Allow ACL stay, as in Kafka's ListGroups and DescribeLogDirs, because scrapers
// have only this one permission.
func (n *Node) authorizeHTTP(auth *authn.HTTPAuthenticator, r *http.Request, op acl.Operation,
) (*http.Request, console.AuthInfo, int) {
	select {
	case <-n.Ready():
	default:
		return r, console.AuthInfo{}, http.StatusServiceUnavailable
	}
	caller, err := auth.AuthenticateRequest(r)
	if err != nil {
		return r, caller, http.StatusUnauthorized
	}
	decide := func(op acl.Operation, t acl.ResourceType, name string) acl.Decision {
		return n.authorizer.Decide(acl.Request{
			Principal: caller.Principal, Groups: caller.Groups, Host: authn.RemoteHost(r), Operation: op, Type: t, Name: name,
		})
	}
	if d := decide(op, acl.Cluster, acl.ClusterResourceName); !d.Allowed {
		n.audit.Log(audit.Event{
			Kind: audit.KindAccess, Principal: caller.Principal, Host: authn.RemoteHost(r).String(), Listener: config.HTTPListener,
			Request: r.URL.Path, Operation: op.String(), ResourceType: acl.Cluster.String(), Resource: acl.ClusterResourceName,
			Rule: d.Rule(),
		})
		return r, caller, http.StatusForbidden
	}
	denied := func(t acl.ResourceType) func(string) bool {
		return func(name string) bool {
			d := decide(acl.Describe, t, name)
			return !d.Allowed && d.Reason == acl.ReasonMatchingACL
		}
	}
	clearance := health.AccessDescribe
	if decide(acl.DescribeConfigs, acl.Cluster, acl.ClusterResourceName).Allowed {
		clearance = health.AccessDescribeConfigs
	}
	r = exporter.WithCollectors(r, n.findings.Collector(clearance), n.server.UserMetrics())
	return exporter.WithHiddenResources(r, exporter.HiddenResources{Topic: denied(acl.Topic), Group: denied(acl.Group)}), caller, http.StatusOK
}
