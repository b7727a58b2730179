package main

import (
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/internal/config"
)

var (
	kctlMention = regexp.MustCompile("(`?)(?:[./\\w]*/)?\\bkctl ")
	shellWords  = regexp.MustCompile("(?:'[^']*'|\"[^\"]*\"|[^\\s`|;)<\\]])+|\\S")
	// english matches a word that, after "kctl", shows that the text is a sentence and not a
	// command line.
	english = regexp.MustCompile(`^(\w+([^us]s|ed)|and|are|as|at|by|can|cannot|could|did|for|from|in|is|` +
		`itself|may|must|never|now|of|on|only|or|that|the|then|to|too|will|with|without|would|also|work|commands?)$`)
	placeholder = regexp.MustCompile(`^([A-Z%$\[{]|\.\.\.|__complete)`)
)

// unknownCommands returns an error for each "kctl ..." whose command or flags do not exist.
func unknownCommands(tree []*cli.Command, x text) (errs []error) {
	for _, at := range kctlMention.FindAllStringSubmatchIndex(x.words, -1) {
		before := x.words[:at[0]]
		isCode := at[3] > at[2] || x.fence == "sh" && !strings.Contains(before, "# ")
		if strings.Contains(x.words[at[0]:at[1]], "cmd/") || strings.HasSuffix(before, "-") {
			continue // the package, or another program
		}
		var words []string
		for _, w := range shellWords.FindAllString(x.words[at[1]:], -1) {
			if len(w) == 1 && strings.Contains("`|;)]<>&#", w) || w == "&&" || w == "--" || w == "kctl" {
				break
			}
			bare := strings.TrimRight(w, `.,:"\}`)
			words = append(words, bare)
			if bare != w && !isCode {
				break // the clause ends
			}
		}
		if err := checkCommand(tree, words, isCode); err != nil {
			errs = append(errs, fmt.Errorf("kctl %s: %w", strings.Join(words, " "), err))
		}
	}
	return errs
}

func checkCommand(level []*cli.Command, words []string, isCode bool) error {
	words = cmdline.ExpandCommandShorthands(words)
	var command *cli.Command
	for len(words) > 0 && len(level) > 0 && !strings.HasPrefix(words[0], "-") {
		word := words[0]
		words = words[1:]
		i := slices.IndexFunc(level, func(c *cli.Command) bool { return c.HasName(word) })
		switch {
		case i >= 0:
			command, level = level[i], level[i].Subcommands
		case word == "help":
		case word == "" || placeholder.MatchString(word) || !isCode && english.MatchString(word):
			return nil
		default:
			return fmt.Errorf("there is no command %q", word)
		}
	}
	if command != nil {
		level = []*cli.Command{command}
	}
	for _, word := range words {
		if !isCode && english.MatchString(word) && !strings.HasSuffix(word, "s") {
			break // the sentence continues; a word with an s may be a topic
		}
		name, _, _ := strings.Cut(strings.TrimLeft(word, "-"), "=")
		if !strings.HasPrefix(word, "-") || name == "" || name == "help" || name[0] < 'A' {
			continue // a value such as -10 or -%s
		}
		joined := word[1] != '-' && hasFlag(level, name[:1]) // -n10
		if !joined && !hasFlag(level, name) {
			return fmt.Errorf("there is no flag %s", word)
		}
	}
	return nil
}

func hasFlag(level []*cli.Command, name string) bool {
	return slices.ContainsFunc(level, func(c *cli.Command) bool {
		return cmdline.FindFlag(c.Flags, name) != nil || hasFlag(c.Subcommands, name)
	})
}

func TestMentionedCommandsExist(t *testing.T) {
	tree := testTree()
	for _, x := range allTexts(t) {
		if !strings.Contains(x.words, "kctl ") || path.Base(x.file) == "completion.go" { // shell programs
			continue
		}
		for _, err := range unknownCommands(tree, x) {
			t.Errorf("%s: %v", x.where(), err)
		}
	}
}

