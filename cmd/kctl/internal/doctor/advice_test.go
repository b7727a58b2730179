package doctor

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// An untested fix cannot be trusted. So each finding either has a test that applies its fix to
// broker processes (package test/e2e/doctorfixes), or is in one of the two lists below.

// noCommand lists the findings whose fix contains no kctl command that changes anything, with what
// the user does instead.
var noCommand = map[string]string{
	"no-controller":         "start the voters; TestOperationsPage runs the page on a lost quorum",
	"voters-missing":        "wait",
	"broker-impaired":       "repair the network, the disk or the machine",
	"link-impaired":         "repair the network",
	"leader-cut-off":        "repair the network",
	"gossip-unreachable":    "change the firewall",
	"broker-crashing":       "read the broker's log",
	"broker-silent":         "read the broker's log",
	"replicas-offline":      "follow the finding about the directory or the log",
	"metadata-stalled":      "repair the disk",
	"metadata-lag":          "repair the disk or the network",
	"cluster-level":         "install the new release",
	"notify-differs":        "copy the address from another broker, and restart",
	"no-notifications":      "get an address from a chat or a monitoring service, and restart",
	"crl-outdated":          "get the list from its authority",
	"listener-unusable":     "choose a host name and restart",
	"disk-size-unknown":     "watch the disk by other means; the finding stays",
	"background-failing":    "remove the cause that the evidence names; package test/e2e/taskfailures does",
	"memory-over-limit":     "raise the limit, or delete what the user can do without",
	"registry-full":         "raise the limit, or choose the subjects to delete; package test/e2e/taskfailures does",
	"replica-ahead":         "stop the leader, if it does not hand over",
	"several-clusters":      "move data directories; TestAccidentallySplitClusterIsReportedAndFixed does",
	"broker-alone":          "move data directories; TestAccidentallySplitClusterIsReportedAndFixed does",
	"foreign-cluster":       "move data directories; TestAccidentallySplitClusterIsReportedAndFixed does",
	"listener-loopback":     "choose an address and restart",
	"not-checked":           "remove the cause that the evidence names",
	"groups-left-out":       "wait until unused groups expire, or add brokers",
	"balance-paused":        "wait",
	"mirror-stalled":        "remove the cause at the source",
	"mirror-behind":         "wait, or choose a higher limit",
	"mirror-missed-records": "change the source; the count stays",
	"mirror-rights-missing": "grant the rights at the source",
	"mirror-token-url":      "decide whether the URL is trusted, and restart",
	"mirror-incomplete":     "read the list, and choose passwords for the users in it",
	"upload-failing":        "repair the store",
	"upload-behind":         "choose a higher limit, or repair the network",
	"archive-unchecked":     "repair the store",
	"sweep-failing":         "repair the store",
	"token-unverified":      "configure the identity provider and restart",
	"group-acls-ignored":    "configure the identity provider and restart",
	"allow-everyone":        "decide who needs which right",
	"security-unknown":      "log in as another user",
	"listener-unreachable":  "choose an address, or change the firewall",
	"clock-skew":            "run a time service",
	"data-outside-volume":   "copy the data into a volume, and make the container again",
	"file-system":           "move the data, or mount it otherwise",
	"slow-sync":             "use another disk",
	"check-yourself":        "go through the checklist; the finding stays",
}

// notTried lists the findings whose fix contains a command that no test runs, with the reason.
var notTried = map[string]string{
	"backup-differs":      "only brokers of earlier releases cause it; settings-differ has the same command",
	"requests-failing":    "the user removes the cause; the command in its rule is that of clients-refused",
	"connections-refused": "the user corrects the client; the command in its rule is that of clients-refused",
	"dir-offline":         "the user repairs the disk; the commands in its rule are those of dir-full",
	"dir-stalled":         "the user repairs the disk; the commands in its rule are those of dir-full",
	"mirror-filter-unresolved": "only an earlier release stores such a filter; the command is that of " +
		"mirror-topic-uncopied",
	"requests-denied":  "it needs authenticated clients; TestDeniedRequestIsListedUntilItsACLIsGranted runs its commands",
	"dropped-early":    "it takes minutes; TestExactlyOnceDuringEviction runs its command",
	"group-stopped":    "it takes minutes; TestDeadConsumersOfEveryGroupTypeAreDetectedAfterRestart deletes such groups",
	"descriptor-limit": "raising a hard limit needs a privilege that tests lack",
	"map-count":        "sysctl would change the machine that runs the tests",
	"swap":             "sysctl would change the machine that runs the tests",
}

const repository = "../../../.."

func TestEveryFindingFixIsTestedOrExempt(t *testing.T) {
	ids := FindingIDs()
	followed := followedFindings(t)
	for _, id := range ids {
		switch listed := noCommand[id] + notTried[id]; {
		case followed[id] == "" && listed == "":
			t.Errorf("no test calls ApplyDoctorFix(%q); docs/development.md explains how to add a finding", id)
		case followed[id] != "" && listed != "":
			t.Errorf("%s follows the advice of %s: take it out of the exceptions", followed[id], id)
		}
	}
	for _, id := range slices.Concat(slices.Collect(maps.Keys(noCommand)), slices.Collect(maps.Keys(notTried))) {
		if !slices.Contains(ids, id) {
			t.Errorf("there is no finding %s: take it out of the exceptions", id)
		}
	}
}

