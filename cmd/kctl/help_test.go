package main

import (
	"bytes"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
)

func TestHelpFitsEightyColumns(t *testing.T) {
	fits := func(argv []string, texts ...string) {
		stdout, stderr, _ := execute(t, "", argv...)
		for line := range strings.SplitSeq(stdout+stderr, "\n") {
			if utf8.RuneCountInString(line) > 80 {
				t.Errorf("kctl %s: %q is too long", argv, line)
			}
		}
		words := strings.Join(strings.Fields(strings.ReplaceAll(stdout, "\\\n", "")), " ")
		for _, text := range texts {
			if !strings.Contains(words, strings.Join(strings.Fields(text), " ")) {
				t.Errorf("kctl %s: %q is missing or has a broken word", argv, text)
			}
		}
	}
	fits([]string{"explain", "error", "20", "87"})
	checkedParents := map[string]bool{}
	for _, p := range leafPaths(testTree(), nil) {
		text, examples := cmdline.SplitDescription(p.leaf)
		summary, details := cmdline.SplitSummary(text)
		texts := append(examples, summary, details, p.leaf.Usage)
		for _, g := range cmdline.FlagGroups(p.leaf) {
			for _, f := range g.Flags {
				texts = append(texts, cmdline.FlagSyntax(f)+" "+cmdline.FlagUsage(f))
			}
		}
		fits(append(p.names, "--help"), texts...)
		if parent := strings.Join(p.names[:len(p.names)-1], " "); !checkedParents[parent] {
			checkedParents[parent] = true
			fits(strings.Fields("help " + parent))
		}
	}
}

func TestHelpPrintsDetailsAfterFlagsAndExamples(t *testing.T) {
	var page bytes.Buffer
	for _, p := range leafPaths(testTree(), nil) {
		if p.names[0] == "consume" {
			reference{b: &page}.write(p)
		}
	}
	order := regexp.MustCompile(`(?s)\\?-follow.*kctl consume orders.*Details:.*\w`)
	for name, text := range map[string]string{
		"help": must(t, "", "consume", "--help"), "man page": must(t, "", "man", "consume"), "reference": page.String(),
	} {
		if !order.MatchString(text) {
			t.Errorf("%s: want the flags, the examples and then the details:\n%s", name, text)
		}
	}
}

func TestSynonymsAndShortFormsRunTheSameCommand(t *testing.T) {
	for habit, command := range map[string]string{
		"--version": "version", "-v": "version", "topic ls -h": "topic list -h", "topics rm -h": "topic delete -h",
		"explain 19": "explain error 19", "explain not_controller": "explain error 41", "explain retention.ms": "explain config retention.ms",
		"kafka-topics.sh --help": "kafka-topics --help",
	} {
		if got, want := must(t, "", strings.Fields(habit)...), must(t, "", strings.Fields(command)...); got != want {
			t.Errorf("kctl %s: %s", habit, got)
		}
	}
	for line, want := range map[string]string{
		"topic purge": "available commands: list, create", "--list kafka-topics": "kafka-topics must be the first argument",
		"explain error 3 999": "unknown error code or name: 999",
	} {
		if _, stderr, status := execute(t, "", strings.Fields(line)...); status == 0 || !strings.Contains(stderr, want) {
			t.Errorf("kctl %s: status %d, %s", line, status, stderr)
		}
	}
}