var (
	dottedName = regexp.MustCompile(`[\w./%*@$-]*[a-z]\.[a-z][\w./%*-]*\(?`)
	plainName  = regexp.MustCompile(`^[a-z][a-z0-9]+(\.[a-z0-9]+)+(\.\*)?$`)
	variable   = regexp.MustCompile(`\bKARST_[A-Z_]*[A-Z]\b`)
	// ofProvider is a setting of a config provider, whose name the user chooses.
	ofProvider = regexp.MustCompile(`^config\.providers\.\w+\.(class|param\.(allowed\.paths|allowlist\.pattern))$`)
	// scopePrefix puts a setting into Spring's file, or limits it to a listener and a mechanism.
	scopePrefix = regexp.MustCompile(`^(spring\.kafka\.(properties\.)?|` +
		`listener\.name\.\w+\.(plain\.|oauthbearer\.)?)`)
	fileName = regexp.MustCompile(`\.(md|go|sh|com|org|io|pem|pw|key|crt|crl|jks|p12|txt|log|csv|js|jsonl?|ya?ml|` +
		`properties|conf|css|html|tsv|gz|env|service)$`)
)

// settingNames distinguishes names of nonexistent settings from other words that contain dots.
type settingNames struct {
	known       map[string]bool // settings, their prefixes with ".*", and other valid names
	first, last map[string]bool // the words with which settings begin and end
}

func newSettingNames(t *testing.T, texts []text) settingNames {
	n := settingNames{map[string]bool{}, map[string]bool{}, map[string]bool{}}
	for _, scope := range config.Scopes() {
		for _, o := range config.Options(scope) {
			parts := strings.Split(o.Name, ".")
			n.first[parts[0]], n.last[parts[len(parts)-1]] = true, true
			for i := range parts {
				n.known[strings.Join(parts[:i+1], ".")+".*"] = true
			}
		}
	}
	// A string literal that consists only of a name is a client property, a file or a variable.
	for _, x := range texts {
		if strings.HasSuffix(x.file, ".go") && !strings.HasPrefix(x.words, "karst.") {
			n.known[strings.TrimSuffix(x.words, "%s")] = true
		}
	}
	others, err := fs.ReadFile(repository, "cmd/kctl/testdata/other-names.list")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(others)) {
		names, _, _ := strings.Cut(line, "#")
		for name := range strings.FieldsSeq(names) {
			n.known[name] = true
		}
	}
	return n
}

func (n settingNames) has(name string) bool {
	return n.known[name] || ofProvider.MatchString(name) ||
		slices.ContainsFunc(config.Scopes(), func(s config.Scope) bool {
			_, ok := config.Lookup(s, name)
			return ok
		})
}

func (n settingNames) unknown(x text) (names []string) {
	if !slices.Contains([]string{"", "plain", "sh", "text", "properties"}, x.fence) {
		return nil // a program
	}
	for _, name := range dottedName.FindAllString(x.words, -1) {
		name = scopePrefix.ReplaceAllString(strings.TrimRight(name, "."), "")
		first, last := name[:max(0, strings.Index(name, "."))], path.Ext(name)
		if !plainName.MatchString(name) || fileName.MatchString(name) || n.has(name) || n.has(name+".*") {
			continue
		}
		if n.first[first] || n.last[last[1:]] && strings.Count(name, ".") > 1 || last == ".ms" {
			names = append(names, name)
		}
	}
	for _, v := range variable.FindAllString(x.words, -1) {
		name := strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(v, "KARST_"), "_", "."))
		plain := strings.TrimSuffix(name, ".file")
		if !slices.ContainsFunc([]string{v, name, plain, "karst." + name, "karst." + plain}, n.has) {
			names = append(names, v)
		}
	}
	return names
}

