package jsonschema

import (
	"cmp"
	"regexp"
	"regexp/syntax"
	"strings"
	"sync"

	"github.com/dlclark/regexp2/v2"

	"github.com/karstlog/karst/internal/schema"
)

const (
	// maxPatternSize bounds the instructions of all patterns of a schema, at about 40 bytes each.
	maxPatternSize = 500_000
	// maxPatternBytes bounds the parser's memory: \pL alone takes 5 KB. Longer patterns are not
	// enforced.
	maxPatternBytes = 16 << 10
	// maxBacktrackingBytes is the corresponding limit for the total size of a schema's backtracking
	// patterns.
	maxBacktrackingBytes = 64 << 10
)

// pattern is a regular expression. A pattern that Go cannot compile, such as one with a lookahead,
// needs the backtracking engine.
type pattern struct {
	text string
	re   *regexp.Regexp // nil if Go's regexp cannot compile the pattern
	size int            // approximate number of instructions
	// exact is re with the usual meaning of dots and character classes, or nil if that makes no
	// difference. Compatibility checks use re, and so does validation while karst.json.confluent is
	// false, as on upgraded clusters.
	exact func() *regexp.Regexp
	// meaningDiffers is set if re does not mean the same as the pattern, which is therefore not
	// enforced.
	meaningDiffers bool
	// backtracking is used if re is nil. It returns nil if the pattern cannot be enforced.
	backtracking func() *regexp2.Regexp
}

// newPattern compiles a pattern, unless it is larger than maxSize.
func newPattern(text string, maxSize int) *pattern {
	p, source := &pattern{text: text, backtracking: func() *regexp2.Regexp { return nil }}, goSyntax(text)
	if len(text) > maxPatternBytes {
		return p
	}
	tree, err := syntax.Parse(source, syntax.Perl)
	if err != nil {
		return p
	}
	if p.size = sizeOf(tree); p.size <= maxSize {
		p.re, _ = regexp.Compile(source) // it has just been parsed
	}
	rewritten, ok := rewritePattern(text, true)
	p.meaningDiffers = !ok
	if ok && rewritten != text {
		p.exact = sync.OnceValue(func() *regexp.Regexp {
			re, _ := regexp.Compile(goSyntax(rewritten)) // it differs from re only in its classes
			return cmp.Or(re, p.re)
		})
	}
	return p
}

// compileBacktracking tries the syntax that JSON Schema prescribes, and then one that is close to
// Java's, which allows escapes such as \_ and possessive repeats.
func (p *pattern) compileBacktracking() *regexp2.Regexp {
	rewritten, ok := rewritePattern(p.text, false)
	if !ok {
		return nil
	}
	for _, dialect := range []regexp2.RegexOptions{regexp2.ECMAScript | regexp2.Unicode, regexp2.RE2} {
		if re, err := regexp2.Compile(rewritten, dialect); err == nil {
			re.MatchTimeout = schema.MaxRegexMatchTime
			return re
		}
	}
	return nil
}

// goSyntax rewrites escapes of the form \u0041, which Go's regexp package does not support.
func goSyntax(text string) string {
	var b strings.Builder
	for i := 0; i < len(text); i++ {
		switch {
		case strings.HasPrefix(text[i:], `\u`) && i+6 <= len(text):
			b.WriteString(`\x{` + text[i+2:i+6] + `}`)
			i += 5
		case text[i] == '\\' && i+1 < len(text):
			b.WriteString(text[i : i+2])
			i++
		default:
			b.WriteByte(text[i])
		}
	}
	return b.String()
}

func sizeOf(re *syntax.Regexp) int {
	size := 1 + len(re.Rune)/8
	if re.Op == syntax.OpLiteral {
		size = len(re.Rune)
	}
	for _, sub := range re.Sub {
		size += sizeOf(sub)
	}
	return size * max(1, re.Min, re.Max)
}

// matchCost is the cost of matching s, in the steps of a comparison or a validation.
func (p *pattern) matchCost(s string) int { return 1 + len(s)*p.size/1024 }
