// Package servecmd implements `kctl serve`, which runs a broker. It converts the flags to broker
// settings, and leaves the startup to package launch.
package servecmd

import (
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/launch"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/node/configload"
)

// serveOptions lists the flags of `kctl serve` that each set one broker setting. All other settings
// are given with --set.
var serveOptions = []struct{ flag, option, usage string }{
	{"id", "node.id", "broker ID, 0 or greater (default: the ID in the data directory, or one assigned by the cluster)"},
	{"data", "karst.data", "directory for all broker data (default ./karst-data)"},
	{
		"http-addr", "karst.http.addr",
		"address for the console, health checks and /metrics; use https:// for TLS, or an empty value to disable " +
			"(default 127.0.0.1:9644)",
	},
	{"registry-addr", "karst.registry.addr", "dedicated address for the schema registry, such as 127.0.0.1:8081"},
	{"rest-addr", "karst.rest.addr", "address for producing and consuming over HTTP, including the REST Proxy API, " +
		"such as 127.0.0.1:8082"},
	{"rack", "broker.rack", "rack or zone of this broker"},
	{"store", "karst.store", "object store for tiered storage and backups: s3://BUCKET/PREFIX or file:///DIRECTORY"},
	{"cluster-name", "karst.cluster.name", "cluster name; brokers with different cluster names do not join each " +
		"other (default karst)"},
	{"cluster-addr", "karst.cluster.addr", "address for inter-broker connections (default in a cluster: port 9093 on " +
		"the first listener's host)"},
	{"cluster-advertise", "karst.cluster.advertise", "address that other brokers use to reach this broker's " +
		"--cluster-addr"},
	{"gossip-addr", "karst.gossip.addr", "TCP and UDP address for gossip, which brokers use to discover each other " +
		"(default in a cluster: port 7946 on the first listener's host)"},
	{"gossip-advertise", "karst.gossip.advertise", "address that other brokers use to reach this broker's " +
		"--gossip-addr"},
	{"gossip-key", "karst.gossip.key.file", "file with base64-encoded gossip keys, one per line; the first key " +
		"encrypts outgoing messages"},
	{"cluster-tls-cert", "karst.cluster.tls.cert", "PEM file with this broker's certificate for inter-broker mutual TLS"},
	{"cluster-tls-key", "karst.cluster.tls.key", "PEM file with the private key for inter-broker mutual TLS"},
	{"cluster-tls-ca", "karst.cluster.tls.ca", "PEM file with the certificate authorities that sign broker certificates"},
	{"bootstrap-expect", "karst.bootstrap.expect", "number of brokers that bootstrap a new cluster together; must be " +
		"the same on all of them"},
	{"log-level", "karst.log.level", "log level: debug, info, warn or error (default info)"},
	{"log-format", "karst.log.format", "log format: text, json, or auto (text on a terminal, otherwise json)"},
	{"memory-limit", "karst.memory.limit", "soft memory limit of the process, such as 512MiB (default: 60% of the " +
		"container's memory limit)"},
}

func Command(s *ui.Session) *cli.Command {
	flags := []cli.Flag{
		&cli.StringSliceFlag{
			Name: "listen", Aliases: []string{"listeners"},
			Usage: "address for client connections, [NAME://]HOST:PORT; repeatable or comma-separated (default 127.0.0.1:9092)",
		},
		&cli.StringSliceFlag{
			Name: "advertise", Aliases: []string{"advertised-listeners"},
			Usage: "address advertised to clients, [NAME://]HOST:PORT (default: the --listen address; if that is " +
				"0.0.0.0, this host's name or IP address)",
		},
		&cli.StringFlag{Name: "config", Usage: "server.properties file from Karst or Apache Kafka"},
		&cli.StringSliceFlag{Name: "set", Usage: "broker setting as NAME=VALUE; repeatable"},
		&cli.BoolFlag{Name: "strict-config", Usage: "fail on unknown settings instead of printing a warning"},
		&cli.BoolFlag{
			Name: "import", Usage: "at the first startup, import the topics, users, ACLs and quotas from Apache " +
				"Kafka log directories",
		},
		&cli.BoolFlag{Name: "accept-loss", Usage: "with --import: continue even if some data cannot be imported, " +
			"such as partitions on other brokers"},
		&cli.BoolFlag{
			Name: "bootstrap",
			Usage: "start a new single-broker cluster that other brokers can join; if the data directory already " +
				"belongs to a cluster, the broker stays in that cluster",
		},
		&cli.StringSliceFlag{
			Name: "join", Usage: "gossip addresses (HOST:PORT) of brokers to join; repeatable or comma-separated; " +
				"this broker's own address is ignored",
		},
		&cli.BoolFlag{Name: "dry-run", Usage: "print the effective configuration, including defaults, and exit; with " +
			"--import, also preview the import"},
	}
	for _, o := range serveOptions {
		flags = append(flags, &cli.StringFlag{Name: o.flag, Usage: o.usage})
	}
	return cmdline.KindSpecial.Command(&cli.Command{
		Name:  "serve",
		Usage: "run a broker",
		Description: cmdline.BuildDescription("Runs a broker. Without flags, it stores data in ./karst-data, accepts clients "+
			"on 127.0.0.1:9092, and serves health checks and metrics on 127.0.0.1:9644.\n\n"+
			"To form a cluster, start the first broker with --bootstrap and the others with --join, or start all of "+
			"them with --bootstrap-expect N and --join.\n\n"+
			"Settings are read from flags, --set, KARST_* and KAFKA_* environment variables, and --config, in that "+
			"order of precedence.\n\n"+
			"SIGTERM and SIGHUP shut the broker down cleanly. Even kill -9 does not lose records that were "+
			"acknowledged with acks=all.",
			"kctl serve",
			"kctl serve --bootstrap-expect 3 --join k1:7946,k2:7946,k3:7946 --listen 0.0.0.0:9092",
			"kctl serve --config server.properties --set num.partitions=6",
			"kctl serve --config kafka/server.properties --import"),
		Flags:  flags,
		Action: func(c *cli.Context) error { return serve(c, s) },
	})
}

func serve(c *cli.Context, s *ui.Session) error {
	loaded, err := launch.LoadBrokerConfig(s, loadOptions(c))
	if err != nil {
		return err
	}
	if c.Bool("dry-run") {
		launch.PrintWarnings(s, loaded.Warnings)
		if err := loaded.Print(s.Out); err != nil || !loaded.Broker.Import {
			return err
		}
		return launch.DryRunKafkaImport(s, loaded)
	}
	return launch.RunBroker(c.Context, s, loaded, loaded.CompatImage)
}

func loadOptions(c *cli.Context) configload.Options {
	o := configload.Options{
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