func TestMentionedSettingsExist(t *testing.T) {
	texts := allTexts(t)
	names := newSettingNames(t, texts)
	for _, x := range texts {
		isSentence := strings.HasSuffix(x.file, ".go") && strings.Contains(x.words, " ")
		if !x.isPage() && !isSentence || !strings.ContainsAny(x.words, "._") {
			continue // templates have dots in their fields
		}
		for _, name := range names.unknown(x) {
			t.Errorf("%s: there is no setting %s; if it is something else, list it in testdata/other-names.list",
				x.where(), name)
		}
	}
}

func TestUnknownCommandsAndSettingsInTextAreDetected(t *testing.T) {
	tree, names := testTree(), newSettingNames(t, nil)
	for words, want := range map[string]int{
		"remove it with `kctl broker remove`":                  1,
		"remove it with kctl broker remove %d":                 1,
		"see kctl status":                                      1,
		"`seq 9 | ./bin/kctl produce t --akcs 1`":              1,
		"`kctl kafka-topics --lsit` or `kctl topic list -Z`":   2,
		"raise `karst.disk.stall.millis` or retention.days":    2,
		"set KARST_BOOTSTRAP_EXPECTED":                         1,
		"kctl reads it; see kctl cluster raft list, then --x":  0,
		"`kctl consume t -s -10 -f '%v --x' | sort --numeric`": 0,
		"`karst.cluster.tls.*`, KARST_JOIN and retention.ms.":  0,
	} {
		x := text{file: "page.md", words: words}
		if commands, settings := unknownCommands(tree, x), names.unknown(x); len(commands)+len(settings) != want {
			t.Errorf("%s: found %v and %v, want %d", words, commands, settings, want)
		}
	}
}

var (
	pageLink   = regexp.MustCompile(`\]\(([^):\s]+)\)`)
	pageInText = regexp.MustCompile(`\b(docs/[\w-]+\.md(?:#[\w-]+)?)`)
	notInSlug  = regexp.MustCompile(`[^\w -]`)
)

// TestLinksResolve checks the links in documentation pages, and the pages that strings in the
// source refer to.
func TestLinksResolve(t *testing.T) {
	texts, anchors := allTexts(t), map[string]bool{}
	for _, x := range texts {
		if x.isPage() && x.fence == "" && strings.HasPrefix(x.words, "#") {
			slug := notInSlug.ReplaceAllString(strings.ToLower(strings.TrimLeft(x.words, "# ")), "")
			anchors[x.file+"#"+strings.ReplaceAll(slug, " ", "-")] = true
		}
	}
	for _, x := range texts {
		links, dir := pageInText, "."
		if x.isPage() && x.fence == "" {
			links, dir = pageLink, path.Dir(x.file)
		} else if !strings.Contains(x.words, ".md") {
			continue
		}
		for _, m := range links.FindAllStringSubmatch(x.words, -1) {
			file, anchor, _ := strings.Cut(m[1], "#")
			file = path.Join(dir, file)
			if m[1][0] == '#' {
				file = x.file
			}
			if _, err := fs.Stat(repository, file); err != nil || anchor != "" && !anchors[file+"#"+anchor] {
				t.Errorf("%s: %s leads nowhere", x.where(), m[1])
			}
		}
	}
}

// destructive matches what deletes data, kills a broker or moves a group's offsets without asking.
var destructive = regexp.MustCompile(`\brm +-\w*[rf]|systemctl kill|` +
	`kctl .*\b(delete|delete-offsets|trim|decommission|remove|recover|repair|reset|abort|unclean)\b.* (--yes|-y)\b|` +
	`kctl .*--reset-offsets.* --execute`)

// TestDocumentedCodeBlocksAreSafeToPaste skips the command references, whose examples must show
// each flag.
func TestDocumentedCodeBlocksAreSafeToPaste(t *testing.T) {
	references := []string{"docs/kctl.md", "docs/kafka-tools.md"}
	for _, x := range allTexts(t) {
		if x.isPage() && x.fence != "" && !slices.Contains(references, x.file) && destructive.MatchString(x.words) {
			t.Errorf("%s: %q is not safe to paste; let it ask, or hide it in a staging comment", x.where(), x.words)
		}
	}
}
