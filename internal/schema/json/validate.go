package jsonschema

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/internal/jsontree"
)

// The step limit of a validation, and therefore its time, grows with the sizes of the schema and
// the record.
const (
	baseSteps    = 4096
	stepsPerNode = 8
	stepsPerByte = 128
	// maxCallDepth allows a few $refs and combinators at each level of the deepest record.
	maxCallDepth = 5 * jsontree.MaxRecordDepth
)

type fieldError = *jsontree.FieldError

// Validate enforces all keywords except those that UnenforcedRules reports.
func (s *parsed) Validate(p schema.Payload) error {
	if _, err := schema.CheckJSONValueCount(p.Bytes); err != nil {
		return err
	}
	v, err := jsontree.Parse(p.Bytes, jsontree.MaxRecordDepth)
	if err != nil {
		return err
	}
	w := s.newValidator(p.Bytes)
	return w.validate(s.root, v)
}

func (s *parsed) newValidator(record []byte) validator {
	if s.patternBudget != nil {
		s.patternBudget.StartRecord(len(record))
	}
	return validator{steps: baseSteps + stepsPerNode*s.nodes + stepsPerByte*len(record), patternBudget: s.patternBudget}
}

func (w *validator) validate(root *node, v *jsontree.Value) error {
	f := w.check(root, v, nil)
	if w.tooSlow != nil {
		return fmt.Errorf("validating the record against the pattern %s takes too long", jsontree.QuoteForError(w.tooSlow.text))
	} else if w.steps < 0 {
		return errors.New("validating the record against this schema takes too many steps")
	}
	return f.Err()
}

type validator struct {
	steps int // steps left; if negative, all results are invalid
	depth int
	scope []*resource // enclosing resources that have dynamic anchors, outermost first
	// openBranches counts the branches in progress that may fail without failing the record.
	// Several of them often check the same value against the same definition, so refResults caches
	// those results.
	openBranches int
	refResults   map[visit]outcome
	// assumptions counts the unenforced rules that were assumed to hold. A branch that passes only
	// by assumption never causes a record to be rejected, as it otherwise would under "not".
	assumptions int

	patternBudget *schema.RegexTimeBudget
	tooSlow       *pattern

	// If collectObjects is set, objects lists each object with the schemas that it has matched.
	collectObjects bool
	objects        []visit
}

type outcome struct {
	err         fieldError
	assumptions int
}

type visit struct {
	schema *node
	value  *jsontree.Value
}

// evaluatedItems marks the items of an array or members of an object that some keyword has
// evaluated. It is nil unless an unevaluatedItems or unevaluatedProperties keyword needs it.
type evaluatedItems []bool

func (m evaluatedItems) set(i int) {
	if m != nil {
		m[i] = true
	}
}

// check validates the value v against the schema n. If v is valid, it marks the evaluated items in
// seen.
func (w *validator) check(n *node, v *jsontree.Value, seen evaluatedItems) fieldError {
	w.steps -= 1 + len(v.Items)/4 + len(v.Text)/64
	if w.depth > maxCallDepth {
		w.steps = -1
	}
	switch {
	case n == nil || w.steps < 0:
		return nil
	case n.never:
		return jsontree.Errorf("the schema does not allow any value here")
	}
	var own evaluatedItems
	rest := n.unevaluated(v)
	if seen != nil || rest != nil {
		own = make(evaluatedItems, len(v.Items))
	}
	outer := len(w.scope)
	if len(n.resource.dynamic) > 0 && !slices.Contains(w.scope, n.resource) {
		w.scope = append(w.scope, n.resource)
	}
	w.depth++
	f := w.checkKeywords(n, v, own)
	for i := 0; f == nil && rest != nil && i < len(own); i++ {
		if !own[i] {
			f = w.checkItem(rest, v, i, own)
		}
	}
	w.depth, w.scope = w.depth-1, w.scope[:outer]
	for i := 0; f == nil && i < len(seen); i++ {
		seen[i] = seen[i] || own[i]
	}
	return f
}

func (n *node) unevaluated(v *jsontree.Value) *node {
	if v.Kind == jsontree.Array && n.array != nil {
		return n.array.unevaluated
	} else if v.Kind == jsontree.Object && n.object != nil {
		return n.object.unevaluated
	}
	return nil
}

