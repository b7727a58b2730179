package launch

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node"
	"github.com/karstlog/karst/internal/util/humanize"
)

// banner is the message that a broker prints at startup: what is running, and which commands to try
// next. Scripts wait for "ready in" in its headline.
type banner struct {
	headline              string
	clients               []string
	http, cluster, gossip string // empty: not open
	httpURL               string
	rest, registry        string // URLs of the dedicated ports; empty: not open
	console               bool
	partitions            int
	next                  []string
	kafkaLines            []string
}

func newBanner(n *node.Node, c *config.Broker, version, program string) banner {
	b := banner{
		headline: fmt.Sprintf("karst %s  node %d  cluster %s  data %s  ready in %d ms", version, n.ID(), n.ClusterID(), c.Data,
			n.Uptime().Milliseconds()),
		cluster: n.ClusterAddr(), gossip: n.GossipAddr(), partitions: n.PartitionCount(), console: c.Console,
	}
	var bootstrap string
	for _, advertised := range c.Advertised {
		bound, open := n.Addr(advertised.Name).(*net.TCPAddr)
		if !open {
			continue
		}
		if advertised.Port == 0 {
			advertised.Port = int32(bound.Port)
		}
		line := advertised.Name + "://" + bound.String()
		if advertised.Addr() != bound.String() {
			line += " advertised as " + advertised.Addr()
		}
		b.clients = append(b.clients, line)
		if len(b.clients) == 1 { // the user's shell may have a profile or a variable for another cluster
			bootstrap = " -b " + humanize.ShellQuote(advertised.Addr()) + " --profile -"
		}
		if _, secured := c.Security[advertised.Name]; secured && len(b.clients) == 1 {
			bootstrap += " --command-config client.properties"
		}
	}
	if a, open := n.HTTPAddr().(*net.TCPAddr); open {
		b.http = a.String()
		if a.IP.IsUnspecified() {
			b.http = "localhost:" + strconv.Itoa(a.Port)
		}
		b.httpURL = "http://" + b.http
		if c.UsesHTTPS() {
			b.httpURL = "https://" + net.JoinHostPort(certificateHost(c, c.HTTPAddr, a), strconv.Itoa(a.Port))
		}
	}
	rest, registry := n.RESTAndRegistryAddrs()
	b.rest, b.registry = portURL(c, c.RESTPort, rest), portURL(c, c.RegistryPort, registry)
	b.next = []string{
		"echo hello | " + program + " produce greetings" + bootstrap,
		program + " consume greetings" + bootstrap + " -s start --exit",
	}
	return b
}

// portURL returns the URL of one of the broker's HTTP ports, or "" if that port is not open.
func portURL(c *config.Broker, p config.HTTPPort, addr net.Addr) string {
	switch bound, open := addr.(*net.TCPAddr); {
	case !open:
		return ""
	case p.TLS:
		return "https://" + net.JoinHostPort(certificateHost(c, p.Addr, bound), strconv.Itoa(bound.Port))
	case bound.IP.IsUnspecified():
		return "http://localhost:" + strconv.Itoa(bound.Port)
	}
	return "http://" + addr.String()
}

// certificateHost returns the host that the HTTP port's certificate most likely names: the configured
// host, or the advertised host if the port listens on a wildcard address.
func certificateHost(c *config.Broker, given string, bound *net.TCPAddr) string {
	if host, _, err := net.SplitHostPort(given); err == nil && !bound.IP.IsUnspecified() {
		return host
	}
	return c.Advertised[0].Host
}

// kafkaReadyLines are the lines of Kafka's log that testcontainers and start scripts wait for.
func kafkaReadyLines(id int32) []string {
	return []string{
		fmt.Sprintf("[BrokerLifecycleManager id=%d] Transitioning from RECOVERY to RUNNING", id),
		fmt.Sprintf("[KafkaRaftServer nodeId=%d] Kafka Server started (kafka.server.KafkaRaftServer)", id),
		fmt.Sprintf("[KafkaServer id=%d] started (kafka.server.KafkaServer)", id),
	}
}

// summary returns the part of the banner from which scripts parse the addresses.
func (b banner) summary() string {
	w := &strings.Builder{}
	fmt.Fprintln(w, b.headline)
	for _, line := range b.clients {
		fmt.Fprintf(w, "  clients   %s\n", line)
	}
	if b.http != "" {
		fmt.Fprintf(w, "  health    %s/readyz\n  metrics   %[1]s/metrics\n", b.httpURL)
		if b.console {
			fmt.Fprintf(w, "  console   %s/\n", b.httpURL)
		}
	}
	if b.rest != "" {
		fmt.Fprintf(w, "  records   %s/v1\n", b.rest)
	}
	if b.registry != "" {
		fmt.Fprintf(w, "  schemas   %s\n", b.registry)
	}
	if b.cluster != "" {
		fmt.Fprintf(w, "  brokers   %s   gossip %s\n  other brokers can join with --join %s\n",
			b.cluster, b.gossip, humanize.ShellQuote(b.gossip))
	}
	fmt.Fprintf(w, "  partitions %d\n", b.partitions)
	return w.String()
}

func (b banner) writeText(w io.Writer) {
	fmt.Fprintf(w, "%snext:\n  %s\n", b.summary(), strings.Join(b.next, "\n  "))
	if b.http != "" && b.console {
		fmt.Fprintf(w, "or open the console: %s/\n", b.httpURL)
	}
	for _, line := range b.kafkaLines {
		fmt.Fprintln(w, line)
	}
}

// writeJSON writes the banner as a JSON log line, for collectors that read stdout and stderr as one
// stream. It ignores the log level.
func (b banner) writeJSON(w io.Writer) {
	log := slog.New(slog.NewJSONHandler(w, nil))
	log.Info(strings.TrimSpace(strings.ReplaceAll(b.summary(), "\n", " ")),
		"clients", b.clients, "http", b.http, "brokers", b.cluster, "gossip", b.gossip, "partitions", b.partitions, "next", b.next)
	for _, line := range b.kafkaLines {
		log.Info(line)
	}
}

// programName returns the program name to show in suggested commands. That is the name by which
// kctl was started, unless that name is a link for one of Kafka's tools.
func programName(argv0 string, executable func() (string, error)) string {
	if strings.HasPrefix(filepath.Base(argv0), "kafka-") {
		path, err := executable()
		argv0 = path
		if err != nil {
			return "kctl"
		}
	}
	return humanize.ShellQuote(argv0)
}

// notifySystemd sends a state to the socket of a unit with Type=notify (sd_notify(3)); without a socket it does nothing.
func notifySystemd(socket, state string, log *slog.Logger) {
	if socket == "" {
		return
	}
	conn, err := net.Dial("unixgram", socket)
	if err == nil {
		defer conn.Close()
		_, err = io.WriteString(conn, state)
	}
	if err != nil {
		log.Warn("cannot notify systemd of the broker's state; if the broker is starting, systemd may time out "+
			"waiting for it to become ready",
			"state", state, "err", err)
	}
}
