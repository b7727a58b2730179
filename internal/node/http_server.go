package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"syscall"

	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/util/vnet"
	"github.com/karstlog/karst/storage"
)

// Handler serves health, readiness and metrics. It omits the web console, because the node cannot
// know who can reach the server that mounts the handler.
func (n *Node) Handler() http.Handler { return n.monitoringHandler(n.httpAuthenticator(false)) }

func (n *Node) openConsole(_ context.Context, parts *components) error {
	if err := n.openAPIPorts(parts); err != nil || n.o.Config.HTTPAddr == "" || n.http != nil {
		return err
	}
	l, err := vnet.ListenOnHosts(n.o.Net, n.o.Config.HTTPAddr, n.o.Config.ExtraHosts[n.o.Config.HTTPAddr])
	if errors.Is(err, syscall.EADDRINUSE) && slices.Contains(n.o.Config.OptionalAddrs, n.o.Config.HTTPAddr) {
		n.log.Warn("the default address for health checks and metrics is in use; starting without these "+
			"endpoints (set karst.http.addr to use another address)", "addr", n.o.Config.HTTPAddr)
		return nil
	}
	if err != nil {
		return fmt.Errorf("console: %w", err)
	}
	n.http = l
	server := n.newHTTPServer(n.portHandler())
	parts.serveHTTP("console", server, n.withTLS(n.limitUnauthenticated(server, l, n.o.Config.UsesHTTPS())))
	return nil
}

func (n *Node) newHTTPServer(handler http.Handler) *http.Server {
	return &http.Server{Handler: handler, ErrorLog: slog.NewLogLogger(n.log.Handler(), slog.LevelDebug)}
}

func (s *components) serveHTTP(name string, server *http.Server, l net.Listener) {
	s.start(name, func(ctx context.Context) error {
		server.BaseContext = func(net.Listener) context.Context { return ctx }
		stop := context.AfterFunc(ctx, func() { _ = server.Close() })
		defer stop()
		if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	}, nil)
}

// notReadyReasons lists the reasons why the node is not ready, for /readyz.
func (n *Node) notReadyReasons() []string {
	if p := n.phase.Load(); p != nil {
		return []string{*p}
	}
	var reasons []string
	for _, p := range n.dirs.Problems() {
		// A broker with a full disk stays ready: it still serves consumers and deletions, and the
		// fix may need a rolling restart.
		if p.Kind != storage.DirProblemFull {
			reasons = append(reasons, fmt.Sprintf("log directory %s is %s", p.Path, p.Kind))
		}
	}
	if offline, cause := n.set.OfflineCount(); offline > 0 && len(reasons) == 0 {
		reasons = append(reasons, fmt.Sprintf("offline replicas: %d (%v)", offline, cause))
	}
	if lapsed := n.set.ExpiredLeaderships(); lapsed > 0 {
		reasons = append(reasons, fmt.Sprintf("partitions for which no follower or controller has confirmed that "+
			"this broker is still the leader: %d", lapsed))
	}
	if err := n.quorum.LogWriteError(); err != nil {
		reasons = append(reasons, err.Error())
	}
	return reasons
}

// otherClusterWarnings lists the other clusters at this broker's join addresses. Call it only on a
// ready node.
func (n *Node) otherClusterWarnings() []string {
	if n.member == nil {
		return nil
	}
	return n.member.SplitClusterWarnings()
}

// loopbackHTTP reports whether only this machine can reach the HTTP port.
func (n *Node) loopbackHTTP() bool {
	host, _, err := net.SplitHostPort(n.o.Config.HTTPAddr)
	return err == nil && configload.IsLoopback(host)
}
