package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/txtar"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// These tests check that all commands follow the conventions in docs/kctl.md. Each command has at
// least one case in a scenario, whose cases run in order. A change runs twice: the dry run must
// leave the scenario's state unchanged, and the effect of the real run must be visible to a new
// client by the time that the command returns.

// commandCase is a command line that succeeds at its position in a scenario. $NAME is a variable of
// the scenario.
type commandCase struct {
	line           string
	missing        []string // arguments of the same command, each with a name that does not exist
	anyName        string   // if missing is empty: why its names need not exist
	status         int      // exit status, for a report that has a finding
	noChangeReason string   // why the real run changes nothing in this scenario
	wantState      string   // a pattern that the state matches only afterwards; with a leading !, only before
	before         func(*scenarioRun)
}

func missing(arguments ...string) []string { return arguments }

// specialCommands gives the reason why a command is exempt from the conventions, and arguments for
// it that include a nonexistent name.
var specialCommands = map[string]struct{ why, missing string }{
	"serve":             {why: "it runs until it is stopped"},
	"produce":           {"it writes a stream, and the brokers may create its topic", "orders --partition 9"},
	"consume":           {"it prints a stream of records", "nope --exit"},
	"share-group work":  {"it works on a stream of records", "jobs --topic nope cat"},
	"log dump":          {"it prints a stream of batches", "$DIR/nope"},
	"bench produce":     {"its load is the measurement", "nope --records 1"},
	"bench consume":     {"its load is the measurement", "nope --records 1"},
	"bench tail":        {"its load is the measurement", "nope --duration 10ms"},
	"bench e2e":         {"its load is the measurement", "nope --records 1"},
	"export":            {why: "it prints a file for kctl apply"},
	"metrics rules":     {why: "it prints a file in another program's format"},
	"metrics dashboard": {why: "it prints a file in another program's format"},
	"completion":        {why: "it prints a file in another program's format"},
	"man":               {why: "it prints a file in another program's format"},
}

var scenarios = []struct {
	name  string
	start func(*scenarioRun)
	uses  []commandCase
}{
	{"records", startRecords, recordCommands},
	{"access", startAccess, accessCommands},
	{"backups", startBackups, backupCommands},
	{"mirror", startMirror, mirrorCommands},
	{"brokers", startBrokers, brokerCommands},
	{"files", startFiles, fileCommands},
}

const (
	creates = "it creates the name"
	filters = "its names are filters"
	rules   = "a rule may come before what it names"
)

