package main

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/urfave/cli/v2"
	"pgregory.net/rapid"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
)

// execute runs a command line in this process and returns what it printed and its exit status.
func execute(t *testing.T, stdin string, argv ...string) (stdout, stderr string, status int) {
	t.Helper()
	s, out, errOut := clitest.NewSession(stdin, nil)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute) // a command that hangs fails only its test
	defer cancel()
	status = s.ReportError(run(ctx, s, argv))
	return out.String(), errOut.String(), status
}

func testTree() []*cli.Command {
	s, _, _ := clitest.NewSession("", nil)
	return commands(s)
}

func TestFlagsMayAppearAnywhere(t *testing.T) {
	tree := testTree()
	want := cmdline.Invocation{
		Flags: []cmdline.FlagValue{
			{Name: "partitions", Value: "3"},
			{Name: "config", Value: "a=b"},
			{Name: "if-not-exists", Value: "true"},
			{Name: "bootstrap-server", Value: "h:1"},
		},
		Args: []string{"t"},
	}
	for _, line := range []string{
		"topic create t -p 3 -c a=b --if-not-exists -b h:1",
		"topic create -p 3 -c a=b --if-not-exists -b h:1 t",
		"topic create -p 3 t -c a=b --if-not-exists -b h:1",
		"-p 3 topic -c a=b --if-not-exists create -b h:1 t",
		"topic create --partitions=3 --config=a=b -if-not-exists --bootstrap-server h:1 -- t",
		"topic create -p3 -ca=b --if-not-exists=true -bh:1 t",
	} {
		got, err := cmdline.Parse(tree, strings.Fields(line))
		if err != nil {
			t.Errorf("%s: %v", line, err)
			continue
		}
		if d := cmp.Diff([]string{"topic", "create"}, got.CommandNames()); d != "" {
			t.Errorf("%s: %s", line, d)
		}
		if d := cmp.Diff(want, got, cmp.AllowUnexported(cmdline.Invocation{}, cmdline.FlagValue{}),
			cmp.FilterPath(func(p cmp.Path) bool { return p.String() == "Path" }, cmp.Ignore())); d != "" {
			t.Errorf("%s: %s", line, d)
		}
	}
}

// Moving flags among the words of a command line must not change the result, for any command.
func TestFlagPositionDoesNotAffectParsing(t *testing.T) {
	tree := testTree()
	paths := leafPaths(tree, nil)
	rapid.Check(t, func(t *rapid.T) {
		path := rapid.SampledFrom(paths).Draw(t, "command")
		words := slices.Clone(path.names)
		if len(path.names) > 0 {
			words = append(words, rapid.SliceOfN(rapid.StringMatching(`[a-z0-9.]{1,5}`), 0, 3).Draw(t, "args")...)
		}
		var groups [][]string
		for range rapid.IntRange(0, 4).Draw(t, "flags") {
			groups = append(groups, drawFlag(t, path.leaf))
		}
		// The flags keep their order and so do the words; only how they are mixed differs.
		mixed := mix(t, words, groups)
		plain, err := cmdline.Parse(tree, slices.Concat(words, slices.Concat(groups...)))
		if err != nil {
			t.Fatalf("%q: %v", words, err)
		}
		got, err := cmdline.Parse(tree, mixed)
		if err != nil {
			t.Fatalf("%q: %v", mixed, err)
		}
		if d := cmp.Diff(plain.Argv(), got.Argv()); d != "" {
			t.Fatalf("%q: %s", mixed, d)
		}
	})
}

func drawFlag(t *rapid.T, leaf *cli.Command) []string {
	if len(leaf.Flags) == 0 {
		return nil
	}
	f := rapid.SampledFrom(leaf.Flags).Draw(t, "flag")
	name := rapid.SampledFrom(f.Names()).Draw(t, "name")
	dash := "--"
	if len(name) == 1 {
		dash = "-"
	}
	if !cmdline.FlagTakesValue(f) {
		return []string{dash + name}
	}
	value := rapid.StringMatching(`-?[a-z0-9=:,/ ]{1,6}`).Draw(t, "value")
	if rapid.Bool().Draw(t, "joined") {
		return []string{dash + name + "=" + value}
	}
	return []string{dash + name, value}
}

