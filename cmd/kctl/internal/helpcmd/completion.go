package helpcmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
)

// CompleteCommandName is the hidden command that completion scripts call: kctl __complete WORD... CURRENT. It prints one candidate per line,
// followed by a tab and a description.
const CompleteCommandName = "__complete"

// emptyWord is a placeholder for an empty current word, for shells that cannot pass an empty
// argument.
const emptyWord = "__empty"

var completionScripts = map[string]string{
	// The script must also run in bash 3.2, which macOS ships. That version cannot source a pipe,
	// and has no compopt.
	//
	// A group name may contain a shell command. The script therefore avoids compgen -W, which would
	// run it, and offers no completions after a quote, where the escapes of %q have a different
	// meaning.
	"bash": `# bash completion of kctl: eval "$(kctl completion bash)"
_kctl() {
	local words=() n=-1 i word previous= typed
	for ((i = 1; i <= COMP_CWORD; i++)); do # bash splits HOST:PORT and KEY=VALUE
		word=${COMP_WORDS[i]}
		[[ $n -ge 0 && ($word == [:=] || $previous == [:=]) ]] || n=$((n + 1))
		words[n]=${words[n]-}$word
		previous=$word
	done
	COMPREPLY=()
	[[ ${words[n]} != *[\"\']* ]] || return 0
	IFS= read typed <<<"${words[n]%"$2"}" # without -r, it removes backslashes
	IFS= read word <<<"${words[n]}"
	words[n]=$word
	while IFS=$'\t' read -r word _; do
		word=${word#"$typed"}
		[[ -z $word ]] || { printf -v word %q "$word" && COMPREPLY+=("$word"); }
	done < <(kctl __complete "${words[@]}" 2>/dev/null)
	[[ ${#COMPREPLY[@]} -eq 1 && ${COMPREPLY[0]} == *= ]] && compopt -o nospace 2>/dev/null
	return 0
}
complete -o default -F _kctl kctl
`,
	"zsh": `#compdef kctl
# zsh completion of kctl: kctl completion zsh > "${fpath[1]}/_kctl"
_kctl() {
	local -a found
	local line
	for line in "${(@f)$(kctl __complete "${(@)words[2,CURRENT]}" 2>/dev/null)}"; do
		[[ -n $line ]] && found+=("${${line//:/\\:}/$'\t'/:}")
	done
	if (( ${#found} )); then _describe kctl found; else _files; fi
}
if [[ ${funcstack[1]} == _kctl ]]; then _kctl "$@"; else compdef _kctl kctl; fi
`,
	"fish": `# fish completion of kctl: kctl completion fish > ~/.config/fish/completions/kctl.fish
function __kctl_complete
	set -l words (commandline -opc) (commandline -ct)
	kctl __complete $words[2..-1] 2>/dev/null
end
complete -c kctl -f -a '(__kctl_complete)'
complete -c kctl -l file -r -F
complete -c kctl -l command-config -r -F
`,
	"powershell": `# PowerShell completion of kctl: kctl completion powershell | Out-String | Invoke-Expression
Register-ArgumentCompleter -Native -CommandName kctl -ScriptBlock {
	param($word, $ast, $cursor)
	$words = @($ast.CommandElements | Select-Object -Skip 1 | ForEach-Object { "$_" })
	if ($word -eq '') { $words += '__empty' }
	kctl __complete @words 2>$null | ForEach-Object {
		$name, $text = $_ -split "` + "`" + `t", 2
		if (-not $text) { $text = $name }
		$quoted = "'" + [System.Management.Automation.Language.CodeGeneration]::EscapeSingleQuotedStringContent($name) + "'"
		if ($name -match '^[\w.:=/+-]+$') { $quoted = $name }
		[System.Management.Automation.CompletionResult]::new($quoted, $name, 'ParameterValue', $text)
	}
}
`,
}

func CompletionCommand(s *ui.Session) *cli.Command {
	shells := slices.Sorted(maps.Keys(completionScripts))
	return cmdline.KindSpecial.Command(&cli.Command{
		Name:      "completion",
		Usage:     "print a shell completion script",
		ArgsUsage: strings.Join(shells, " | "),
		Description: cmdline.BuildDescription("Prints a script that completes commands, flags, settings, and the names of "+
			"topics, groups, subjects and profiles.\n\n"+
			"Topic, group and subject names are fetched from the cluster that the command would connect to, with a "+
			"timeout of half a second, and are cached for 30 seconds.",
			`eval "$(kctl completion bash)"`,
			`kctl completion zsh > "${fpath[1]}/_kctl"`,
			"kctl completion fish > ~/.config/fish/completions/kctl.fish",
			"kctl completion powershell | Out-String | Invoke-Expression"),
		Action: func(c *cli.Context) error {
			script, ok := completionScripts[c.Args().First()]
			if c.Args().Len() != 1 || !ok {
				return exit.Usagef("specify one of these shells: %s", strings.Join(shells, ", "))
			}
			_, err := s.Out.WriteString(script)
			return err
		},
	})
}

// candidate is one possible completion.
type candidate struct{ word, meaning string }

// PrintCompletions prints the completions for a shell. A failed lookup yields no candidates and no
// error.
func PrintCompletions(ctx context.Context, s *ui.Session, tree []*cli.Command, words []string) error {
	current := ""
	if len(words) > 0 {
		current, words = words[len(words)-1], words[:len(words)-1]
	}
	if current == emptyWord {
		current = ""
	}
	for _, c := range candidates(ctx, s, tree, words, current) {
		if strings.HasPrefix(c.word, current) && !strings.ContainsFunc(c.word, unicode.IsControl) {
			fmt.Fprintf(s.Out, "%s\t%s\n", c.word, c.meaning)
		}
	}
	return s.Flush()
}

