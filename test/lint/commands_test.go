package lint

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

var (
	// openCommand matches text that ends inside a command: one in backquotes, or a kctl command up
	// to the next punctuation.
	openCommand = regexp.MustCompile("(`(kctl|kafka-[a-z-]+|chmod|chown|sudo|rm|mv|cp|curl|docker) [^`]*" +
		"|(^|[ (\n])kctl [a-z%]([^`;:,()\n]|[:,][^ `])*)$")
	formatVerb = regexp.MustCompile(`%[-+# 0-9.]*(?:\[(\d+)\])?([a-zA-Z%])`)
)

// Tenants choose names, and administrators paste the commands that Karst prints. Every value that
// is interpolated into a command must therefore come from humanize.ShellQuote, or be the name of a
// humanize.Command. quotingExceptions lists the exceptions.
func TestNamesInPrintedCommandsAreQuoted(t *testing.T) {
	const file = "internal/ops/health/x.go"
	enforce(t, checkQuoting, sources(t),
		violation{file, `var s = "run kctl topic delete " + name`, "quote name"},
		violation{file, `var s = fmt.Sprintf("%d left: kctl topic delete %s", n, name)`, "quote name"},
		violation{file, `var s = humanize.Command("kctl topic delete %s %s", name, other)`, "quote other"},
		violation{file, "", "quotingExceptions: the entry"},
		violation{file, "", "quotingFuncs: the entry"})
}

func checkQuoting(r *report, files []source) {
	funcs, safe := newExceptions(quotingFuncs...), exceptions{}
	for file, values := range quotingExceptions {
		for _, value := range values {
			safe[file+": "+value] = false
		}
	}
	for _, s := range files {
		if covers("test/...", s.pkg) {
			continue
		}
		for n := range ast.Preorder(s.file) {
			for _, e := range interpolatedInCommands(n) {
				if call, ok := e.(*ast.CallExpr); ok && funcs.match(types.ExprString(call.Fun)) {
					continue
				}
				if value := types.ExprString(e); !safe.match(s.path + ": " + value) {
					r.addf("%s: quote %s with humanize.ShellQuote", s.position(e), value)
				}
			}
		}
	}
	funcs.reportUnused(r, "quotingFuncs")
	safe.reportUnused(r, "quotingExceptions")
}

func endsInCommand(text string) bool {
	return (strings.Contains(text, "kctl ") || strings.Contains(text, "`")) && openCommand.MatchString(text)
}

// interpolatedInCommands returns the values that a string concatenation or a formatting call
// inserts into a command.
func interpolatedInCommands(n ast.Node) (values []ast.Expr) {
	if sum, ok := n.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
		if _, literal := sum.Y.(*ast.BasicLit); !literal && endsInCommand(concatenatedText(sum.X)) {
			return []ast.Expr{sum.Y}
		}
	}
	call, ok := n.(*ast.CallExpr)
	if !ok {
		return nil
	}
	for i, arg := range call.Args {
		format, next := concatenatedText(arg), 0
		for _, at := range formatVerb.FindAllStringSubmatchIndex(format, -1) {
			verb := format[at[4]:at[5]]
			if at[2] >= 0 {
				next, _ = strconv.Atoi(format[at[2]:at[3]]) // they are digits
			} else if verb != "%" {
				next++
			}
			isName := next == 1 && types.ExprString(call.Fun) == "humanize.Command"
			if strings.Contains("sqv", verb) && !isName && i+next < len(call.Args) && endsInCommand(format[:at[0]]) {
				values = append(values, call.Args[i+next])
			}
		}
	}
	return values
}

// concatenatedText joins the literals of a string concatenation, with an x for every other operand.
func concatenatedText(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BinaryExpr:
		return concatenatedText(e.X) + concatenatedText(e.Y)
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value) // empty for a number literal
		return text
	}
	return "x"
}

// quotingFuncs are the functions whose results are safe to pass to a shell.
var quotingFuncs = []string{"humanize.ShellQuote", "humanize.IDs", "onlyTopic", "directoryOf", "exactACLName"}

// quotingExceptions lists, by file, the values that need no quoting: the program's own words, and
// lists of names that are already quoted.
var quotingExceptions = map[string][]string{
	"cmd/kctl/internal/admin/login_classes.go":        {`strings.Join(classes, " or ")`},
	"cmd/kctl/internal/admin/tls.go":                  {"used"},
	"cmd/kctl/internal/clustercmd/rotate.go":          {"step", "what"},
	"cmd/kctl/internal/cmdline/command_hints.go":      {"strings.Join(commands, \"` or `kctl \")"},
	"cmd/kctl/internal/groupcmd/share.go":             {"a", "c.Name"},
	"cmd/kctl/internal/metricscmd/metrics.go":         {"file", "name"},
	"cmd/kctl/internal/securitycmd/token.go":          {"c.Command.Name"},
	"internal/console/mirror_forms.go":                {"c.action"},
	"internal/mirror/freeze.go":                       {"patterns"},
	"internal/node/notify/alertstate/message_text.go": {"f.ID"},
	"internal/ops/health/accepted_findings.go":        {"id", `strings.Join(slices.Compact(words), " ")`},
	"internal/ops/health/authorization_failures.go":   {"operation", "resource"},
	"internal/mirror/missing_resources.go":            {"flags"},
	"internal/mirror/missing_access.go": {
		"b.Operation", "principal", "resourceFlag(b.Type, name)", "strings.ToLower(b.Permission.String())", "why.operations",
	},
	"internal/mirror/group_offsets.go":                  {"noun"},
	"internal/mirror/adoption_retention.go":             {`strings.Join(flags, " ")`},
	"internal/mirror/topic_settings_after_mirroring.go": {`strings.Join(flags, " ")`},
	"internal/node/kafkaimport/plan_retention.go":       {`strings.Join(settings, " -c ")`},
	"internal/ops/groupops/share_start_offsets.go":      {"flags"},
	"internal/ops/health/disks_advice.go":               {"flags", "names"},
	"internal/ops/health/merge_findings.go":             {"first.ID", "m[2]", "m[4]", "m[5]", "targetMark"},
	"internal/ops/health/logs.go":                       {"flags[topic]", "kind", "v.Set"},
	"internal/ops/health/data_loss.go":                  {"metadataLog"},
	"internal/ops/health/mirror_acls.go":                {"resource", "strings.ToLower(b.Operation)", "strings.ToLower(b.Permission)"},
	"internal/ops/health/security.go":                   {"allHosts"},
	"internal/ops/health/stray_logs.go":                 {"flag", "words"},
	"internal/ops/health/transactions.go":               {"where"},
}
