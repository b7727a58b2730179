package schema

import "time"

// JSONSchema is a Schema of the type JSON. By default, its validation skips the patterns that need
// backtracking, such as those with a lookahead.
type JSONSchema interface {
	// WithAllPatterns returns a schema that also enforces those patterns, and that gives . and \s
	// their usual meaning instead of Go's. Like t, the result is not safe for concurrent use.
	WithAllPatterns(t *RegexTimeBudget) Schema
	// UnenforcedRules returns one sentence for each rule that validation skips.
	UnenforcedRules(allPatterns bool) []string
	// EncodeProxyKey is Encode with the bytes that Confluent's REST Proxy writes.
	EncodeProxyKey(json []byte) (Payload, error)
}

// MaxRegexMatchTime is the time allowed for backtracking patterns, in addition to the allowance
// that each record gets for its size.
const MaxRegexMatchTime = time.Second

// RegexTimeBudget limits the time spent on backtracking patterns, whose steps cannot be counted.
// The records of a request share one budget, so many slow matches exhaust it just as one very slow
// match does.
type RegexTimeBudget struct {
	Now   func() time.Time
	spent time.Duration
}

// StartRecord starts the validation of a record, and adds 5 µs of matching time for each of its
// bytes. The unused allowance of earlier records does not carry over.
func (t *RegexTimeBudget) StartRecord(bytes int) {
	t.spent = max(t.spent, 0) - time.Duration(bytes)*5*time.Microsecond
}

// RunMatch runs a match unless the budget is exhausted, and reports whether it ran.
func (t *RegexTimeBudget) RunMatch(match func()) bool {
	if t.spent > MaxRegexMatchTime {
		return false
	}
	start := t.Now()
	match()
	t.spent += t.Now().Sub(start)
	return true
}