var recordCommands = []commandCase{
	{line: "topic create fresh", missing: missing("other --assignments 0:9"), wantState: "fresh,1"},
	{line: "topic list", missing: missing("nope")},
	{line: "topic describe orders", missing: missing("nope")},
	{line: "topic alter fresh -c retention.ms=1d", missing: missing("nope -c retention.ms=1d"), wantState: "86400000"},
	{line: "topic add-partitions fresh --to 2", missing: missing("nope --to 2"), wantState: "fresh,2"},
	{line: "topic trim orders --before-offset 1", missing: missing("nope --before-offset 1"), wantState: "1,3,3;1,3,3;"},
	{line: "config set topic fresh retention.ms=2d", missing: missing("topic nope retention.ms=1d"), wantState: "172800000"},
	{line: "notify accept low-min-isr fresh", anyName: rules, wantState: "low-min-isr:fresh"},
	{line: "config get topic fresh", missing: missing("topic nope", "broker 9", "topic fresh nope")},
	{line: "config unset topic fresh retention.ms", missing: missing("broker 9 log.cleaner.threads"), wantState: "!172800000"},
	{line: "config list"},
	{
		line: "topic delete fresh", missing: missing("nope", "--regex nope"), wantState: "!fresh,",
		before: func(s *scenarioRun) { s.fill("fresh", "v", 1) },
	},
	{line: "topic undelete fresh", missing: missing("nope"), wantState: "fresh,2"},
	{line: "topic delete fresh --purge", missing: missing("nope --purge", "--regex nope --purge"), wantState: "!fresh,"},
	{line: "apply -f $DIR/cluster.yaml", wantState: "topic orders +retention"},
	{line: "group list", missing: missing("nope")},
	{line: "group describe billing", missing: missing("nope")},
	{line: "group members billing", missing: missing("nope")},
	{line: "group watch billing -n 1", missing: missing("nope")},
	{line: "group wait billing --state Empty", anyName: "it waits for the group"},
	{line: "group export billing", missing: missing("nope")},
	{line: "check lag billing", missing: missing("nope")},
	{
		line: "group reset billing --to end", missing: missing("nope --to end", "billing --to end --topic nope"),
		wantState: "billing,0",
	},
	{line: "group import copy --file $DIR/offsets.csv", missing: missing("copy --file $DIR/nowhere.csv"), wantState: "copy,3"},
	{
		line: "group delete-offsets copy --topic orders", missing: missing("nope --topic orders", "copy --topic nope"),
		wantState: "!copy,3",
	},
	{line: "group dismiss-loss billing", missing: missing("nope"), noChangeReason: "no record is lost"},
	{line: "group delete billing", missing: missing("nope"), wantState: "!billing,"},
	{
		line: "share-group reset jobs --to end --topic orders --allow-new-topics", missing: missing("nope --to end"),
		wantState: "jobs,0",
	},
	{line: "share-group list", missing: missing("nope")},
	{line: "share-group describe jobs", missing: missing("nope")},
	{line: "share-group watch jobs -n 1", missing: missing("nope")},
	{line: "share-group delete-offsets jobs --topic orders", missing: missing("nope --topic orders"), wantState: "!jobs,0"},
	{line: "share-group delete jobs", missing: missing("nope"), wantState: "!jobs,"},
	{line: "txn list", before: openTransactions},
	{line: "txn describe pay", missing: missing("nope")},
	{line: "txn producers orders", missing: missing("nope", "orders -p 9")},
	{line: "txn find-hanging", status: exit.Unhealthy, missing: missing("--topic nope", "--broker 9")},
	{
		line:      "txn commit --topic orders --partition 1 --start-offset 3",
		wantState: ";1,5,5;",
		missing:   missing("--topic nope --partition 0 --start-offset 0"),
	},
	{line: "txn abort --txn-id pay --fence", missing: missing("--txn-id nope --fence"), wantState: "!Ongoing"},
	{
		line: "schema register a $DIR/order.avsc", missing: missing("b $DIR/refund.avsc --reference shop.Order=nope:1"),
		wantState: "^a ",
	},
	{line: "schema list", missing: missing("nope")},
	{line: "schema get a", missing: missing("nope", "a --version 9", "--id 9")},
	{line: "schema check a $DIR/order.avsc", missing: missing("a $DIR/order.avsc --version 9")},
	{line: "schema config a --compatibility FULL", anyName: rules, wantState: "FULL"},
	{line: "schema mode b --set READONLY", anyName: rules, wantState: "mode +READONLY"},
	{line: "schema release", wantState: "!owner +true"},
	{line: "schema adopt", wantState: "owner +true"},
	{line: "schema delete a", missing: missing("nope", "a --version 9"), wantState: "!^a$"},
	{line: "schema copy --from $REGISTRY", before: startOtherRegistry, wantState: "^copied$"},
	{line: "events --since 1h"},
	{line: "check health --http-addr $HTTP"},
	{line: "doctor --only leaderless", anyName: creates},
}

