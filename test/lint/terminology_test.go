package lint

import (
	"go/ast"
	"go/token"
	"os"
	"path"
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
		`kctl store`, `--\w+`, `\w+([-._/]\w+)+`, `the column point`, `"\$point"`, `point, started, ended`,
		`^missing rights$`, `point, (state|started), (time|size)`,
	},
	"an input of the keys that encrypt objects": {`^karst store $`},
	"another kind of store":                     {`(object|key|trust|java) store`, `the store's password`, `convert the store`},
	"another kind of point":                     {`recovery points?`, `of them after the point`},
	"verbs":                                     {`(cannot|who|sqlsink:) store`, `^store it`, `still point past`},
	"the adjective":                             {`the right (one|topic|object store|karst\.store\.key)`, `(is|was|--input) right`},
}

// textFiles are the non-Go files that consist entirely of user-facing text.
var textFiles = []string{"internal/config/options.tsv", "cmd/kctl/internal/metricscmd/rules.yaml"}

func TestUserFacingTextUsesKafkaTerminology(t *testing.T) {
	texts := map[string]string{} // by position
	for _, s := range sources(t) {
		if !covers("test/...", s.pkg) && !strings.HasSuffix(s.pkg, "test") && s.pkg != "internal/testkit" {
			s.addPhrases(texts)
		}
	}
	for _, name := range textFiles {
		text, err := os.ReadFile(path.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		for i, line := range strings.Split(string(text), "\n") {
			texts[name+":"+strconv.Itoa(i+1)] = strings.ToLower(line)
		}
	}

	for word, better := range preferredTerms {
		short := regexp.MustCompile(word + `\b`) // a leading \b would make the search slow
		for at, text := range texts {
			for _, found := range short.FindAllStringIndex(text, -1) {
				startsWord := found[0] == 0 || !unicode.IsLetter(rune(text[found[0]-1]))
				if startsWord && !isAllowed(text, found[1]) {
					t.Errorf("%s: write %q for %q in %q", at, better, text[found[0]:found[1]], text)
				}
			}
		}
	}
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
func isAllowed(text string, end int) bool {
	for _, phrase := range allowedPatterns {
		for _, found := range phrase.FindAllStringIndex(text, -1) {
			if found[0] < end && end <= found[1] {
				return true
			}
		}
	}
	return false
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
				texts[s.fset.Position(e.Pos()).String()] = strings.ToLower(text)
			}
		}
	}
}

// Scripts wait for "ready in" in a broker's output, so "already in use" would end their wait early.
func TestOnlyTheBannerContainsReadyIn(t *testing.T) {
	texts := map[string]string{}
	for _, s := range sources(t) {
		if covers("node/...", s.pkg) {
			s.addPhrases(texts)
		}
	}
	for at, text := range texts {
		if strings.Contains(text, "ready in") {
			t.Errorf("%s: %q contains the readiness marker", at, text)
		}
	}
}