func mix(t *rapid.T, words []string, groups [][]string) []string {
	var out []string
	for len(words)+len(groups) > 0 {
		if len(groups) == 0 || len(words) > 0 && rapid.Bool().Draw(t, "word") {
			out, words = append(out, words[0]), words[1:]
		} else {
			out, groups = append(out, groups[0]...), groups[1:]
		}
	}
	return out
}

type leafPath struct {
	names []string
	leaf  *cli.Command
}

func leafPaths(tree []*cli.Command, above []string) []leafPath {
	var out []leafPath
	for _, c := range tree {
		names := append(slices.Clone(above), c.Name)
		if len(c.Subcommands) == 0 {
			out = append(out, leafPath{names, c})
		}
		out = append(out, leafPaths(c.Subcommands, names)...)
	}
	return out
}

func TestAmbiguousFlagsBeforeTheCommandAreResolved(t *testing.T) {
	tree := testTree()
	for line, want := range map[string]string{
		"--partitions topic describe t":          "kctl topic describe --partitions=true -- t",
		"--partitions 3 topic create t":          "kctl topic create --partitions=3 -- t",
		"-p 3 produce t":                         "kctl produce --partition=3 -- t",
		"-p 3 consume t":                         "kctl consume --partitions=3 -- t",
		"--records log dump t":                   "kctl log dump --records=true -- t",
		"bench --records 5 -b h:1 produce t":     "kctl bench produce --records=5 --bootstrap-server=h:1 -- t",
		"topic -y --partitions describe t -o id": "",

		"--version --partitions 3 kafka-get-offsets": "kctl kafka-get-offsets --version=true --partitions=3",
	} {
		inv, err := cmdline.Parse(tree, strings.Fields(line))
		if got := strings.Join(inv.Argv(), " "); (err == nil) != (want != "") || err == nil && got != want {
			t.Errorf("%s: %s, %v", line, got, err)
		}
	}
}

func TestInvalidCommandLinesAreUsageErrors(t *testing.T) {
	for _, tt := range []struct{ line, want string }{
		{"topic create t --partition 3", "did you mean --partitions?"},
		{"topic list --outptu json", "did you mean --output?"},
		{"topc list", "did you mean topic?"},
		{"topic crate t", "did you mean create?"},
		{"--partitions 3 topic crate t", "did you mean create?"},
		{"--partitions 3 topic list", "unknown flag --partitions for list"},
		{"topic create t -p", "flag -p requires a value"},
		{"topic create t -p x", "invalid value"},
		{"topic list --yes", "unknown flag --yes"},
		{"topic", "topic requires a subcommand"},
		{"topic create", "missing topic"},
		{"topic list -o jsno", "did you mean json?"},
		{"consume", "specify either topics or --regex"},
		{"consume t -s 1x", "invalid position"},
		{"config get tpic x", "did you mean topic?"},
		{"version --no-such", "unknown flag --no-such"},
	} {
		_, stderr, status := execute(t, "", strings.Fields(tt.line)...)
		if status != exit.Usage || !strings.Contains(stderr, tt.want) {
			t.Errorf("kctl %s: status %d, %q; want %d and %q", tt.line, status, stderr, exit.Usage, tt.want)
		}
	}
}

func TestArgumentsAfterDoubleDashAreNotFlags(t *testing.T) {
	inv, err := cmdline.Parse(testTree(), []string{"produce", "-k", "--", "--", "--weird"})
	if err != nil {
		t.Fatal(err)
	}
	if inv.FlagValue("key") != "--" || !slices.Equal(inv.Args, []string{"--weird"}) {
		t.Errorf("key %q, args %q", inv.FlagValue("key"), inv.Args)
	}
}

func TestHelpShowsExamplesOfEveryCommand(t *testing.T) {
	for _, p := range leafPaths(testTree(), nil) {
		_, examples := cmdline.SplitDescription(p.leaf)
		if len(examples) < 2 || len(examples) > 4 {
			t.Errorf("kctl %s has %d examples, want 2 to 4", strings.Join(p.names, " "), len(examples))
		}
		for _, argv := range [][]string{append(slices.Clone(p.names), "--help"), append([]string{"help"}, p.names...)} {
			stdout, _, status := execute(t, "", argv...)
			if status != 0 || !strings.Contains(stdout, cmdline.ExamplesHeading) {
				t.Errorf("kctl %s: status %d, %q", strings.Join(argv, " "), status, stdout)
			}
		}
	}
}