var accessCommands = []commandCase{
	{line: "user create app --generate", anyName: creates, wantState: "app.,"},
	{line: "user list"},
	{line: "user set-password app --generate --iterations 4097", missing: missing("nope --generate"), wantState: "4097"},
	{line: "acl create --allow app --op read --topic orders", anyName: rules, wantState: "Allow"},
	{line: "acl list", anyName: filters},
	{line: "acl check app read topic:orders", anyName: rules},
	{line: "acl delete --principal app", missing: missing("--principal nope"), wantState: "!Allow"},
	{line: "quota set --user app produce=1MiB/s", anyName: rules, wantState: "producer_byte_rate"},
	{line: "quota list", anyName: filters},
	{line: "quota delete --user app", missing: missing("--user nope"), wantState: "!producer_byte_rate"},
	{line: "token create --renewer app", anyName: rules, wantState: "User:CN=app"},
	{line: "token list", anyName: filters},
	{line: "token renew $TOKEN --for 2h", missing: missing("nope")},
	{line: "token expire $TOKEN", missing: missing("nope"), wantState: "!User:CN=app"},
	{
		line: "user revoke app", anyName: "users of certificates and OAuth are not stored",
		wantState: "!User:app",
		before:    func(s *scenarioRun) { s.expect("token create --owner app", 0) },
	},
	{line: "user delete app", missing: missing("nope"), wantState: "!app.,"},
	{line: "check cert", missing: missing("$DIR/nope")},
	{line: "notify test", status: exit.Unhealthy},
}

var backupCommands = []commandCase{
	{line: "backup create"},
	{line: "backup list"},
	{line: "backup status"},
	{line: "backup verify", missing: missing("nope")},
	{line: "store status"},
	{line: "store check"},
	{line: "store claim", noChangeReason: "the cluster owns its object store"},
	{
		line:      "backup restore --topic orders --as copy",
		wantState: "^copy$",
		missing:   missing("--topic nope", "--topic orders --as b --point nope"),
	},
	{line: "backup cancel", before: failRestore, wantState: "!^broken$"},
	{line: "backup delete $BACKUP", missing: missing("nope")},
}

var mirrorCommands = []commandCase{
	{line: "mirror create old --from $SOURCE", missing: missing("new --from-profile nope"), wantState: "^clicks$"},
	{line: "mirror status old --wait", missing: missing("nope")},
	{line: "mirror list"},
	{line: "mirror verify old", missing: missing("nope", "old --topics nope")},
	{line: "mirror alter old --exclude-groups test", missing: missing("nope --topics a"), wantState: "exclude:test"},
	{line: "mirror pause old", missing: missing("nope", "old --topics nope"), wantState: "PAUSED,PAUSED"},
	{line: "mirror resume old", missing: missing("nope", "old --topics nope"), wantState: "!PAUSED"},
	{line: "mirror recover old", missing: missing("nope", "old --topics nope"), noChangeReason: "no partition has failed"},
	{line: "mirror cutover old --topics clicks", missing: missing("nope", "old --topics nope"), wantState: "STOPPED"},
	{line: "mirror failover old --topics orders", missing: missing("nope", "old --topics nope"), wantState: "STOPPED,STOPPED"},
	{line: "mirror back old --topics clicks", missing: missing("nope", "old --topics nope"), wantState: "RETURNED"},
	{line: "mirror back old --topics clicks --cancel", wantState: "!RETURNED"},
	{line: "mirror delete old", missing: missing("nope"), wantState: "!STOPPED"},
}

var brokerCommands = []commandCase{
	{line: "cluster health --wait --brokers 3"},
	{line: "cluster status"},
	{line: "cluster members", missing: missing("9")},
	{line: "cluster raft list"},
	{line: "cluster raft transfer"},
	{line: "broker list", missing: missing("9")},
	{line: "broker describe 2", missing: missing("9")},
	{line: "broker prune 2", missing: missing("9"), noChangeReason: "the broker has set no log aside"},
	{line: "partition dismiss-loss orders", missing: missing("nope"), noChangeReason: "no record is lost"},
	{line: "partition list", missing: missing("nope")},
	{line: "broker drain 2", missing: missing("9"), wantState: "^2,draining"},
	{line: "broker drain 2 --undo", missing: missing("9 --undo"), wantState: "^2,alive"},
	{line: "partition elect orders", missing: missing("nope", "orders:9"), before: awaitHealthy, wantState: "!^1.2 1"},
	{line: "partition rebalance --wait", wantState: "[[ ]4[] ]"},
	{
		line:      "partition reassign orders --to 1,3 --wait",
		wantState: "![[ ]4[] ]",
		missing: missing("nope -r 1", "orders --to 9", "--all --away-from 9",
			"--file $DIR/nowhere.json", "--status nope"),
	},
	{
		line: "cluster decommission 3 --cancel", missing: missing("9 --cancel"), before: beginDecommission,
		wantState: "^3,alive",
	},
	{line: "cluster decommission 3", missing: missing("9", "9 --status"), before: awaitHealthy, wantState: "!^3,"},
	{
		line: "cluster remove 4 --force", missing: missing("9"), before: func(s *scenarioRun) { s.cluster.Broker(4).Stop() },
		wantState: "!^4,",
	},
}

