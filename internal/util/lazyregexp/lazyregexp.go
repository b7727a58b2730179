// Package lazyregexp compiles regular expressions. New compiles Karst's own expressions at first
// use, and CompileBounded compiles those of clients with size limits.
package lazyregexp

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
	"sync"
)

const (
	// maxTerms limits the compiled size of a client's expression. It allows a list of a few
	// thousand names.
	maxTerms   = 100_000
	maxClasses = 100
)

// New is like regexp.MustCompile, but compiles at first use. It is for package variables:
// compiling all of them at startup would cost every command a millisecond.
func New(expr string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expr) })
}

// CompileBounded is regexp.Compile with size limits, for an expression that a client sends. A short
// expression can compile to a large program: a{1000} is a thousand instructions, and \pL five
// kilobytes.
func CompileBounded(expr string) (*regexp.Regexp, error) {
	if len(expr) > 2*maxTerms {
		return nil, fmt.Errorf("the expression is longer than %d bytes", 2*maxTerms)
	}
	if strings.Count(expr, `\p`)+strings.Count(expr, `\P`) > maxClasses {
		return nil, fmt.Errorf("the expression is too complex: it has more than %d Unicode classes", maxClasses)
	}
	if tree, err := syntax.Parse(expr, syntax.Perl); err == nil && estimateInstructions(tree) > maxTerms {
		return nil, fmt.Errorf("the expression's repetitions expand to more than %d terms; use + or * instead of {n,m}",
			maxTerms)
	}
	return regexp.Compile(expr)
}

// estimateInstructions is about the number of instructions that re compiles to.
func estimateInstructions(re *syntax.Regexp) int {
	size := 1
	if re.Op == syntax.OpLiteral {
		size = len(re.Rune)
	}
	for _, sub := range re.Sub {
		size += max(1, re.Min, re.Max) * estimateInstructions(sub)
	}
	return size
}
