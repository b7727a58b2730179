package lint

import (
	"go/ast"
	"go/token"
	"maps"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"unicode"
)

// preferredTerms maps jargon that must not appear in user-facing text to the term that Kafka
// operators use. The patterns in this file are matched against lowercase text.
var preferredTerms = map[string]string{
	`points?`:             "backup",
	`store`:               "object store",
	`swe(eps?|pt)`:        "garbage collection",
	`strangers?`:          "unauthenticated",
	`lobby`:               "unauthenticated",
	`rights?`:             "permission",
	`pieces?`:             "data object",
	`the (backup's )?cut`: "the backup's end offsets",
}

// allowedPhrases are the patterns in which one of those words is allowed, grouped by reason.
var allowedPhrases = map[string][]string{
	"names of commands, flags, settings, files, columns and keys": {
		`kctl store`, `--\w+`, `\w+([-._/]\w+)+`, `point, started, ended`,
		`^missing rights$`, `point, (state|started), (time|size)`,
	},
	"an input of the keys that encrypt objects": {`^karst store $`},
	"another kind of store":                     {`(object|key|trust|java) store`, `the store's password`, `convert the store`},
	"another kind of point":                     {`recovery points?`},
	"verbs":                                     {`(cannot|who|sqlsink:) store`, `still point past`},
}

// textFiles are the non-Go files that consist entirely of user-facing text.
var textFiles = []string{"internal/config/options.tsv", "cmd/kctl/internal/metricscmd/rules.yaml"}

func TestUserFacingTextUsesKafkaTerminology(t *testing.T) {
	lines := map[string]string{}
	for _, name := range textFiles {
		for i, line := range strings.Split(readFile(t, name), "\n") {
			lines[name+":"+strconv.Itoa(i+1)] = strings.ToLower(line)
		}
	}
	enforce(t, func(r *report, files []source) { checkTerms(r, files, lines) }, sources(t),
		violation{"internal/ops/x.go", `const s = "the user has no " + "rights"`, `write "permission"`},
		violation{"internal/ops/x.go", "", "allowedPhrases: the entry"})
}

// checkTerms checks the strings in files, and the lines of textFiles, which are keyed by position.
func checkTerms(r *report, files []source, lines map[string]string) {
	texts := maps.Clone(lines)
	for _, s := range files {
		if !covers("test/...", s.pkg) && !covers("internal/testkit/...", s.pkg) && !strings.HasSuffix(s.pkg, "test") {
			s.addPhrases(texts)
		}
	}
	allowed := exceptions{}
	for _, phrase := range allowedPatterns {
		allowed[phrase.String()] = false
	}
	for word, better := range preferredTerms {
		short := regexp.MustCompile(word + `\b`) // a leading \b would make the search slow
		for at, text := range texts {
			for _, found := range short.FindAllStringIndex(text, -1) {
				startsWord := found[0] == 0 || !unicode.IsLetter(rune(text[found[0]-1]))
				if startsWord && !isAllowed(text, found[1], allowed) {
					r.addf("%s: write %q for %q in %q", at, better, text[found[0]:found[1]], text)
				}
			}
		}
	}
	allowed.reportUnused(r, "allowedPhrases")
}

var allowedPatterns = func() (all []*regexp.Regexp) {
	for _, phrases := range allowedPhrases {
		for _, phrase := range phrases {
			all = append(all, regexp.MustCompile(phrase))
		}
	}
	return all
}()

// isAllowed reports whether the word that ends at text[end] is part of an allowed phrase.
// It records every such phrase in allowed.
func isAllowed(text string, end int, allowed exceptions) (ok bool) {
	for _, phrase := range allowedPatterns {
		for _, found := range phrase.FindAllStringIndex(text, -1) {
			if found[0] < end && end <= found[1] {
				ok = allowed.match(phrase.String())
			}
		}
	}
	return ok
}

// addPhrases adds the file's strings that have several words. A single word is usually a key.
func (s source) addPhrases(texts map[string]string) {
	joined := map[ast.Expr]bool{}
	var join func(e ast.Expr) string
	join = func(e ast.Expr) string {
		joined[e] = true
		if sum, ok := e.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
			return join(sum.X) + join(sum.Y)
		} else if literal, ok := e.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			text, _ := strconv.Unquote(literal.Value) // the parser has checked it
			return text
		}
		return ""
	}
	for n := range ast.Preorder(s.file) {
		if e, ok := n.(ast.Expr); ok && !joined[e] {
			if text := join(e); strings.Contains(text, " ") {
				texts[s.position(e).String()] = strings.ToLower(text)
			}
		}
	}
}

// Scripts wait for "ready in" in a broker's output, so "already in use" would end their wait early.
func TestOnlyTheBannerContainsReadyIn(t *testing.T) {
	enforce(t, checkReadinessMarker, sources(t),
		violation{"internal/node/x.go", `const s = "already in use"`, "readiness marker"})
}

func checkReadinessMarker(r *report, files []source) {
	texts := map[string]string{}
	for _, s := range files {
		if covers("internal/node/...", s.pkg) {
			s.addPhrases(texts)
		}
	}
	for at, text := range texts {
		if strings.Contains(text, "ready in") {
			r.addf("%s: %q contains the readiness marker", at, text)
		}
	}
}