var fileCommands = []commandCase{
	{line: "version"},
	{line: "explain error 3", missing: missing("999")},
	{line: "explain api 0", missing: missing("nope")},
	{line: "explain config retention.ms", missing: missing("nope")},
	{line: "config explain retention.ms", missing: missing("nope")},
	{line: "config validate $DIR/server.properties", anyName: "a file that cannot be read would not start a broker"},
	{line: "profile add a -b $NOBODY", anyName: creates, wantState: "profiles.yaml"},
	{line: "profile add b -b $NOBODY"},
	{line: "profile use b", missing: missing("nope")},
	{line: "profile list"},
	{line: "profile current"},
	{line: "profile delete b", missing: missing("nope")},
	{line: "cluster certs k1 --client app --dir $DIR/certs", anyName: creates, wantState: "clients/app.pem"},
	{line: "cluster rotate ca add --force --dir $DIR/certs", anyName: "its arguments are keywords"},
	{line: "user create admin --data $DIR/new --generate --password-file $DIR/admin.pw", wantState: "admin.pw"},
	{line: "cluster setup k1=a --settings $DIR/cluster.properties --dir $DIR/cluster", anyName: creates, wantState: "k1/store.key"},
	{line: "storage verify $DIR/data", missing: missing("$DIR/nope")},
	{line: "storage repair $DIR/data", missing: missing("$DIR/nope"), before: corruptLog},
	{line: "storage import $KAFKA --data $DIR/imported", missing: missing("$DIR/nope"), wantState: "/imported/"},
	{line: "cluster recover --data $DIR/data", missing: missing("--data $DIR/nope")},
}

// scenarioRun is a running scenario.
type scenarioRun struct {
	harness
	dir           string
	cluster       *karsttest.Cluster
	vars          map[string]func() string
	stateCommands []string // the commands whose output is the state, with the files in dir
}

func (s *scenarioRun) set(name, value string) { s.vars[name] = func() string { return value } }

func (s *scenarioRun) run(line string) (stdout, stderr string, status int) {
	session, out, errOut := clitest.NewSession("", map[string]string{
		"KCTL_BOOTSTRAP_SERVER": s.addr, "KCTL_COMMAND_CONFIG": s.config, "KCTL_CONFIG": s.dir + "/profiles.yaml",
	})
	argv := strings.Fields(line)
	for i, word := range argv {
		argv[i] = os.Expand(word, func(name string) string { return s.vars[name]() })
	}
	ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
	defer cancel()
	status = session.ReportError(run(ctx, session, argv))
	return out.String(), errOut.String(), status
}

// wantJSON runs a command line with -o json, and aborts the scenario unless the command exits with
// the given status and prints JSON.
func (s *scenarioRun) wantJSON(line string, want int) (stdout, stderr string) {
	s.Helper()
	stdout, stderr, status := s.run(line + " -o json")
	if status != want || !json.Valid([]byte(stdout)) {
		s.Fatalf("kctl %s -o json: status %d, want %d and JSON:\n%s%s", line, status, want, stdout, stderr)
	}
	return stdout, stderr
}

func (s *scenarioRun) state() (lines []string) {
	for _, line := range s.stateCommands {
		stdout, stderr, status := s.run(line)
		if status != exit.OK && status != exit.NotFound {
			s.Fatalf("kctl %s: status %d, %s", line, status, stderr)
		}
		lines = append(lines, line+":\n"+stdout)
	}
	s.check(filepath.WalkDir(s.dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			lines = append(lines, path)
			return err
		}
		data, err := os.ReadFile(path)
		lines = append(lines, fmt.Sprintf("%s %x", path, sha256.Sum256(data)))
		return err
	}))
	return lines
}

