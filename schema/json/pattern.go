package jsonschema

import (
	"regexp"
	"regexp/syntax"
	"strings"
)

const (
	// maxPatternSize bounds the instructions of all patterns of a schema, at about 40 bytes each.
	maxPatternSize = 500_000
	// maxPatternBytes bounds the parser's memory: \pL alone takes 5 KB. Longer patterns are not
	// enforced.
	maxPatternBytes = 16 << 10
)

// pattern is a regular expression. One that Go cannot compile, such as one that looks ahead, is
// accepted and not enforced.
type pattern struct {
	text string
	re   *regexp.Regexp // nil if it is not enforced
	size int            // about the number of its instructions
}

// newPattern compiles a pattern, unless it is larger than maxSize.
func newPattern(text string, maxSize int) *pattern {
	p, source := &pattern{text: text}, goSyntax(text)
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
	return p
}

// goSyntax rewrites the escape \u0041, which Go lacks.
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
