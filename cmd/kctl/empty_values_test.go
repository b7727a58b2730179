package main

import (
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

func TestAnEmptyFlagSelectsNothingAndTurnsNothingOff(t *testing.T) {
	selectsOrProtects := strings.Fields(`topic topics groups group regex grep text where only state prefix owner user
		principal allow deny host partitions start end before at point from to version throttle isolation max-lifetime
		in ca profile command-config bootstrap-server mirror-config value-schema exclude-topics password-file data`)
	s, _, _ := clitest.NewSession("", nil)
	tree, seen := commands(s), map[string]bool{}
	var walk func(path []string, level []*cli.Command)
	walk = func(path []string, level []*cli.Command) {
		for _, c := range level {
			if c.Name == "serve" || strings.HasPrefix(c.Name, "kafka-") {
				continue
			}
			path := append(slices.Clip(path), c.Name)
			walk(path, c.Subcommands)
			for _, f := range c.Flags {
				name := f.Names()[0]
				if !cmdline.FlagTakesValue(f) || !slices.Contains(selectsOrProtects, name) {
					continue
				}
				seen[name] = true
				inv, err := cmdline.Parse(tree, append(slices.Clip(path), "--"+name, ""))
				if err != nil || inv.Validate() == nil {
					t.Errorf("%v takes an empty --%s (%v)", path, name, err)
				}
			}
		}
	}
	walk(nil, tree)
	if len(seen) != len(selectsOrProtects) {
		t.Errorf("only these flags exist: %v", seen)
	}
}

func TestEmptyValuesAreRejectedBeforeConnecting(t *testing.T) {
	w := harness{T: t}
	mute, err := net.Listen("tcp", "127.0.0.1:0")
	w.check(err)
	defer func() { w.check(mute.Close()) }()
	addr := mute.Addr().String()
	for _, line := range []string{
		"config set broker '' log.retention.ms=1", "topic delete '' --yes", "schema delete ''", "group list --state ,",
		"consume t -p ,", "kafka-get-offsets --topic-partitions ,",
		"topic list -X security.protocol=", "topic list -X security.protocol=SSL -X ssl.ca.location=",
		"topic list --command-config " + w.file("security.protocol=SSL\nssl.truststore.location=\n"),
		"mirror create m --mirror-config " + w.file("bootstrap.servers="+addr+"\nsecurity.protocol=\n"),
		"kafka-topics --describe --topic ''", "kafka-configs --alter --entity-type brokers --entity-name ''",
	} {
		argv := append(strings.Fields(line), "--bootstrap-server", addr)
		if i := slices.Index(argv, "''"); i >= 0 {
			argv[i] = ""
		}
		stdout, stderr, status := execute(t, "", argv...)
		if status == exit.OK || !strings.Contains(stdout+stderr, "is empty") {
			t.Errorf("%s: status %d, %s%s", line, status, stdout, stderr)
		}
	}
}
