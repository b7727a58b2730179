package node

import (
	"net/http"
	"net/netip"

	"github.com/karstlog/karst/console"
	"github.com/karstlog/karst/console/relay"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/security/audit"
)

// startRelay runs even without a console, because the consoles of other brokers reach this one through it.
func startRelay(n *Node, parts *stages) {
	o := relay.Options{ID: n.id, Server: n.server, Image: n.set.Image, Support: n.cluster.Support}
	if n.member != nil {
		o.Link = n.member.Link()
	}
	n.relay = relay.New(o)
	parts.start("requests of the console", n.relay.Run, nil)
}

// withPages adds the web console if it is on.
func withPages(n *Node, next http.Handler) http.Handler {
	c := n.o.Config
	if !c.Console {
		return next
	}
	o := console.PageOptions{Loopback: n.loopbackHTTP(), Records: c.ConsoleRecords, Write: c.ConsoleWrite, Hosts: c.HTTPHosts}
	o.Backend = func() *console.Backend {
		select {
		case <-n.Ready():
			return &console.Backend{
				ID: n.ID(), Model: n.model, Relay: n.relay, Image: n.set.Image, Decide: n.guard.Decide, Audit: n.audit,
				Memory: n.server.Memory().Console,
			}
		default:
			return nil
		}
	}
	if c.Authenticates() || c.Authorization.Enabled {
		o.CheckPassword = func(r *http.Request, user, password string) bool { return checkHTTPPassword(n, r, user, password) }
		o.LoggedIn = func(r *http.Request, user string) { n.audit.Log(httpLogin(r, user, true)) }
	}
	return console.Pages(o, next)
}

// checkHTTPPassword audits and delays a failure.
func checkHTTPPassword(n *Node, r *http.Request, user, password string) bool {
	if n.logins.CheckPassword(r.Context(), user, password) {
		return true
	}
	n.audit.Log(httpLogin(r, user, false))
	n.logins.CountHTTPFailure()
	tick.Sleep(r.Context().Done(), failedLoginDelay)
	return false
}

func httpLogin(r *http.Request, user string, allowed bool) audit.Event {
	from, _ := netip.ParseAddrPort(r.RemoteAddr)
	return audit.Event{
		Kind: audit.Login, Allowed: allowed, Principal: "User:" + user, Host: from.Addr().Unmap().String(),
		Listener: "http", Request: r.URL.Path,
	}
}
