package cmdline

import (
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

// CommandSuggestions maps words that people wrongly try as commands to the commands that they
// probably mean. A word that is a subcommand elsewhere in the tree needs an entry only if another
// command should be suggested first. A key of two words takes precedence over its first word.
var CommandSuggestions = map[string][]string{
	"status": {"cluster status"}, "health": {"cluster health", "doctor"}, "members": {"cluster members", "group members"},
	"lag": {"group list --sort lag", "group describe GROUP"}, "consumer": {"group list", "consume TOPIC"},
	"consumer-group": {"group list"}, "offset": {"group describe GROUP", "topic describe TOPIC --partitions"},
	"node": {"broker list"}, "balance": {"partition rebalance"}, "transaction": {"txn list"},
	"start": {"serve"}, "run": {"serve"}, "server": {"serve"}, "producer": {"produce TOPIC"},
	"send": {"produce TOPIC"}, "write": {"produce TOPIC"}, "read": {"consume TOPIC"}, "tail": {"consume TOPIC"},
	"cat": {"consume TOPIC"}, "setting": {"config get"}, "subject": {"schema list"}, "registry": {"schema list"},
	"login": {"profile"}, "context": {"profile"}, "truncate": {"topic trim"},
	"purge": {"topic trim", "topic delete TOPIC --purge"}, "undo": {"topic undelete"},
	"restore": {"backup restore", "topic undelete"},
	"produce": {"produce TOPIC"}, "consume": {"consume TOPIC"},

	// rpk
	"alter-config": {"topic alter"}, "trim-prefix": {"topic trim"},
	"analyze": {"topic describe TOPIC"}, "describe-storage": {"topic describe TOPIC"},
	"g": {"group list"}, "seek": {"group reset GROUP --to TARGET"}, "offset-delete": {"group delete-offsets"},
	"info": {"cluster status"}, "metadata": {"cluster status", "topic list"}, "security": {"acl list", "user list"},
	"logdirs": {"broker list", "topic describe TOPIC --partitions"}, "self-test": {"doctor --data DIR", "bench e2e"},
	"upgrade": {"cluster status"}, "storage": {"backup list", "backup restore"}, "debug": {"doctor --bundle"},
	"redpanda": {"serve"},

	"broker": {"broker list"}, "brokers decommission": {"cluster decommission ID"},
	"brokers decommission-status": {"cluster decommission ID --status"},
	"brokers recommission":        {"cluster decommission ID --cancel"},

	"config": {"config get broker ID", "config get topic TOPIC"}, "config lint": {"config validate FILE"},
	"config set": {"config set broker default KEY=VALUE"}, "config edit": {"config set broker default KEY=VALUE"},
	"config export": {"export"}, "config import": {"apply --file FILE"},
	"config force-reset": {"config unset broker default KEY"},

	"maintenance": {"broker drain ID"}, "maintenance disable": {"broker drain ID --undo"},
	"maintenance status": {"broker list"},

	"partition": {"partition list"}, "partitions balance": {"partition rebalance"},
	"partitions balancer-status":     {"cluster status"},
	"partitions move":                {"partition reassign TOPIC:P --to B,B"},
	"partitions move-status":         {"partition reassign --status"},
	"partitions move-cancel":         {"partition reassign --cancel"},
	"partitions transfer-leadership": {"partition elect --preferred TOPIC:P"},
	"partitions unsafe-recover":      {"partition elect --unclean TOPIC:P"},

	"quota": {"quota list"}, "quotas alter": {"quota set", "quota delete"}, "quotas import": {"apply --file FILE"},
	"txn": {"txn list"}, "txn describe": {"txn describe ID"}, "txn describe-producers": {"txn producers TOPIC"},
	"describe-producers": {"txn producers TOPIC"},

	// kcat and Kafka's tools
	"-P": {"produce TOPIC"}, "-C": {"consume TOPIC"}, "-G": {"consume TOPIC --group GROUP"}, "-L": {"topic list"},
	"-Q": {"consume TOPIC --start TIME --num 1 --meta-only"}, "-t": {"consume TOPIC", "produce TOPIC"},
	"--reset-offsets": {"group reset GROUP --to TARGET"},
}

// alternatives formats commands for a hint.
func alternatives(commands ...string) string {
	return "`kctl " + strings.Join(commands, "` or `kctl ") + "`"
}

// unknownCommand returns the error for a word that is not a subcommand of the command parsed so
// far. The error suggests the command that was probably meant. rest holds the words that follow.
func unknownCommand(tree []*cli.Command, inv Invocation, word string, rest []string) error {
	level := tree
	if leaf := inv.LeafCommand(); leaf != nil {
		level = leaf.Subcommands
	}
	var names []string
	for _, c := range level {
		if !c.Hidden {
			names = append(names, c.Name)
		}
	}
	var meant []string
	if len(rest) > 0 {
		meant = CommandSuggestions[word+" "+rest[0]]
	}
	if meant == nil {
		meant = CommandSuggestions[word]
	}
	if meant == nil {
		meant = CommandSuggestions[strings.TrimSuffix(word, "s")]
	}
	if meant == nil {
		meant = subcommandsNamed(tree, word)
	}
	if len(meant) > 2 && inv.LeafCommand() != nil { // a common subcommand that this command group does not have
		meant = nil
	}
	hint, advice := exit.DidYouMean(word, names), ""
	if len(meant) > 0 {
		hint, advice = "", alternatives(meant...)
	}
	if hint == "" && inv.LeafCommand() != nil {
		hint = "; available commands: " + strings.Join(names, ", ")
	}
	given := strings.Join(append(inv.CommandNames(), word), " ")
	return &exit.Error{Status: exit.Usage, Text: "unknown command " + strconv.Quote(given) + hint, Advice: advice}
}

// subcommandsNamed lists the subcommands that are called word under any top-level command, such as
// "topic list" and "group list".
func subcommandsNamed(tree []*cli.Command, word string) (commands []string) {
	for _, noun := range tree {
		if c := findCommand(noun.Subcommands, word); c != nil {
			commands = append(commands, noun.Name+" "+c.Name)
		}
	}
	return commands
}
