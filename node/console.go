package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/karstlog/karst/console"
	"github.com/karstlog/karst/node/settings"
	"github.com/karstlog/karst/security/acl"
	"github.com/karstlog/karst/security/audit"
)

// Handler serves health, readiness and metrics. It has no pages, because the node cannot know who reaches it.
func (n *Node) Handler() http.Handler {
	c := n.o.Config
	o := console.Options{Metrics: metricsHandler(n), NotReady: n.notReady, Profiles: n.loopbackHTTP()}
	if (c.Authenticates() || c.Authorization.Enabled) && !n.loopbackHTTP() && !c.PublicMetrics {
		o.Authorize = n.authorizeHTTP
	}
	return console.Handler(o)
}

// failedLoginDelay slows down the guessing of passwords on the HTTP port.
const failedLoginDelay = 100 * time.Millisecond

// authorizeHTTP admits users who give their password and may describe the cluster. Only refusals are audited, because
// every scrape logs in.
func (n *Node) authorizeHTTP(r *http.Request) int {
	user, password, given := r.BasicAuth()
	if !given {
		return http.StatusUnauthorized
	}
	select {
	case <-n.Ready():
	default:
		return http.StatusServiceUnavailable
	}
	from, _ := netip.ParseAddrPort(r.RemoteAddr)
	q := acl.Request{Principal: "User:" + user, Host: from.Addr().Unmap(), Operation: acl.Describe, Type: acl.Cluster, Name: acl.ClusterName}
	if !checkHTTPPassword(n, r, user, password) {
		return http.StatusUnauthorized
	}
	if !n.guard.Decide(q).Allowed {
		event := httpLogin(r, user, false)
		event.Kind, event.Operation, event.ResourceType, event.Resource = audit.Access, q.Operation.String(), q.Type.String(), q.Name
		n.audit.Log(event)
		return http.StatusForbidden
	}
	return http.StatusOK
}

func (n *Node) openConsole(ctx context.Context, parts *stages) error {
	if n.o.Config.HTTPAddr == "" || n.http != nil {
		return nil
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", n.o.Config.HTTPAddr)
	if errors.Is(err, syscall.EADDRINUSE) && slices.Contains(n.o.Config.OptionalAddrs, n.o.Config.HTTPAddr) {
		n.log.Warn("the default address for health checks and metrics is in use: starting without them; set karst.http.addr", "addr", n.o.Config.HTTPAddr)
		return nil
	}
	if err != nil {
		return fmt.Errorf("console: %w", err)
	}
	n.http = l
	server := &http.Server{Handler: withPages(n, n.Handler()), ErrorLog: slog.NewLogLogger(n.log.Handler(), slog.LevelDebug)}
	served := withTLS(n, n.lobby.Guard(server, l, n.o.Config.HTTPS()))
	parts.start("console", func(ctx context.Context) error {
		stop := context.AfterFunc(ctx, func() { _ = server.Close() })
		defer stop()
		if err := server.Serve(served); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	}, nil)
	return nil
}

// notReady lists the reasons for /readyz.
func (n *Node) notReady() []string {
	if p := n.phase.Load(); p != nil {
		return []string{*p}
	}
	var reasons []string
	for _, p := range n.dirs.Problems() {
		reasons = append(reasons, fmt.Sprintf("log directory %s is %s", p.Path, p.Kind))
	}
	if offline, cause := n.set.Offline(); offline > 0 && len(reasons) == 0 {
		reasons = append(reasons, fmt.Sprintf("offline replicas: %d (%v)", offline, cause))
	}
	if lapsed := n.set.LapsedLeaders(); lapsed > 0 {
		reasons = append(reasons, fmt.Sprintf("leaderships that no follower or controller confirms: %d", lapsed))
	}
	if err := n.quorum.WriteProblem(); err != nil {
		reasons = append(reasons, err.Error())
	}
	return reasons
}

// loopbackHTTP reports whether only this machine can reach the HTTP port.
func (n *Node) loopbackHTTP() bool {
	host, _, err := net.SplitHostPort(n.o.Config.HTTPAddr)
	return err == nil && settings.IsLoopback(host)
}