func candidates(ctx context.Context, s *ui.Session, tree []*cli.Command, words []string, current string) []candidate {
	n := cmdline.NewParser(tree, words)
	for len(n.Rest) > 0 {
		word := n.Rest[0]
		n.Rest = n.Rest[1:]
		if len(n.Rest) == 0 && n.FlagNeedsNextWord(word) {
			return flagValues(ctx, s, n, strings.TrimLeft(word, "-"))
		}
		if n.ParseWord(word) != nil {
			return nil
		}
	}
	var out []candidate
	flag, _, joined := strings.Cut(current, "=")
	switch {
	case joined && n.FlagNeedsNextWord(flag):
		for _, c := range flagValues(ctx, s, n, strings.TrimLeft(flag, "-")) {
			out = append(out, candidate{flag + "=" + c.word, c.meaning})
		}
	case strings.HasPrefix(current, "-") && n.Candidates == nil:
		for _, f := range n.Inv.LeafCommand().Flags {
			if d, ok := f.(cli.DocGenerationFlag); ok {
				out = append(out, candidate{"--" + f.Names()[0], cmdline.FlagUsage(d)})
			}
		}
	case n.Candidates != nil:
		for _, c := range n.Candidates {
			if !c.Hidden {
				out = append(out, candidate{c.Name, c.Usage})
			}
		}
	default:
		out = argumentCandidates(ctx, s, n.Inv)
	}
	return out
}

func flagValues(ctx context.Context, s *ui.Session, n *cmdline.Parser, name string) []candidate {
	f := n.LookupFlag(name)
	words := map[string][]string{
		"output": output.Formats, "color": {"auto", "always", "never"}, "compression": {"none", "gzip", "snappy", "lz4", "zstd"},
		"acks": {"all", "1", "0"}, "isolation": {"read_uncommitted", "read_committed"},
		"input": {"lines", "raw", "jsonl", "csv", "nul", "fixed:", "len32"}, "start": {"start", "end"}, "end": {"end"},
	}
	if leaf := n.Inv.LeafCommand(); leaf != nil && leaf.Name == "consume" {
		words["output"] = []string{"value", "json", "jsonl", "hex"}
	}
	var out []candidate
	switch name := f.Names()[0]; name {
	case "config", "unset":
		end := map[string]string{"config": "="}[name]
		for _, o := range config.Options(config.ScopeTopic) {
			out = append(out, candidate{o.Name + end, o.Doc})
		}
	case "topic", "group":
		return clusterNames(ctx, s, n.Inv, name)
	case "profile":
		return profileNames(s)
	case "property":
		for _, p := range admin.PropertyNames() {
			out = append(out, candidate{p + "=", ""})
		}
	default:
		for _, w := range words[name] {
			out = append(out, candidate{w, ""})
		}
	}
	return out
}

// argumentCandidates returns completions for positional arguments.
func argumentCandidates(ctx context.Context, s *ui.Session, inv cmdline.Invocation) []candidate {
	path := inv.CommandNames()
	switch {
	case path[0] == "config" && slices.Contains([]string{"get", "set", "unset"}, path[1]):
		return configArguments(ctx, s, inv, path[1])
	case path[len(path)-1] == "config" && path[0] != "schema" || path[len(path)-1] == "explain":
		return optionCandidates("", config.Scopes()...)
	case path[len(path)-1] == "error":
		var out []candidate
		for code := int16(-1); code < exit.MaxKafkaErrorCode; code++ {
			if e := kerr.TypedErrorForCode(code); e != nil && e.Code == code {
				out = append(out, candidate{e.Message, e.Description})
			}
		}
		return out
	case path[0] == "completion":
		var out []candidate
		for _, shell := range slices.Sorted(maps.Keys(completionScripts)) {
			out = append(out, candidate{shell, ""})
		}
		return out
	case path[0] == "profile" && (path[1] == "use" || path[1] == "delete") && len(inv.Args) == 0:
		return profileNames(s)
	case path[len(path)-1] == "create":
		return nil
	}
	return clusterNames(ctx, s, inv, nextArgument(inv))
}

// nextArgument returns what a command's usage calls its next argument, in lower case. For
// "ID [TOPIC...]" that is first "id", and then always "topic".
func nextArgument(inv cmdline.Invocation) string {
	firstForm, _, _ := strings.Cut(inv.LeafCommand().ArgsUsage, " | ")
	for i, word := range strings.Fields(firstForm) {
		if i == len(inv.Args) || strings.Contains(word, "...") {
			name, _, _ := strings.Cut(strings.Trim(word, "[.]"), "[")
			return strings.ToLower(name)
		}
	}
	return ""
}

func configArguments(ctx context.Context, s *ui.Session, inv cmdline.Invocation, verb string) []candidate {
	switch len(inv.Args) {
	case 0:
		var out []candidate
		for _, k := range ops.ResourceKinds {
			out = append(out, candidate{k.Word, ""})
		}
		return out
	case 1:
		if inv.Args[0] == "topic" || inv.Args[0] == "group" {
			return clusterNames(ctx, s, inv, inv.Args[0])
		}
		return []candidate{{"default", "cluster-wide broker defaults"}}
	}
	r, _, err := admin.ParseConfigResource(inv.Args[:2])
	if err != nil || r.Scope() == 0 {
		return nil
	}
	return optionCandidates(map[string]string{"set": "="}[verb], r.Scope())
}

func optionCandidates(end string, scopes ...config.Scope) []candidate {
	var out []candidate
	for _, scope := range scopes {
		for _, o := range config.Options(scope) {
			out = append(out, candidate{o.Name + end, o.Doc})
		}
	}
	return out
}
