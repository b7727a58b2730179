package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/karsttest"
)

func TestInputWithoutEffectIsReported(t *testing.T) {
	t.Parallel()
	addr := karsttest.Start(t, karsttest.Topic("t", 2)).Broker().Addr()
	for line, want := range map[string]string{
		`produce t --parse %k:%v\n --tombstone`:     "discards the values",
		`produce t --parse %p:%v\n`:                 "ignored without --keep-partitions",
		`produce t --parse %d:%v\n`:                 "is in 1970",
		"backup restore --topic a --topic b":        "--topic a is ignored",
		"config set broker default retention.ms=-1": "is not a Karst broker setting",

		"kafka-configs --alter --broker-defaults --add-config retention.bytes=-1": "is not a Karst broker setting",

		"config set broker default num.io.threads=4": "num.io.threads has no effect",
		"topic list -X sasl.username=u":              "no effect with security.protocol=PLAINTEXT",
		"produce t -X partitioner=random":            "partitioner has no effect",
		`produce t --parse %d:%v\n --timestamp now`:  "--timestamp has no effect",
		"produce t -p 0 --timestamp -8d":             "will expire in",
		"produce t -k k --tombstone":                 "deletes nothing",
		"kafka-topics --describe --topic t,missing":  `"missing" in --topic matches no topic`,

		"share-group work g -X isolation.level=read_committed":                             "share.isolation.level",
		"kafka-configs --alter --topic t --add-config segment.ms=900000,segment.ms=800000": "sets segment.ms more than once",
	} {
		_, errText, _ := execute(t, "1:v\n", append(strings.Fields(line), "--bootstrap-server", addr)...)
		if strings.Count(errText, want) != 1 {
			t.Errorf("kctl %s says %q, want %q once", line, errText, want)
		}
	}
}

func TestNoCommandDropsAFlagOrAPropertySilently(t *testing.T) {
	tree := testTree()
	var walk func(path string, level []*cli.Command)
	parse := func(line string) cmdline.Invocation {
		inv, err := cmdline.Parse(tree, strings.Fields(line))
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		return inv
	}
	walk = func(path string, level []*cli.Command) {
		for _, c := range level {
			if strings.HasPrefix(c.Name, "kafka-") { // their grammars have a test of their own
				continue
			}
			path := path + " " + c.Name
			walk(path, c.Subcommands)
			for _, f := range c.Flags {
				name := f.Names()[0]
				inv := parse(fmt.Sprintf("%s --%s=0x0 --%[2]s=1", path, name))
				given, err := inv.Context(t.Context()) // a boolean flag rejects the first value
				both := err == nil && len(given.StringSlice(name))+len(given.IntSlice(name)) == 2
				if both == (len(inv.Warnings()) == 1) {
					t.Errorf("%s --%s: both values count: %v; warnings: %q", path, name, both, inv.Warnings())
				}
			}
			if cmdline.FindFlag(c.Flags, "property") == nil || path == " profile add" {
				continue
			}
			for property, flag := range map[string]string{
				"acks": "acks", "isolation.level": "isolation", "client.id": "property", "group.id": "",
			} {
				errText := admin.UnusedPropertyWarnings(parse(path + " -X " + property + "=1"))
				if obeyed := cmdline.FindFlag(c.Flags, flag) != nil; obeyed == (len(errText) == 1) {
					t.Errorf("%s -X %s: obeyed: %v; warnings: %q", path, property, obeyed, errText)
				}
			}
		}
	}
	walk("", tree)
	for _, p := range leafPaths(tree, nil) {
		for _, f := range p.leaf.Flags {
			for _, name := range f.Names() { // cut at a comma or a space, which FindFlag does not do
				if cmdline.FindFlag([]cli.Flag{f}, name) != f {
					t.Errorf("%s: --%s is not found", p.names, name)
				}
			}
		}
	}
}

func TestKafkaToolsReportWhatTheyLeaveUnchanged(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.Setting("authorizer.class.name", "karst"),
		karsttest.Setting("super.users", "User:ANONYMOUS"))
	const app = " --force --allow-principal User:app --topic t"
	w.awaitOutput("kafka-features upgrade --feature share.version=1", "its current level 2 is higher")
	w.expect("kafka-features upgrade --feature share.version=1 --feature transaction.version=9", 1,
		"was not changed", "Could not")
	w.expect("kafka-acls --add --producer --group g"+app, 0, "g is ignored")
	w.expect("kafka-acls --remove"+app, 0, "nothing was removed.*still has 3 ACLs")
	w.expect("kafka-acls --remove --producer"+app, 0, "!warning")
	w.expect("kafka-acls --remove --force --topic t,u", 0, "no ACL matches", "t,u is treated as one name")
	w.expect("acl create --deny a,b --topic p,q --op read", 0, `"User:a,b" is treated as a single principal`)
	w.expect("acl create --deny CN=a,OU=b --topic p --op read", 0, "!single principal")
}
