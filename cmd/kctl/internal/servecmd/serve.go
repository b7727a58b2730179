// Package servecmd implements `kctl serve`.
package servecmd

import (
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/launch"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/node/settings"
)

// serveOptions lists the flags of `kctl serve` that each set one broker setting. All other settings
// are given with --set.
var serveOptions = []struct{ flag, option, usage string }{
	{"id", "node.id", "this broker's id, 0 and up (default: what the data says, else the cluster allots one)"},
	{"data", "karst.data", "directory for everything the broker keeps (default ./karst-data)"},
	{
		"http-addr", "karst.http.addr",
		"console, health checks, /metrics; https:// for TLS; empty: none (default 127.0.0.1:9644)",
	},
	{"registry-addr", "karst.registry.addr", "a port of its own for the schema registry, such as 127.0.0.1:8081"},
	{"rest-addr", "karst.rest.addr", "a port for records over HTTP, also as the REST Proxy, such as 127.0.0.1:8082"},
	{"rack", "broker.rack", "rack or zone of this broker"},
	{"store", "karst.store", "object store for tiering and backups: s3://BUCKET/PREFIX or file:///DIRECTORY"},
	{"cluster-name", "karst.cluster.name", "name of the cluster, so that two on one network do not mix (default karst)"},
	{"cluster-addr", "karst.cluster.addr", "address for other brokers (default in a cluster: port 9093 of the first listener's host)"},
	{"cluster-advertise", "karst.cluster.advertise", "address advertised to other brokers for --cluster-addr"},
	{"gossip-addr", "karst.gossip.addr", "address for gossip, TCP and UDP (default in a cluster: port 7946 of the first listener's host)"},
	{"gossip-advertise", "karst.gossip.advertise", "address advertised to other brokers for --gossip-addr"},
	{"gossip-key", "karst.gossip.key.file", "file with gossip keys in base64, one a line; the first is for sending"},
	{"cluster-tls-cert", "karst.cluster.tls.cert", "PEM file of this broker's certificate for mutual TLS among brokers"},
	{"cluster-tls-key", "karst.cluster.tls.key", "PEM file of its key"},
	{"cluster-tls-ca", "karst.cluster.tls.ca", "PEM file of the authorities that sign brokers' certificates"},
	{"bootstrap-expect", "karst.bootstrap.expect", "number of brokers that form a new cluster together: the same on all of them"},
	{"log-level", "karst.log.level", "debug, info, warn or error (default info)"},
	{"log-format", "karst.log.format", "text, json, or auto: text on a terminal, else json"},
	{"memory-limit", "karst.memory.limit", "bytes the process tries to stay below, 512MiB for example (default: 60 % of the container's)"},
}

func Command(s *ui.Session) *cli.Command {
	flags := []cli.Flag{
		&cli.StringSliceFlag{
			Name: "listen", Aliases: []string{"listeners"},
			Usage: "address for clients, [NAME://]HOST:PORT; repeat or separate by commas (default 127.0.0.1:9092)",
		},
		&cli.StringSliceFlag{
			Name: "advertise", Aliases: []string{"advertised-listeners"},
			Usage: "address advertised to clients, [NAME://]HOST:PORT (default: the listener's address; for 0.0.0.0 this host's name or address)",
		},
		&cli.StringFlag{Name: "config", Usage: "a server.properties of Karst or Apache Kafka"},
		&cli.StringSliceFlag{Name: "set", Usage: "an option, NAME=VALUE; repeat for more"},
		&cli.BoolFlag{Name: "strict-config", Usage: "refuse unknown options instead of warning of them"},
		&cli.BoolFlag{
			Name: "import", Usage: "take over the topics, users, ACLs and quotas of log directories that Apache Kafka wrote, at the first start",
		},
		&cli.BoolFlag{Name: "accept-loss", Usage: "with --import: go on although something is lost, such as partitions on other brokers"},
		&cli.BoolFlag{
			Name:  "bootstrap",
			Usage: "begin a new cluster with this broker alone, and open the ports for others; data that belongs to a cluster keeps it",
		},
		&cli.StringSliceFlag{
			Name: "join", Usage: "HOST:PORT of gossip of brokers to join; repeat or separate by commas, the own address is ignored",
		},
		&cli.BoolFlag{Name: "dry-run", Usage: "print the configuration in force, defaults included, and what --import would do, and exit"},
	}
	for _, o := range serveOptions {
		flags = append(flags, &cli.StringFlag{Name: o.flag, Usage: o.usage})
	}
	return cmdline.Special.Command(&cli.Command{
		Name:  "serve",
		Usage: "run a broker",
		Description: cmdline.Describe("Without flags: data in ./karst-data, clients on 127.0.0.1:9092, health and metrics on 127.0.0.1:9644. "+
			"SIGTERM and SIGHUP stop it cleanly; kill -9 loses nothing that was acknowledged. "+
			"Settings come from flags, --set, KARST_* and KAFKA_* variables and "+
			"--config, in this order. A first broker with --bootstrap and others with --join, or all of them with --bootstrap-expect N and "+
			"--join, are a cluster.",
			"kctl serve",
			"kctl serve --bootstrap-expect 3 --join k1:7946,k2:7946,k3:7946 --listen 0.0.0.0:9092",
			"kctl serve --config server.properties --set num.partitions=6",
			"kctl serve --config kafka/server.properties --import"),
		Flags:  flags,
		Action: func(c *cli.Context) error { return serve(c, s) },
	})
}

func serve(c *cli.Context, s *ui.Session) error {
	loaded, err := launch.LoadBroker(s, loadOptions(c))
	if err != nil {
		return err
	}
	if c.Bool("dry-run") {
		launch.SayWarnings(s, loaded.Warnings)
		if err := loaded.Print(s.Out); err != nil || !loaded.Broker.Import {
			return err
		}
		return launch.DryImport(s, loaded)
	}
	return launch.RunBroker(c.Context, s, loaded, loaded.CompatImage)
}

func loadOptions(c *cli.Context) settings.Options {
	o := settings.Options{
		Flags: map[string]string{}, Sets: c.StringSlice("set"), Environ: os.Environ(), File: c.String("config"), Strict: c.Bool("strict-config"),
	}
	o.EmptyFileName = c.IsSet("config") && o.File == ""
	for _, f := range serveOptions {
		if c.IsSet(f.flag) {
			o.Flags[f.option] = c.String(f.flag)
		}
	}
	for flag, option := range map[string]string{"listen": "listeners", "advertise": "advertised.listeners", "join": "karst.join"} {
		if c.IsSet(flag) {
			o.Flags[option] = strings.Join(c.StringSlice(flag), ",")
		}
	}
	for flag, option := range map[string]string{
		"import": "karst.import", "accept-loss": "karst.import.accept.loss", "bootstrap": "karst.bootstrap",
	} {
		if c.Bool(flag) {
			o.Flags[option] = "true"
		}
	}
	return o
}