func (s *scenarioRun) runCase(u commandCase) {
	if u.before != nil {
		u.before(s)
	}
	name, command := commandOf(s.T, u.line)
	for _, arguments := range u.missing {
		s.wantNotFound(name + " " + arguments)
	}
	if cmdline.KindOf(command) == cmdline.KindReadOnly {
		s.wantJSON(u.line, u.status)
		return
	}
	before, history := s.state(), s.changes(u, command)
	for _, arguments := range u.missing {
		s.wantNotFound(name + " " + arguments + " --dry-run")
		s.wantNotFound(name + " " + arguments + " --yes")
	}
	stdout, stderr := s.wantJSON(u.line+" --dry-run", exit.OK)
	if strings.Contains(stdout, `"done"`) || strings.TrimSpace(stdout+stderr) == "[]" {
		s.Errorf("kctl %s --dry-run does not say what it would do:\n%s%s", u.line, stdout, stderr)
	}
	if cmdline.KindOf(command) == cmdline.KindDryRunByDefault {
		s.wantJSON(u.line, exit.OK)
	}
	if d := cmp.Diff(before, s.state()); d != "" {
		s.Fatalf("kctl %s --dry-run has changed something:\n%s", u.line, d)
	}
	if !strings.Contains(stderr, "dry run: nothing changed") && u.noChangeReason == "" && !strings.HasPrefix(name, "storage ") {
		s.Errorf("kctl %s --dry-run has not come through cmdline.RunChange:\n%s", u.line, stderr)
	}
	if logged := newLines(history, s.changes(u, command)); len(logged) > 0 {
		s.Errorf("kctl %s has failed or was a dry run, but the history has %q", u.line, logged)
	}
	s.wantJSON(u.line+" --yes", exit.OK)
	logged := newLines(history, s.changes(u, command))
	if history != nil && u.noChangeReason == "" && len(logged) == 0 {
		s.Errorf("kctl %s is done, but is not in the history", u.line)
	}
	after := s.state()
	pattern, gone := strings.CutPrefix(u.wantState, "!")
	shows := func(state []string) bool {
		return slices.ContainsFunc(state, regexp.MustCompile("(?m)"+pattern).MatchString) != gone
	}
	if u.noChangeReason == "" && slices.Equal(before, after) || u.wantState != "" && (shows(before) || !shows(after)) {
		s.Errorf("kctl %s is done, but a new client does not see %q as its effect:\n%s", u.line, u.wantState,
			cmp.Diff(before, after))
	}
}

// changes returns the changes in the history, or nil for a command that works on files.
func (s *scenarioRun) changes(u commandCase, command *cli.Command) []string {
	connects := slices.ContainsFunc(command.Flags, func(f cli.Flag) bool { return slices.Contains(f.Names(), "b") })
	if !connects || strings.Contains(u.line, "--data") || strings.Contains(u.line, "--dir") ||
		strings.HasPrefix(u.line, "profile ") {
		return nil
	}
	stdout, stderr, status := s.run("events -o go={{if(.user)}}{{.id}},{{.text}}{{end}}")
	if status != exit.OK {
		s.Fatalf("kctl events: status %d: %s", status, stderr)
	}
	return strings.Split(stdout, "\n")
}

func newLines(before, after []string) []string {
	return slices.DeleteFunc(after, func(line string) bool { return slices.Contains(before, line) })
}

func (s *scenarioRun) wantNotFound(line string) {
	s.Helper()
	if stdout, stderr, status := s.run(line); status != exit.NotFound {
		s.Errorf("kctl %s: status %d, want 3\n%s%s", line, status, stdout, stderr)
	}
}

var sharedTree = sync.OnceValue(testTree)

func commandOf(t *testing.T, line string) (name string, command *cli.Command) {
	inv, err := cmdline.Parse(sharedTree(), strings.Fields(line))
	if err != nil {
		t.Fatalf("kctl %s: %v", line, err)
	}
	return strings.Join(inv.CommandNames(), " "), inv.LeafCommand()
}