func TestExemptFindingsSuggestNoMutatingCommand(t *testing.T) {
	rules := readRules(t, repository+"/internal/ops/health", ".")
	for id := range noCommand {
		if commands, found := rules.changingCommands(id); !found {
			t.Errorf("the rule of %s is not found in the source", id)
		} else if len(commands) > 0 {
			t.Errorf("the fix of %s has %q: follow it in a test, or add a command that only reads to onlyReads", id, commands)
		}
	}
	// The search must reach a rule's own texts, its constants and the functions that it calls.
	for id, want := range map[string]string{
		"unclean-elections": "kctl config set", "store-halted": "kctl store claim", "mirror-failed": "kctl mirror failover",
	} {
		if commands, _ := rules.changingCommands(id); !slices.Contains(commands, want) {
			t.Errorf("%s: found %q, want %q", id, commands, want)
		}
	}
}

// followedFindings maps each id that a test passes to ApplyDoctorFix or ApplyDoctorFixWith to that file.
func followedFindings(t *testing.T) map[string]string {
	followed, tree := map[string]string{}, os.DirFS(repository)
	err := fs.WalkDir(tree, "test", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, "_test.go") {
			return err
		}
		text, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for n := range ast.Preorder(file) {
			if call, ok := n.(*ast.CallExpr); ok && len(call.Args) > 0 {
				if method, ok := call.Fun.(*ast.SelectorExpr); ok && strings.HasPrefix(method.Sel.Name, "ApplyDoctorFix") {
					followed[stringOf(call.Args[0])] = name
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return followed
}

// stringOf is the value of a string literal, and empty for any other node.
func stringOf(n ast.Node) string {
	literal, ok := n.(*ast.BasicLit)
	if !ok {
		return ""
	}
	text, _ := strconv.Unquote(literal.Value) // empty for a number
	return text
}

// rules is an index of the source code of the checks.
type rules struct {
	rows     map[string][]ast.Node // literals and calls, by the string or the name that they begin with
	declared map[string][]ast.Node // functions, methods, constants and variables, by name
}

func readRules(t *testing.T, dirs ...string) rules {
	r := rules{map[string][]ast.Node{}, map[string][]ast.Node{}}
	for _, dir := range dirs {
		entries, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			if !strings.HasSuffix(e.Name(), ".go") || strings.HasSuffix(e.Name(), "_test.go") {
				continue
			}
			file, err := parser.ParseFile(token.NewFileSet(), dir+"/"+e.Name(), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			r.add(file)
		}
	}
	return r
}

func (r rules) add(file *ast.File) {
	for n := range ast.Preorder(file) {
		var parts []ast.Expr
		switch n := n.(type) {
		case *ast.FuncDecl:
			r.declared[n.Name.Name] = append(r.declared[n.Name.Name], n)
		case *ast.ValueSpec:
			for i, value := range n.Values {
				r.declared[n.Names[i].Name] = append(r.declared[n.Names[i].Name], value)
			}
		case *ast.CompositeLit:
			parts = n.Elts
		case *ast.CallExpr:
			parts = n.Args
		}
		if len(parts) >= 3 { // the id, the description and the rule
			id := stringOf(parts[0])
			if name, ok := parts[0].(*ast.Ident); ok {
				id = name.Name
			}
			r.rows[id] = append(r.rows[id], n)
		}
	}
}

var (
	mentioned = regexp.MustCompile(`kctl [a-z-]+( [a-z-]+)?`)
	onlyReads = regexp.MustCompile(`^kctl (doctor|metrics rules|\S+ (list|status|describe|check|health|raft)$)`)
)

// changingCommands lists the kctl commands, other than read-only ones, in the strings of a check's
// definition and of everything that it refers to. It resolves references by name only, so it may
// find too many.
func (r rules) changingCommands(id string) (commands []string, found bool) {
	// In a rule, Command is that of humanize, and not the command of this package.
	todo, seen := slices.Clone(r.rows[id]), map[string]bool{"Command": true}
	for name, values := range r.declared { // a row may begin with a constant for its id
		if stringOf(values[0]) == id {
			todo = append(todo, r.rows[name]...)
		}
	}
	for i := 0; i < len(todo); i++ {
		for n := range ast.Preorder(todo[i]) {
			if name, ok := n.(*ast.Ident); ok && !seen[name.Name] {
				seen[name.Name], todo = true, append(todo, r.declared[name.Name]...)
			}
			commands = append(commands, mentioned.FindAllString(stringOf(n), -1)...)
		}
	}
	return slices.DeleteFunc(commands, onlyReads.MatchString), len(todo) > 0
}
