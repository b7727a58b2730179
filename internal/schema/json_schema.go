package schema

import "time"

// JSONSchema is a Schema of the type JSON. As it is parsed, it skips the patterns that need
// backtracking, such as one that looks ahead.
type JSONSchema interface {
	// WithAllPatterns returns the schema with those patterns enforced, and with the usual meaning of
	// . and \s in place of Go's. Like t, the result is for one goroutine.
	WithAllPatterns(t *PatternBudget) Schema
	// UnenforcedRules has a sentence for each rule that a validation skips.
	UnenforcedRules(allPatterns bool) []string
	// EncodeProxyKey is Encode with the bytes that Confluent's REST Proxy writes.
	EncodeProxyKey(json []byte) (Payload, error)
}

// MaxPatternTime is how long patterns may backtrack, beyond what records earn by their size.
const MaxPatternTime = time.Second

// PatternBudget bounds backtracking, whose steps cannot be counted. The records of a request share
// one, so that many slow matches end as one very slow match does.
type PatternBudget struct {
	Now   func() time.Time
	spent time.Duration
}

// StartRecord begins a record, which earns 5 µs of matching for each of its bytes. What earlier records
// have left of their time is not saved up.
func (t *PatternBudget) StartRecord(bytes int) {
	t.spent = max(t.spent, 0) - time.Duration(bytes)*5*time.Microsecond
}

// RunMatch runs a match, unless the time is up. It reports whether it did.
func (t *PatternBudget) RunMatch(match func()) bool {
	if t.spent > MaxPatternTime {
		return false
	}
	start := t.Now()
	match()
	t.spent += t.Now().Sub(start)
	return true
}