// takesNames reports whether a command has arguments, or a flag that names something in a cluster.
func takesNames(c *cli.Command) bool {
	return c.ArgsUsage != "" || slices.ContainsFunc(c.Flags, func(f cli.Flag) bool {
		return slices.Contains(strings.Fields("topic topics group broker txn-id user owner point"), f.Names()[0])
	})
}

func TestEveryCommandHasAKindAndATestCase(t *testing.T) {
	hasRow, hasMissing := map[string]bool{}, map[string]bool{}
	for _, sc := range scenarios {
		for _, u := range sc.uses {
			name, _ := commandOf(t, u.line)
			hasRow[name], hasMissing[name] = true, hasMissing[name] || u.missing != nil || u.anyName != ""
		}
	}
	for _, p := range leafPaths(testTree(), nil) {
		name, kind := strings.Join(p.names, " "), cmdline.KindOf(p.leaf)
		has := func(flag string) bool { return cmdline.FindFlag(p.leaf.Flags, flag) != nil }
		changes := slices.Contains([]cmdline.CommandKind{cmdline.KindMutating, cmdline.KindDestructive, cmdline.KindDryRunByDefault}, kind)
		switch {
		case kind == cmdline.KindSpecial:
			if specialCommands[name].why == "" && !strings.HasPrefix(name, "kafka-") { // these keep Kafka's flags
				t.Errorf("kctl %s has rules of its own, but no reason for that", name)
			}
		case !changes && kind != cmdline.KindReadOnly:
			t.Errorf("kctl %s declares no cmdline.Kind", name)
		case !hasRow[name]:
			t.Errorf("kctl %s has no row in a scene", name)
		case takesNames(p.leaf) && !hasMissing[name]:
			t.Errorf("kctl %s takes names, but no row tries one that does not exist", name)
		case has("dry-run") != changes || has("yes") != changes || has("wait") != has("no-wait"):
			t.Errorf("kctl %s has other flags than its kind", name)
		}
	}
}

// Kafka's tools keep Kafka's flags, and serve and storage work on the files of a stopped broker.
func TestOnlyRunChangeHandlesDryRunAndConfirmation(t *testing.T) {
	files, err := filepath.Glob("internal/*/*.go")
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	own, exempt := regexp.MustCompile(`\("dry-run"\)|\.Confirm\(c,`), strings.Fields("cmdline kafkatools servecmd storagecmd")
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil || own.Match(text) && !slices.Contains(exempt, filepath.Base(filepath.Dir(file))) {
			t.Errorf("%s does the work of cmdline.RunChange (%v)", file, err)
		}
	}
}

func TestCommandsFollowConventions(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	for _, sc := range scenarios {
		t.Run(sc.name, func(t *testing.T) {
			t.Parallel()
			s := &scenarioRun{T: t, dir: t.TempDir(), vars: map[string]func() string{}}
			s.set("DIR", s.dir)
			archive, err := txtar.ParseFile("testdata/examples.txtar")
			s.check(err)
			s.check(txtar.Write(archive, s.dir))
			sc.start(s)
			for _, u := range sc.uses {
				s.runCase(u)
			}
		})
	}
}

