package main

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/node"
	"github.com/karstlog/karst/karsttest"
)

// clusterCases submit edge-case input to the forms that affect a whole cluster or broker.
func clusterCases() []formCase {
	const (
		backups = "backup list -o go={{.state}},{{.topics}},{{.bytes}},{{if~.expires}}expires{{else}}kept{{end}}"
		loggers = "kafka-configs --broker-logger 1 "
	)
	return []formCase{
		{
			form: "Start backup", page: "/backups/create", fields: "keep=on", cluster: startBackedUp,
			line: "backup create --keep", shows: backups, stored: `^complete,1,\d+,expires\ncomplete,1,\d+,kept\n$`,
		},
		{
			form: "Start rebalance", page: "/moves/rebalance", fields: "throttle=+7.5+KiB/s", cluster: startUnbalanced,
			line:  "partition rebalance --throttle 7.5~KiB/s --yes",
			shows: "partition reassign --status -o go={{.topic}},{{.to}},{{.throttle}}", stored: `^skewed,\[2\],7680\n$`,
		},
		{ // Karst has no level below DEBUG.
			form: "Set log level", page: "/broker?id=1", fields: "level=TRACE", cluster: startWithLogLevel,
			line: loggers + "--alter --add-config root=TRACE", shows: loggers + "--describe", stored: "root=DEBUG",
		},
		{
			form: "Set log level", page: "/broker?id=1", fields: "level=warn", cluster: startWithLogLevel,
			line: loggers + "--alter --add-config root=warn", want: "Expected TRACE", rejected: true,
			shows: loggers + "--describe", stored: "root=INFO",
		},
	}
}

// startBackedUp starts a broker that has one backup, and a topic that backups leave out.
func startBackedUp(t *testing.T) consoleHarness {
	b := karsttest.Start(t, withConsole(append(withStore(inDirectory(t.TempDir())),
		karsttest.Topic("orders", 1), karsttest.Topic("scratch", 1, "karst.backup=false"))...)...)
	s := newConsoleHarness(t, b.Bootstrap()[0], b.Broker().HTTPAddr())
	s.fill("scratch", "v", 1)
	s.backUp()
	s.fill("orders", "v", 1)
	return s
}

// startUnbalanced starts two brokers, of which the first has all the data. With a low throttle, a
// reassignment of that data does not finish during the test.
func startUnbalanced(t *testing.T) consoleHarness {
	c := karsttest.StartCluster(t, 2, withConsole()...)
	s := newConsoleHarness(t, c.Bootstrap()[0], c.Broker(1).Broker().HTTPAddr())
	s.expect("topic create skewed --assignments 0:1;1:1", 0)
	s.fill("skewed", strings.Repeat("v", 64<<10), 64, 64)
	return s
}

func startWithLogLevel(t *testing.T) consoleHarness {
	n := startNode(t, node.Options{Level: &slog.LevelVar{}},
		map[string]string{"node.id": "1", "karst.http.addr": "127.0.0.1:0", "karst.console": "true"})
	return newConsoleHarness(t, n.Addr("PLAINTEXT").String(), n.HTTPAddr().String())
}