// checkItem validates the item or member i of v against the schema n, unless n is nil.
func (w *validator) checkItem(n *node, v *jsontree.Value, i int, seen evaluatedItems) fieldError {
	if n == nil {
		return nil
	}
	seen.set(i)
	f := w.check(n, &v.Items[i], nil)
	if f == nil {
		return nil
	} else if v.Kind == jsontree.Array {
		return f.AtIndex(i)
	}
	return f.InField(v.Items[i].Name)
}

// checkBranch validates v like check, for a schema whose failure does not make the whole record
// invalid. sure reports that v matches without any assumption.
func (w *validator) checkBranch(n *node, v *jsontree.Value, seen evaluatedItems) (sure bool, f fieldError) {
	assumptions, objects := w.assumptions, len(w.objects)
	w.openBranches++
	f = w.check(n, v, seen)
	w.openBranches--
	if f != nil {
		w.assumptions, w.objects = assumptions, w.objects[:objects]
	}
	return f == nil && w.assumptions == assumptions, f
}

func (w *validator) checkKeywords(n *node, v *jsontree.Value, seen evaluatedItems) fieldError {
	f := w.checkSimpleKeywords(n, v)
	if f == nil && v.Kind == jsontree.Array && n.array != nil {
		f = w.checkArray(n, v, seen)
	}
	if f == nil && v.Kind == jsontree.Object && n.object != nil {
		f = w.checkObject(n.object, v, seen)
		if w.collectObjects { // charge for the search for absent properties and the entry's memory
			w.objects = append(w.objects, visit{n, v})
			w.steps -= 16 + len(n.object.properties)*(1+len(v.Items)/64)
		}
	}
	if f == nil && n.ref != nil {
		f = w.checkRef(n, v, seen)
	}
	if f == nil {
		f = w.checkCombinators(n, v, seen)
	}
	return f
}

func hasType(v *jsontree.Value, name string) bool {
	return name == v.Kind.String() || name == "integer" && v.Kind == jsontree.Number && v.Decimal().IsInteger()
}

// checkSimpleKeywords checks a value against the keywords that have no subschemas.
func (w *validator) checkSimpleKeywords(n *node, v *jsontree.Value) fieldError {
	if n.types != nil && !slices.ContainsFunc(n.types, func(t string) bool { return hasType(v, t) }) {
		return jsontree.Errorf("%s is not of type %s", v.Summary(), strings.Join(n.types, " or "))
	}
	for _, allowed := range [...]*enumValues{n.enum, n.constant} {
		if allowed != nil && !allowed.has[w.key(v)] {
			return jsontree.Errorf("%s is not among the allowed values: %s", v.Summary(), allowed)
		}
	}
	for i := range n.bounds {
		if b := &n.bounds[i]; b.of == v.Kind && b.of != jsontree.Null && !b.allows(numberOrLength(v)) {
			return jsontree.Errorf("%s violates the %s of %s", v.Summary(), b.keyword, b.text)
		}
	}
	if m := n.multipleOf; m != nil && v.Kind == jsontree.Number {
		w.steps -= len(m.Text)
		if !v.Decimal().IsMultipleOf(m.Decimal()) {
			return jsontree.Errorf("%s is not a multiple of %s", v.Summary(), m.Summary())
		}
	}
	if n.isMetaschema || n.hasFormat && v.Kind == jsontree.String {
		w.assumptions++
	}
	if p := n.pattern; p != nil && v.Kind == jsontree.String && !w.mayMatch(p, v.Text) {
		return jsontree.Errorf("%s does not match the pattern %s", v.Summary(), jsontree.QuoteForError(p.text))
	}
	return nil
}

func (set *enumValues) String() string {
	var shown []string
	for i := range set.list[:min(len(set.list), 8)] {
		shown = append(shown, set.list[i].Summary())
	}
	if len(set.list) > len(shown) {
		shown = append(shown, "...")
	}
	return strings.Join(shown, ", ")
}

func (w *validator) key(v *jsontree.Value) string {
	key := v.Append(nil, jsontree.StyleCanonical)
	w.steps -= len(key) / 16
	return string(key)
}

