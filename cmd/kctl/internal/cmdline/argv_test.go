package cmdline

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"
)

func smallTree() []*cli.Command {
	file := &cli.StringFlag{Name: "file"}
	return []*cli.Command{{Name: "topic", Subcommands: []*cli.Command{
		{Name: "list", Flags: []cli.Flag{file}},
		{Name: "create", ArgsUsage: "TOPIC", Flags: []cli.Flag{
			&cli.IntFlag{Name: "partitions", Aliases: []string{"p"}}, &cli.BoolFlag{Name: "dry-run"},
		}},
		{Name: "describe", ArgsUsage: "TOPIC", Flags: []cli.Flag{&cli.BoolFlag{Name: "partitions"}}},
	}}}
}

func TestFlagsMayAppearAnywhere(t *testing.T) {
	for line, want := range map[string]string{
		"topic create t -p 3":           "kctl topic create --partitions=3 -- t",
		"--partitions 3 topic create t": "kctl topic create --partitions=3 -- t",
		"--partitions topic describe t": "kctl topic describe --partitions=true -- t",
		"topic create --dry-run t u":    "kctl topic create --dry-run=true -- t u",
		"topic create -- --dry-run":     "kctl topic create -- --dry-run",
		"topic create -5":               "kctl topic create -- -5",
		"topics ls":                     "kctl topic list",
		"topic craete t":                "did you mean create?",
		"topic create t --partitons 3":  "did you mean --partitions?",
		"topic list t":                  "too many arguments: t",
		"topic list --file a --file b":  "--file is specified more than once",
	} {
		inv, err := Parse(smallTree(), strings.Fields(line))
		if err = cmp.Or(err, inv.Validate()); err != nil {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %s", line, err, want)
			}
		} else if got := strings.Join(inv.Argv(), " "); got != want {
			t.Errorf("%s: %s, want %s", line, got, want)
		}
	}
}

func TestShortFormsAreExpanded(t *testing.T) {
	for line, want := range map[string]string{
		"--version": "version", "explain 19": "explain error 19", "explain api 1": "explain api 1",
		"explain retention.ms": "explain config retention.ms",
	} {
		if got := strings.Join(ExpandCommandShorthands(strings.Fields(line)), " "); got != want {
			t.Errorf("%s: %s, want %s", line, got, want)
		}
	}
}

func TestSettingsKeepEverythingAfterTheFirstEqualsSign(t *testing.T) {
	if got, err := ParseConfigPairs([]string{" a =b=c,d", "e="}); err != nil || fmt.Sprint(got) != "[{a b=c,d} {e }]" {
		t.Error(got, err)
	}
	for _, bad := range []string{"a", "=1", "a=1 a=2", "retention.ms=6M"} {
		if got, err := ParseConfigPairs(strings.Fields(bad)); err == nil {
			t.Errorf("%s: %v", bad, got)
		}
	}
}

func TestSplitDescriptionReturnsExamples(t *testing.T) {
	text, examples := SplitDescription(&cli.Command{Description: BuildDescription("Does it.", "kctl a", "kctl b")})
	if text != "Does it." || !slices.Equal(examples, []string{"kctl a", "kctl b"}) {
		t.Errorf("%q, %q", text, examples)
	}
}

func TestOverriddenAndMisplacedFlagsWarn(t *testing.T) {
	tree := append(smallTree(), &cli.Command{Name: "work", ArgsUsage: "GROUP PROGRAM [ARG...]", Flags: []cli.Flag{
		&cli.IntFlag{Name: "num", Aliases: []string{"n"}}, &cli.StringSliceFlag{Name: "topic"},
	}})
	for line, want := range map[string]string{
		"topic list --file a --file b":               "--file a is ignored",
		"topic list --file a --file a":               "",
		"topic list --file http://u:p@ss@h --file b": "--file [hidden] is ignored",
		"-p 1 topic create t --partitions 2":         "--partitions 1 is ignored",
		"topic create t --dry-run --dry-run=false":   "--dry-run true is ignored",
		"work g --topic a --topic b -n 1 head":       "",
		"work g head -n1":                            "-n is handled by kctl",
		"work g head --topic=t":                      "--topic is handled by kctl",
		"work g -- head -n 1":                        "",
	} {
		inv, err := Parse(tree, strings.Fields(line))
		if got := strings.Join(inv.Warnings(), ";"); err != nil || !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("%s: %q, %v; want %q", line, got, err, want)
		}
	}
}
