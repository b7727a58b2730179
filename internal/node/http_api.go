package node

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/console"
	"github.com/karstlog/karst/internal/console/rest"
	"github.com/karstlog/karst/internal/node/authn"
	"github.com/karstlog/karst/internal/schema/registry/routes"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/util/vnet"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const restOption, registryOption = "karst.rest.addr", "karst.registry.addr"

// httpAPI holds the components that serve the REST APIs.
type httpAPI struct {
	records *rest.Service
	addrs   map[string]net.Addr // addresses of the APIs' separate ports, by option name
}

// RESTAndRegistryAddrs returns the addresses of karst.rest.addr and karst.registry.addr; nil if not
// open.
func (n *Node) RESTAndRegistryAddrs() (rest, registry net.Addr) {
	return n.api.addrs[restOption], n.api.addrs[registryOption]
}

// openAPIPorts opens the separate ports of the REST APIs. They return status 503 until the broker
// is ready.
func (n *Node) openAPIPorts(parts *components) error {
	if n.api.addrs != nil {
		return nil
	}
	n.api.addrs = map[string]net.Addr{}
	auth := n.httpAuthenticator(true)
	for _, p := range apiPorts(n.o.Config) {
		l, err := vnet.ListenOnHosts(n.o.Net, p.Addr, n.o.Config.ExtraHosts[p.Addr])
		if err != nil {
			return fmt.Errorf("%s: %w", p.option, err)
		}
		n.api.addrs[p.option] = l.Addr()
		switch {
		case !exposed(p.Addr):
		case !n.httpRequiresAuth():
			n.log.Warn(p.option+" accepts clients from other machines without authentication; see docs/security.md",
				"addr", l.Addr().String())
		case !p.TLS:
			n.log.Warn("passwords are sent unencrypted; set "+p.option+"=https://"+p.Addr,
				"addr", l.Addr().String())
		}
		server := n.newHTTPServer(p.handler(n, n.newAPIGate(auth, p.Addr, "")))
		l = n.limitUnauthenticated(server, l, p.TLS)
		if p.TLS {
			l = n.https.Listen(l)
		}
		parts.serveHTTP(p.option, server, l)
	}
	return nil
}

type apiPort struct {
	config.HTTPPort
	option  string
	handler func(*Node, console.APIAuthMiddleware) http.Handler
}

// apiPorts lists the separate API ports that the configuration asks for.
func apiPorts(c *config.Broker) []apiPort {
	all := []apiPort{
		{c.RESTPort, restOption, (*Node).recordsHandler},
		{c.RegistryPort, registryOption, (*Node).registryHandler},
	}
	return slices.DeleteFunc(all, func(p apiPort) bool { return p.Addr == "" })
}

// withAPIs adds /v1 and /registry to the HTTP port. These paths are matched before the port's
// ServeMux, which would redirect a path that contains a name such as "..".
func (n *Node) withAPIs(auth *authn.HTTPAuthenticator, next http.Handler) http.Handler {
	c := n.o.Config
	records := n.recordsHandler(n.newAPIGate(auth, c.HTTPAddr, restOption))
	gate := n.newAPIGate(auth, c.HTTPAddr, registryOption)
	gate.Forwarded = !c.Console // the manual has users who forward an unsecured port disable the console
	registry := http.StripPrefix("/registry", n.registryHandler(gate))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case c.Console && rest.IsV1(r):
			records.ServeHTTP(w, r)
		case r.URL.Path == "/registry" || strings.HasPrefix(r.URL.Path, "/registry/"):
			registry.ServeHTTP(w, r)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

func (n *Node) newAPIGate(auth *authn.HTTPAuthenticator, addr, ownPort string) console.APIAuthMiddleware {
	c := n.o.Config
	g := console.APIAuthMiddleware{Loopback: !exposed(addr), PortSetting: ownPort, Origins: c.HTTPOrigins, OnReject: n.countGateRejection}
	g.Ready = func() bool {
		select {
		case <-n.Ready():
			return true
		default:
			return false
		}
	}
	g.Hosts = func() []string { return n.httpHosts(addr) }
	if n.httpRequiresAuth() {
		g.Authenticator = auth
	}
	return g
}

// httpHosts lists the host names under which the HTTP port at addr is served.
func (n *Node) httpHosts(addr string) []string {
	names := append([]string{addr}, n.o.Config.HTTPHosts...)
	for _, l := range n.o.Config.Advertised {
		names = append(names, l.Host)
	}
	select {
	case <-n.Ready():
	default:
		return names
	}
	for _, b := range n.set.Image().Brokers() {
		for _, e := range b.Endpoints {
			names = append(names, e.Host)
		}
	}
	return names
}

func (n *Node) recordsHandler(gate console.APIAuthMiddleware) http.Handler {
	gate.WriteError, gate.EndStream = rest.WriteError, rest.EndStreamWithError
	return gate.Handler(func(w http.ResponseWriter, r *http.Request, caller console.AuthInfo) {
		n.api.records.Serve(w, r, rest.User{
			Principal: caller.Principal, Groups: caller.Groups, Host: authn.RemoteHost(r), Revoked: caller.Revoked,
		})
	})
}

func (n *Node) registryHandler(gate console.APIAuthMiddleware) http.Handler {
	gate.WriteError = func(w http.ResponseWriter, r *http.Request, status int, message string) {
		code := status*100 + 1
		if status == http.StatusServiceUnavailable {
			code = status
		}
		routes.ErrorResponse(state.Errorf(code, "%s", message)).Send(w, r)
	}
	return gate.Handler(func(w http.ResponseWriter, r *http.Request, caller console.AuthInfo) {
		n.schemas.ServeHTTP(w, r, httpIdentity(caller.Principal, caller.Groups, authn.RemoteHost(r)))
	})
}

func httpIdentity(principal string, groups []string, host netip.Addr) protocol.Identity {
	return protocol.Identity{Principal: principal, Groups: groups, Host: host, Listener: config.HTTPListener}
}

// startRecordsAPI starts the REST API for records. Call it after startRelay, so that it stops first
// and its last requests can still complete.
func (n *Node) startRecordsAPI(parts *components) {
	n.api.records = rest.New(rest.Options{
		ID: n.id, Dial: n.relay.Dial, Image: n.set.Image, Layers: n.set.ConfigLayers, Decide: n.authorizer.Decide,
		Security: n.cluster.Security().State, ErrorStats: n.errorStats,
		Audit: n.audit, Memory: n.budget, Readers: int(min(rest.MaxConcurrentReads, openFileLimit()/16)),
		Schemas: func(ctx context.Context, u rest.User, q kctlmsg.SchemaRegistryRequest) kctlmsg.SchemaRegistryResponse {
			return n.schemas.Serve(ctx, httpIdentity(u.Principal, u.Groups, u.Host), q)
		},
	})
	n.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "karst_http_readers", Help: "Active read requests and streams of the HTTP API.",
	}, func() float64 { return float64(n.api.records.ActiveReads()) }))
	parts.start("HTTP API", n.api.records.Run, nil)
}