// mayMatch reports whether s matches p. If the pattern is not enforced, it returns true and counts
// an assumption.
func (w *validator) mayMatch(p *pattern, s string) (matches bool) {
	switch w.steps -= p.matchCost(s); {
	case w.steps < 0:
		return false
	case p.exact != nil && w.patternBudget != nil:
		return p.exact().MatchString(s)
	case p.re != nil && !p.meaningDiffers:
		return p.re.MatchString(s)
	case w.patternBudget == nil || p.backtracking() == nil:
		w.assumptions++
		return true
	}
	var err error
	if !w.patternBudget.RunMatch(func() { matches, err = p.backtracking().MatchString(s) }) || err != nil {
		w.steps, w.tooSlow = -1, p
	}
	return matches
}

// numberOrLength returns what a bound limits: a number itself, or a length.
func numberOrLength(v *jsontree.Value) jsontree.Decimal {
	switch v.Kind {
	case jsontree.Number:
		return v.Decimal()
	case jsontree.String:
		return decimal(utf8.RuneCountInString(v.Text))
	}
	return decimal(len(v.Items))
}

func decimal(n int) jsontree.Decimal { return (&jsontree.Value{Text: strconv.Itoa(n)}).Decimal() }

func (b *bound) allows(d jsontree.Decimal) bool {
	beyond := d.Compare(b.limit) * b.sign
	return beyond < 0 || beyond == 0 && !b.exclusive
}

func (w *validator) checkRef(n *node, v *jsontree.Value, seen evaluatedItems) fieldError {
	target := n.ref
	for i := len(w.scope) - 1; n.dynamic != nil && i >= 0; i-- {
		target = cmp.Or(w.scope[i].dynamic[*n.dynamic], target)
	}
	if w.openBranches == 0 || len(v.Items) == 0 || seen != nil || len(w.scope) > 0 || w.collectObjects {
		return w.check(target, v, seen)
	}
	before := w.assumptions
	o, ok := w.refResults[visit{target, v}]
	if !ok {
		o.err = w.check(target, v, nil)
		o.assumptions = min(1, w.assumptions-before)
		if w.refResults == nil {
			w.refResults = map[visit]outcome{}
		}
		if len(w.refResults) == maxRefResults {
			clear(w.refResults)
		}
		w.refResults[visit{target, v}] = o
	}
	w.assumptions = before + o.assumptions
	return o.err
}

// maxRefResults limits the number of entries in validator.refResults.
const maxRefResults = 1 << 14

func (w *validator) checkCombinators(n *node, v *jsontree.Value, seen evaluatedItems) fieldError {
	for _, branch := range n.allOf {
		if f := w.check(branch, v, seen); f != nil {
			return f
		}
	}
	if n.anyOf != nil {
		if _, f := w.countMatchingBranches(n.anyOf, v, seen, seen == nil && !w.collectObjects); f != nil {
			return f
		}
	}
	if n.oneOf != nil {
		if passed, f := w.countMatchingBranches(n.oneOf, v, seen, false); f != nil {
			return f
		} else if passed > 1 {
			return jsontree.Errorf("%s matches %d branches of a oneOf, but must match exactly one", v.Summary(), passed)
		}
	}
	if n.not != nil {
		if sure, _ := w.checkBranch(n.not, v, nil); sure {
			return jsontree.Errorf(`%s is forbidden by the schema's "not" keyword`, v.Summary())
		}
	}
	if n.ifSchema == nil {
		return nil
	}
	if sure, f := w.checkBranch(n.ifSchema, v, seen); sure {
		return w.check(n.thenSchema, v, seen)
	} else if f != nil {
		return w.check(n.elseSchema, v, seen)
	}
	_, then := w.checkBranch(n.thenSchema, v, seen)
	if _, otherwise := w.checkBranch(n.elseSchema, v, seen); otherwise == nil {
		return nil
	}
	return then
}

// countMatchingBranches counts the schemas in list that v matches without any assumption. If no
// schema can match, it returns the error with the longest path within v.
func (w *validator) countMatchingBranches(list []*node, v *jsontree.Value, seen evaluatedItems, oneIsEnough bool,
) (int, fieldError) {
	passed, depth, possible := 0, 0, false
	var deepest fieldError
	for _, branch := range list {
		if sure, f := w.checkBranch(branch, v, seen); f == nil {
			possible = true
			if sure {
				passed++
			}
			if oneIsEnough || w.steps < 0 {
				break
			}
		} else if d := f.Depth(); d > depth || d == depth && branch.namesTypeOf(v) {
			deepest, depth = f, d
		}
	}
	switch {
	case possible:
		return passed, nil
	case deepest != nil:
		return 0, deepest
	}
	return 0, jsontree.Errorf("%s matches none of the %d alternatives", v.Summary(), len(list))
}