func TestWaitFlagsAreConsistentAcrossCommands(t *testing.T) {
	for line, want := range map[string]string{
		"topic create t":                  "true false",
		"topic create t --wait":           "true false",
		"topic create t --no-wait":        "false true",
		"topic create t --wait=false":     "false true",
		"cluster health --wait":           "true false",
		"cluster health --no-wait":        "false true",
		"cluster decommission 1 --detach": "false true",
		"mirror verify m --wait 1m":       "1m false",
		"mirror verify m --no-wait":       "0s true",

		"topic create t --wait --no-wait":        "cannot be used",
		"cluster decommission 1 --wait --detach": "cannot be used",
		"mirror verify m --wait 1m --no-wait":    "cannot be used",
	} {
		inv, err := cmdline.Parse(testTree(), strings.Fields(line))
		if err != nil {
			t.Fatal(err)
		}
		c, err := inv.Context(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		c.Command.Action = func(c *cli.Context) error {
			return fmt.Errorf("%s %s", c.String("wait"), c.String("no-wait"))
		}
		if got := cmdline.Run(c).Error(); !strings.Contains(got, want) {
			t.Errorf("kctl %s: %s, want %s", line, got, want)
		}
	}
}

// A script that sets KCTL_OUTPUT for its lists still compares the sentences of other commands.
func TestTextOutputIgnoresKctlOutputVariable(t *testing.T) {
	dir := t.TempDir()
	must(t, "", "cluster", "certs", "k1", "--dir", dir)
	s, out, _ := clitest.NewSession("", map[string]string{"KCTL_OUTPUT": "json"})
	status := s.ReportError(run(t.Context(), s, []string{"check", "cert", dir + "/ca.pem"}))
	if status != exit.OK || !strings.HasPrefix(out.String(), "OK: ") {
		t.Errorf("status %d, %s", status, out)
	}
}

func TestDryRunsFailWhereTheChangeWould(t *testing.T) {
	dir := t.TempDir()
	must(t, "", "cluster", "certs", "k1", "--dir", dir)
	if err := os.MkdirAll(dir+"/log/orders-0", 0o700); err != nil {
		t.Fatal(err)
	}
	for line, want := range map[string]string{
		"cluster certs k2 --valid 9000d --dir DIR":                       "the certificate authority expires",
		"user create a --data DIR --generate --password-file DIR/ca.pem": "exists",
		"user create a --data DIR --password-file DIR/nope":              "no such file",
		"storage import --data DIR " + kafkaLogDir(t):                    "is not empty",
	} {
		_, stderr, status := execute(t, "", strings.Fields(strings.ReplaceAll(line, "DIR", dir)+" --dry-run")...)
		if status == exit.OK || !strings.Contains(stderr, want) {
			t.Errorf("kctl %s --dry-run: status %d, %s", line, status, stderr)
		}
	}
}

func (s *scenarioRun) write(name, text string) {
	s.check(os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600))
}

func startRecords(s *scenarioRun) {
	b := karsttest.Start(s.T, withFastGroups(karsttest.Topic("orders", 2),
		karsttest.Setting("karst.http.addr", "127.0.0.1:0"),
		karsttest.Setting("auto.create.topics.enable", "false"), karsttest.Setting("karst.delete.grace", "1d"),
		karsttest.Setting("transaction.partition.verification.enable", "false"), // for a transaction that hangs
		karsttest.Setting("share.coordinator.state.topic.num.partitions", "1"))...)
	s.harness = newHarness(s.T, b.Bootstrap()[0])
	s.set("HTTP", b.Broker().HTTPAddr())
	s.fill("orders", "v", 3, 3)
	s.commit("billing", "orders", 1, 1)
	s.write("offsets.csv", "orders,0,2\n")
	s.write("nowhere.csv", "nope,0,2\n")
	s.stateCommands = []string{
		"topic list --regex orders|fresh -o go={{.name}},{{.partitions}}", "config list",
		"topic describe orders -o go={{range(.partition_details)}}{{.start}},{{.stable_end}},{{.end}};{{end}}",
		"group list -o go={{.group}},{{.lag}}", "txn list -o go={{.state}},{{.producer_epoch}}",
		"schema list --deleted", "schema list -o name", "schema config a", "schema mode b",
	}
	for name, c := range specialCommands {
		if c.missing != "" {
			s.wantNotFound(name + " " + c.missing)
		}
	}
}

func startOtherRegistry(s *scenarioRun) {
	b := karsttest.Start(s.T, karsttest.Setting("karst.http.addr", "127.0.0.1:0"),
		karsttest.Setting("karst.console", "true"))
	newHarness(s.T, b.Bootstrap()[0]).expect("schema register copied "+s.dir+"/order.avsc", 0)
	s.set("REGISTRY", "http://"+b.Broker().HTTPAddr()+"/registry")
}

