package main

import (
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

func TestHelpHasHeadingsAndOneLineForKafkasTools(t *testing.T) {
	help := must(t, "", "--help")
	for _, c := range testTree() {
		if listed := strings.Contains(help, "\n  "+c.Name+" "); listed == strings.HasPrefix(c.Name, "kafka-") {
			t.Errorf("%s: listed is %t", c.Name, listed)
		}
	}
	if !strings.Contains(help, "\nTopics and records:\n  topic ") ||
		!strings.Contains(help, "`kctl kafka-tools` to list them\n") {
		t.Error(help)
	}
}

func TestCommandHintsNameExistingCommands(t *testing.T) {
	for guess, want := range map[string]string{
		"status": "`kctl cluster status`", "lag": "`kctl group list --sort lag`", "nodes": "`kctl broker list`",
		"broker decommission 4": "`kctl cluster decommission`", "broker remove 4": "`kctl cluster remove`",
		"cluster rebalance": "`kctl partition rebalance`", "restore": "`kctl backup restore`",
		"topic lst": "did you mean list?", "broker create": "available commands: list",
		"group consume t": "`kctl consume TOPIC`", "-C -t t": "`kctl consume TOPIC`", "topic --list": "topic list?",
		"topic list --brokers b": "--bootstrap-server?", "--brokers b topic list": "--bootstrap-server?",
		"topic list --json":           "--output json?",
		"topic create t --replicas 3": "--replication-factor?", "produce t -K:": "--parse", "consume t -e": "--exit?",
		"consume t -o beginning": "--start POS?", "consume --topic t": "as an argument",
		"topic list --srot": "--sort?", "topic list --long": "--long for list\n",
	} {
		_, stderr, status := execute(t, "", strings.Fields(guess)...)
		if status != exit.Usage || !strings.Contains(stderr, want) {
			t.Errorf("kctl %s: status %d, %s", guess, status, stderr)
		}
	}
}

func TestEveryHintNamesARealCommandOrFlag(t *testing.T) {
	tree := testTree()
	// commandOf returns a command that a row applies to, after checking that it accepts the hint.
	commandOf := func(in, own string) *cli.Command {
		var last error
		flag, _, _ := strings.Cut(strings.TrimPrefix(own, "--"), " ")
		for _, p := range leafPaths(tree, nil) {
			line := strings.Join(p.names, " ")
			if in != line && (in != "" || strings.HasPrefix(line, "kafka-") || cmdline.FindFlag(p.leaf.Flags, flag) == nil) {
				continue
			}
			if strings.HasPrefix(own, "-") {
				line += " " + own
			} else if !strings.HasPrefix(own, cmdline.RedundantFlagHintPrefix) {
				line = own
			}
			// The last word is the value of a flag that the hint names without one.
			if _, last = cmdline.Parse(tree, append(strings.Fields(line), "1")); last == nil {
				return p.leaf
			}
		}
		t.Fatalf("the hint %q for the command %q does not parse: %v", own, in, last)
		return nil
	}
	checkProperty := func(own string) {
		pair, ok := strings.CutPrefix(own, "--property ")
		if ok && !slices.Contains(admin.PropertyNames(), strings.Split(pair, "=")[0]) {
			t.Errorf("%s names no client property", own)
		}
	}
	for _, g := range cmdline.ForeignFlagHints {
		checkProperty(g.Suggestion)
		leaf := commandOf(g.Command, g.Suggestion)
		for name := range strings.FieldsSeq(g.Foreign) {
			if f := cmdline.FindFlag(leaf.Flags, name); g.Command != "" && f != nil && name != "e" { // -e is missing its value
				t.Errorf("%s has the flag %s, so its hint is never shown", g.Command, name)
			}
		}
	}
	for _, g := range cmdline.ForeignFlagValueHints {
		checkProperty(g.Suggestion)
		if f := cmdline.FindFlag(commandOf(g.Command, g.Suggestion).Flags, g.Flag); f == nil || f.Names()[0] != g.Flag {
			t.Errorf("the command for the hint %q has no flag --%s", g.Suggestion, g.Flag)
		}
	}
	for guess, commands := range cmdline.CommandSuggestions {
		for _, command := range commands {
			if _, err := cmdline.Parse(tree, strings.Fields(command)); err != nil {
				t.Errorf("%s leads to %q: %v", guess, command, err)
			}
		}
	}
}

func TestListsAreSorted(t *testing.T) {
	w := startSingleBroker(t)
	for topic, records := range map[string]int{"a": 20, "b": 300, "c": 1} {
		w.expect("topic create -p 1 "+topic, 0)
		w.fill(topic, "value", records)
		w.commit("of-"+topic, topic, 0)
	}
	w.expect("topic list --sort size -o name", 0, "^b\na\nc\n$")
	w.expect("topic list --sort size --reverse -o name", 0, "^c\na\nb\n$")
	w.expect("topic list --sort NAME --reverse -o name", 0, "^c\nb\na\n$")
	w.expect("group list --sort lag -o name", 0, "^of-b\nof-a\nof-c\n$")
	w.expect("config set broker default log.retention.hours=48", exit.Usage, `set log\.retention\.ms`)
	for _, p := range leafPaths(testTree(), nil) {
		if cmdline.FindFlag(p.leaf.Flags, "sort") != nil && p.names[0] != "profile" {
			w.expect(strings.Join(p.names, " ")+" --sort nothing", exit.Usage, `cannot sort by "nothing"; valid columns are`)
		}
	}
}

func TestTablesFitTerminalAndKeepAllColumnsInPipes(t *testing.T) {
	w := startSingleBroker(t, withFastGroups()...)
	w.expect("topic create orders -p 3 -c min.insync.replicas=1 -c cleanup.policy=compact,delete", 0)
	w.expect("topic create payments -p 1", 0)
	w.fill("payments", "value", 12345)
	member := w.client(kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("payments"), kgo.DisableAutoCommit())
	member.PollRecords(t.Context(), 1)
	shows := map[string]string{
		"cluster members":                             "(-o wide also shows UPTIME, ",
		"cluster members --sort uptime":               "  UPTIME",
		"topic describe orders payments --partitions": "  1 partition  rf 1",
		"group describe billing --members":            "total lag 12,345 (max 12,345)",
	}
	for _, line := range []string{
		"cluster members --sort uptime", "cluster members", "cluster status", "broker list",
		"topic list", "topic describe orders payments --partitions",
		"partition list", "group list", "group describe billing --members", "group members billing", "txn producers payments",
	} {
		s, out, errOut := clitest.NewSession("", nil)
		s.OutTTY = true
		if status := s.ReportError(run(t.Context(), s, w.argv(line))); status != 0 {
			t.Fatalf("kctl %s: status %d, %s", line, status, errOut)
		}
		for l := range strings.SplitSeq(out.String(), "\n") {
			if utf8.RuneCountInString(l) > 80 {
				t.Errorf("kctl %s is too wide:\n%s", line, out)
				break
			}
		}
		if !strings.Contains(out.String(), shows[line]) {
			t.Errorf("kctl %s lacks %q:\n%s", line, shows[line], out)
		}
	}
	w.expect("cluster members", 0, "CLUSTER ADDRESS +RACK .* GOSSIP .* UPTIME +VERSION")
}
