// Package compare tracks the state of one compatibility check between two recursive schemas. It
// caches the result for each pair of types and enforces the step limit.
package compare

import (
	"fmt"

	"github.com/karstlog/karst/internal/schema"
)

// maxDepth limits the recursion depth. References can chain types far beyond the nesting of any one
// text.
const maxDepth = 5000

// Incompatibilities is a list of incompatibilities. Their paths are relative to the pair of types
// for which they are returned.
type Incompatibilities = []schema.Incompatibility

// State is the state of one comparison of schemas whose nodes have the type N. The zero value is
// ready to use.
//
// A pair that is still being compared is assumed to be compatible. An incompatibility is therefore
// final, but a success may depend on that assumption. It is discarded when a pair that was in
// progress at the time turns out to be incompatible. Otherwise a union's second branch could pass
// because of what its first branch had only assumed.
type State[N comparable] struct {
	results map[[2]N]Incompatibilities
	passed  [][2]N // pairs in results that are in progress or compatible, oldest first
	steps   int
	depth   int
}

// CheckPair returns the incompatibilities that check finds for a pair of types. It calls check only if
// the result for that pair is not cached.
func (r *State[N]) CheckPair(reader, writer N, check func() Incompatibilities) Incompatibilities {
	pair := [2]N{reader, writer}
	if r.depth > maxDepth {
		r.steps += schema.MaxCompatibilityCheckSteps
	}
	if found, ok := r.results[pair]; !r.ConsumeStepBudget(1) || ok {
		return found
	}
	if r.results == nil {
		r.results = map[[2]N]Incompatibilities{}
	}
	mark := len(r.passed)
	r.results[pair], r.passed = nil, append(r.passed, pair)
	r.depth++
	found := check()
	r.depth--
	if len(found) == 0 {
		return nil
	}
	for _, assumed := range r.passed[mark:] {
		delete(r.results, assumed)
	}
	r.results[pair], r.passed = found[:len(found):len(found)], r.passed[:mark]
	return r.results[pair]
}

// ConsumeStepBudget counts steps against the limit of the comparison, and reports whether the
// comparison may continue.
func (r *State[N]) ConsumeStepBudget(steps int) bool {
	r.steps += steps
	return r.steps <= schema.MaxCompatibilityCheckSteps
}

// NewIncompatibility returns one incompatibility for the pair that is being compared.
func (r *State[N]) NewIncompatibility(rule, format string, args ...any) Incompatibilities {
	r.ConsumeStepBudget(4) // account for the result's memory
	return Incompatibilities{{Rule: rule, Message: fmt.Sprintf(format, args...)}}
}

// AppendWithPathPrefix appends the incompatibilities that were found in a part of the schema, and
// prefixes their paths with step.
func (r *State[N]) AppendWithPathPrefix(to Incompatibilities, step string, found Incompatibilities) Incompatibilities {
	for _, inc := range found {
		if len(to) == schema.MaxIncompatibilities {
			break
		}
		inc.Path = step + inc.Path
		r.ConsumeStepBudget(1 + len(inc.Path)/64)
		to = append(to, inc)
	}
	return to
}

// Result ends the comparison. root is the path of the whole schema.
func (r *State[N]) Result(root string, found Incompatibilities) (Incompatibilities, error) {
	if !r.ConsumeStepBudget(0) {
		return nil, schema.ErrTooComplex
	}
	return r.AppendWithPathPrefix(nil, root, found), nil
}

// Warnings converts the result of a comparison into the list that a schema.CompatibilityWarner
// returns.
func Warnings(found Incompatibilities, err error) (warnings []string) {
	if err != nil {
		return []string{"the check for warnings did not finish: " + err.Error()}
	}
	for _, inc := range found {
		warnings = append(warnings, inc.String())
	}
	return warnings
}