// openTransactions leaves one open in orders-0, and one that hangs in orders-1.
func openTransactions(s *scenarioRun) {
	cl := s.client(kgo.TransactionalID("pay"), kgo.TransactionTimeout(15*time.Minute))
	s.check(cl.BeginTransaction())
	s.check(cl.ProduceSync(s.Context(), &kgo.Record{Topic: "orders"}).FirstErr())
	startHangingTxn(s.T, s.addr, "orders", 1)
}

func startAccess(s *scenarioRun) {
	secured := startSecured(s.T, s.TempDir())
	s.harness = secured.on("SSL", "ssl.keystore.location="+secured.certs+"/clients/app.pem")
	s.vars["TOKEN"] = func() string { return strings.TrimSpace(s.expect("token list -o name", 0)) }
	s.stateCommands = []string{"user list -o json", "acl list", "quota list", "token list"}
}

func startBackups(s *scenarioRun) {
	store := s.TempDir()
	b := karsttest.Start(s.T, append(withStore(inDirectory(store)), karsttest.Topic("orders", 1))...)
	s.harness = newHarness(s.T, b.Bootstrap()[0])
	s.fill("orders", "v", 3)
	s.set("STORE", store)
	s.vars["BACKUP"] = func() string { return strings.Fields(s.expect("backup list -o name", 0))[0] }
	s.backUp()
	s.stateCommands = []string{"backup list -o name", "topic list -o name"}
}

func failRestore(s *scenarioRun) {
	dataObjects, err := filepath.Glob(filepath.Join(s.vars["STORE"](), "topics", "*", "0", "*.piece"))
	s.check(err)
	for _, dataObject := range dataObjects {
		s.check(os.Truncate(dataObject, 0))
	}
	s.expect("backup restore --topic orders --as broken", exit.Failed)
}

func startMirror(s *scenarioRun) {
	pair := startMirrorPair(s.T, karsttest.Topic("clicks", 1), karsttest.Topic("orders", 1))
	pair.source.fill("clicks", "v", 3)
	s.harness = pair.harness
	s.set("SOURCE", pair.source.addr)
	s.stateCommands = []string{
		"topic list -o name", "mirror status old -o go={{.settings}}{{range(.topics)}}{{.state}},{{end}}",
	}
}

func startBrokers(s *scenarioRun) {
	s.cluster = karsttest.StartCluster(s.T, 4, karsttest.Setting("auto.leader.rebalance.enable", "false"))
	s.harness = newHarness(s.T, s.cluster.Bootstrap()[0])
	s.expect("topic create orders --assignments 0:2,1;1:2,1;2:2,1;3:2,1", 0)
	s.write("nowhere.json", `{"partitions":[{"topic":"orders","partition":0,"replicas":[9]}]}`)
	s.stateCommands = []string{
		"cluster status -o go={{.id}},{{.controller}}", "cluster members 2 -o go={{.id}},{{.state}}",
		"cluster members 3 -o go={{.id}},{{.state}}",
		"partition list -o go={{.leader}}{{.replicas}}{{.adding}}",
	}
}

func awaitHealthy(s *scenarioRun) { s.expect("cluster health --wait", 0) }

// beginDecommission starts reassignments that the throttle keeps from finishing.
func beginDecommission(s *scenarioRun) {
	s.fill("orders", strings.Repeat("v", 500<<10), 4, 4, 4, 4)
	s.expect("cluster decommission 3 --throttle 1KiB/s --detach --yes", 0, "moving")
}

func startFiles(s *scenarioRun) {
	b := karsttest.Start(s.T, karsttest.OnDisk(s.dir+"/data"), karsttest.Topic("orders", 1))
	s.harness = newHarness(s.T, b.Bootstrap()[0])
	s.fill("orders", "v", 3)
	s.cl.Close()
	b.Stop()
	s.set("NOBODY", s.addr)
	s.set("KAFKA", kafkaLogDir(s.T))
}

func corruptLog(s *scenarioRun) {
	path := s.dir + "/data/log/orders-0/00000000000000000000.log"
	data, err := os.ReadFile(path)
	s.check(err)
	data[len(data)-1]++
	s.check(os.WriteFile(path, data, 0o600))
}