// TestExamplesParse runs every help example through the parser, up to the first shell operator.
func TestExamplesParse(t *testing.T) {
	tree := testTree()
	for _, p := range leafPaths(tree, nil) {
		_, examples := cmdline.SplitDescription(p.leaf)
		for _, e := range examples {
			for _, argv := range kctlCalls(t, e) {
				if inv, err := cmdline.Parse(tree, argv); err != nil || inv.LeafCommand() == nil || len(inv.LeafCommand().Subcommands) > 0 {
					t.Errorf("%s: %v", e, err)
				}
			}
		}
	}
}

// kctlCalls extracts the kctl invocations from a shell command line.
func kctlCalls(t *testing.T, line string) (calls [][]string) {
	t.Helper()
	var words []string
	var word strings.Builder
	inWord, quote := false, rune(0)
	end := func() {
		if inWord {
			words = append(words, word.String())
			word.Reset()
			inWord = false
		}
	}
	if before, call, found := strings.Cut(line, `"$(kctl `); found { // substitutions also run inside quotes
		line = before + "(kctl " + strings.Replace(call, `)"`, ")", 1)
	}
	for _, r := range line + " ;" {
		switch {
		case quote != 0 && r == quote:
			quote = 0
		case quote != 0:
			word.WriteRune(r)
		case r == '\'' || r == '"':
			quote, inWord = r, true
		case r == ' ':
			end()
		case strings.ContainsRune("|;<>()", r):
			end()
			words = append(words, ";")
		default:
			word.WriteRune(r)
			inWord = true
		}
	}
	for i, w := range words {
		if w == "kctl" {
			rest := words[i+1:]
			if stop := slices.Index(rest, ";"); stop >= 0 {
				rest = rest[:stop]
			}
			calls = append(calls, rest)
		}
	}
	if len(calls) == 0 {
		t.Errorf("no kctl in %q", line)
	}
	return calls
}

func TestOfflineCommandsStartQuickly(t *testing.T) {
	// The test does not measure time. Startup is slow only if a command reads input or dials a
	// broker, and these commands do neither.
	for _, argv := range [][]string{
		{"version"}, {"explain", "error", "3"}, {"completion", "bash"}, {}, {"config", "explain", "retention.ms"},
	} {
		s, _, _ := clitest.NewSession("", nil)
		s.In = failingReader{t}
		if err := run(context.Background(), s, argv); err != nil {
			t.Errorf("kctl %s: %v", strings.Join(argv, " "), err)
		}
	}
}

type failingReader struct{ t *testing.T }

func (f failingReader) Read([]byte) (int, error) {
	f.t.Error("stdin was read")
	return 0, io.EOF
}

func TestErrorsHaveExitStatusAndAdvice(t *testing.T) {
	for _, tt := range []struct {
		name   string
		err    error
		status int
	}{
		{"nothing", nil, exit.OK},
		{"unknown topic", ops.MissingTopicError("t"), exit.NotFound},
		{"interrupted", context.Canceled, exit.Interrupted},
		{"too late", exit.Wrap("x", context.DeadlineExceeded), exit.Timeout},
		{"exists", exit.Wrap("topic t", exit.KafkaError(36, nil)), exit.Conflict},
		{"not authorised", exit.KafkaError(29, nil), exit.Denied},
		{"group not empty", exit.KafkaError(68, nil), exit.PreconditionFailed},
		{"other code", exit.KafkaError(56, nil), exit.Failed},
		{"plain", errors.New("x"), exit.Failed},
	} {
		s, _, errOut := clitest.NewSession("", nil)
		if got := s.ReportError(tt.err); got != tt.status {
			t.Errorf("%s: exit status %d, want %d (%s)", tt.name, got, tt.status, errOut)
		}
	}
	message := "Topic 't' already exists."
	if got := exit.ErrorText(exit.Wrap("topic t", exit.KafkaError(36, &message))); got != "topic t: TOPIC_ALREADY_EXISTS (36): Topic 't' "+
		"already exists." {
		t.Error(got)
	}
}

func TestBrokenPipeIsSuccessOnlyOnStdout(t *testing.T) {
	s, _, _ := clitest.NewSession("", nil)
	if stdout, broker := s.ReportError(&os.PathError{Err: syscall.EPIPE}),
		s.ReportError(&net.OpError{Err: syscall.EPIPE}); stdout != 0 || broker == 0 {
		t.Errorf("a broken pipe exits with %d on stdout and with %d on a connection", stdout, broker)
	}
}