// namesTypeOf reports whether n names the type of v.
func (n *node) namesTypeOf(v *jsontree.Value) bool {
	return slices.ContainsFunc(n.target().types, func(t string) bool { return hasType(v, t) })
}

func (w *validator) checkArray(n *node, v *jsontree.Value, seen evaluatedItems) fieldError {
	a := n.array
	for i := range v.Items {
		if f := w.checkItem(cmp.Or(a.items, a.tupleSchemaAt(i)), v, i, seen); f != nil {
			return f
		}
	}
	if a.unique {
		first := make(map[string]int, len(v.Items))
		for i := 0; i < len(v.Items) && w.steps >= 0; i++ {
			key := w.key(&v.Items[i])
			if j, ok := first[key]; ok {
				return jsontree.Errorf("the item is a duplicate of item %d, but items must be unique", j).AtIndex(i)
			}
			first[key] = i
		}
	}
	if a.contains != nil {
		return w.checkContains(n, v, seen)
	}
	return nil
}

// tupleSchemaAt returns the schema for a position of a tuple, or nil.
func (a *arrayRules) tupleSchemaAt(i int) *node {
	if i < len(a.tuple) {
		return a.tuple[i]
	}
	return a.additional
}

func (w *validator) checkContains(n *node, v *jsontree.Value, seen evaluatedItems) fieldError {
	count, surely, needsOne := 0, 0, true
	for i := range v.Items {
		if sure, f := w.checkBranch(n.array.contains, &v.Items[i], nil); f == nil {
			count++
			if sure {
				surely++
			}
			seen.set(i)
		}
	}
	for _, b := range n.bounds {
		if b.of != jsontree.Null {
			continue
		}
		needsOne = needsOne && b.sign > 0
		if !b.allows(decimal(count)) && !b.allows(decimal(surely)) {
			return jsontree.Errorf(`%d items match "contains", which violates the %s of %s`, count, b.keyword, b.text)
		}
	}
	if needsOne && count == 0 {
		return jsontree.Errorf(`no item matches "contains"`)
	}
	return nil
}

func (w *validator) checkObject(o *objectRules, v *jsontree.Value, seen evaluatedItems) fieldError {
	has := func(name string) bool { return v.Get(name) != nil }
	if len(v.Items) > 32 && len(o.required)+len(o.dependents) > 0 {
		names := make(map[string]bool, len(v.Items))
		for i := range v.Items {
			names[v.Items[i].Name] = true
		}
		has = func(name string) bool { return names[name] }
	}
	w.steps -= (len(o.required) + len(o.dependents)) / 16
	for _, name := range o.required {
		if !has(name) {
			return jsontree.Errorf("the required field is missing").InField(name)
		}
	}
	for i := range v.Items {
		if f := w.checkMember(o, v, i, seen); f != nil {
			return f
		}
	}
	for _, d := range o.dependents {
		if !has(d.name) {
			continue
		}
		w.steps -= len(d.required) / 16
		if i := slices.IndexFunc(d.required, func(name string) bool { return !has(name) }); i >= 0 {
			return jsontree.Errorf("the field is missing, but is required when %s is present",
				jsontree.QuoteForError(d.name)).InField(d.required[i])
		}
		if f := w.check(d.schema, v, seen); f != nil {
			return f
		}
	}
	return nil
}

func (w *validator) checkMember(o *objectRules, v *jsontree.Value, i int, seen evaluatedItems) fieldError {
	name := v.Items[i].Name
	if o.names != nil {
		if f := w.check(o.names, &jsontree.Value{Kind: jsontree.String, Text: name}, nil); f != nil {
			return f.InField(name)
		}
	}
	own := o.byName[name]
	f, covered := w.checkItem(own, v, i, seen), own != nil
	for j := 0; f == nil && j < len(o.patterns) && w.steps >= 0; j++ {
		p, before := o.patterns[j], w.assumptions
		matches := w.mayMatch(p.pattern, name)
		if w.assumptions > before { // the pattern is unenforced, so accept the member
			covered = true
			seen.set(i)
		} else if matches {
			f, covered = w.checkItem(p.schema, v, i, seen), true
		}
	}
	if f != nil || covered {
		return f
	}
	return w.checkItem(o.additional, v, i, seen)
}
