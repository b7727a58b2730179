package jsonschema

import (
	"fmt"
	"slices"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/internal/compare"
	"github.com/karstlog/karst/internal/schema/internal/jsontree"
)

// CheckCanRead compares the structure of the schemas, with the same results as Confluent's
// registry. It does not decide whether one schema accepts all values of another: it rejects some
// harmless changes, such as const to enum, and leaves some keywords to Warnings.
func (s *parsed) CheckCanRead(old schema.Schema, p schema.CompatibilityPolicy) ([]schema.Incompatibility, error) {
	return s.compare(old, comparison{lenient: p == schema.PolicyLenient})
}

func (s *parsed) compare(old schema.Schema, c comparison) ([]schema.Incompatibility, error) {
	writer, ok := old.(*parsed)
	if !ok {
		return nil, fmt.Errorf("a JSON schema cannot be compared with one of type %s", old.Type())
	}
	c.shapes = shapes{}
	return c.Result("#", c.compareNodes(s.root, writer.root))
}

type incompatibilities = compare.Incompatibilities

// comparison checks whether a reader's schema r accepts everything that a writer's schema w allows.
type comparison struct {
	compare.State[*shape]
	shapes       shapes
	lenient      bool
	withWarnings bool // also report changes that only deserve a warning
}

func (c *comparison) compareNodes(r, w *node) incompatibilities {
	return c.checkReadable(c.shapes.shapeOf(r), c.shapes.shapeOf(w))
}

func (c *comparison) checkReadable(r, w *shape) incompatibilities {
	if !c.ConsumeStepBudget(1) || w.kind == kindNever {
		return nil
	}
	if r.kind == kindAny {
		return c.compareIgnored(r, w)
	}
	if !r.isCombined() && !w.isCombined() && r.family() != w.family() {
		return c.rejectTypeChange(r, w)
	}
	return c.CheckPair(r, w, func() incompatibilities {
		switch {
		case len(r.branches) == 1:
			return c.checkReadable(r.branches[0], w)
		case len(w.branches) == 1:
			return c.checkReadable(r, w.branches[0])
		case r.isCombined() && w.isCombined():
			return c.compareCombinators(r, w)
		case r.kind == kindAnyOf || r.kind == kindOneOf:
			return c.checkAnyPairReadable(r.branches, []*shape{w}, func() incompatibilities { return c.rejectTypeChange(r, w) })
		case w.kind == kindAllOf:
			return c.checkAnyPairReadable([]*shape{r}, w.branches, func() incompatibilities { return c.rejectTypeChange(r, w) })
		case r.family() != w.family():
			return c.rejectTypeChange(r, w)
		}
		return c.AppendWithPathPrefix(c.compareKeywords(r, w), "", c.compareIgnored(r, w))
	})
}

func (c *comparison) rejectTypeChange(r, w *shape) incompatibilities {
	return c.NewIncompatibility("TYPE_CHANGED", "the reader's type is %s, but the writer's type is %s", r, w)
}

// checkAnyPairReadable passes if any of the readers can read any of the writers. Otherwise it
// prefers the incompatibilities of a pair from the same family, which are more informative than
// those that the function unlike returns.
func (c *comparison) checkAnyPairReadable(readers, writers []*shape, unlike func() incompatibilities) incompatibilities {
	var nearest incompatibilities
	for _, r := range readers {
		for _, w := range writers {
			found := c.checkReadable(r, w)
			if len(found) == 0 {
				return nil
			}
			if r.family() == w.family() && (nearest == nil || len(found) < len(nearest)) {
				nearest = found
			}
		}
	}
	if nearest == nil {
		return unlike()
	}
	return nearest
}

func (c *comparison) compareCombinators(r, w *shape) incompatibilities {
	switch {
	case r.kind != w.kind && r.kind != kindAnyOf:
		return c.NewIncompatibility("COMBINED_TYPE_CHANGED", "the reader's type is %s, but the writer's type is %s", r, w)
	case r.kind == kindAllOf && len(r.branches) > len(w.branches):
		return c.NewIncompatibility("PRODUCT_TYPE_EXTENDED", "the reader's %s is more restrictive than the writer's %s", r, w)
	case w.kind != kindAllOf && len(r.branches) < len(w.branches):
		return c.NewIncompatibility("SUM_TYPE_NARROWED", "the reader's %s has fewer branches than the writer's %s", r, w)
	}
	short, long, reads := w.branches, r.branches, func(a, b *shape) incompatibilities { return c.checkReadable(b, a) }
	if len(long) < len(short) {
		short, long, reads = long, short, c.checkReadable
	}
	m := branchMatching{partner: make([]int, len(long)), fits: func(i, j int) bool {
		return len(reads(short[i], long[j])) == 0
	}}
	for i, branch := range short {
		if !c.ConsumeStepBudget(len(long)/64) || m.findPartner(i, make([]bool, len(long))) {
			continue
		}
		for k := 0; c.withWarnings && k < len(long); k++ {
			if found := onlyWarnings(reads(branch, long[(i+k)%len(long)])); len(found) > 0 {
				return found
			}
		}
		found := c.NewIncompatibility("COMBINED_TYPE_SUBSCHEMAS_CHANGED",
			"the branches of the reader's %s cannot be matched one-to-one with those of the writer's %s", r, w)
		for j, other := range long {
			if m.partner[j] == 0 && other.family() == branch.family() {
				return reads(branch, other) // a change within a branch is more informative
			}
		}
		return found
	}
	return nil
}

// branchMatching pairs each branch of one list with a different branch of another list (bipartite
// matching by augmenting paths).
type branchMatching struct {
	fits    func(i, j int) bool
	partner []int // for each branch j, its partner's index i plus 1; 0 while it has none
}

// findPartner finds a partner for the branch i. It first tries the same position in the other list,
// where an unchanged branch would be.
func (m *branchMatching) findPartner(i int, tried []bool) bool {
	for k := range m.partner {
		j := (i + k) % len(m.partner)
		if tried[j] || !m.fits(i, j) {
			continue
		}
		tried[j] = true
		if m.partner[j] == 0 || m.findPartner(m.partner[j]-1, tried) {
			m.partner[j] = i + 1
			return true
		}
	}
	return false
}

// compareKeywords compares two shapes of one family.
func (c *comparison) compareKeywords(r, w *shape) incompatibilities {
	rn, wn := r.node, w.node
	switch r.family() {
	case kindEnum:
		return c.compareValues("ENUM_ARRAY_NARROWED", rn.enum, wn.enum)
	case kindConst:
		return c.compareValues("ENUM_ARRAY_CHANGED", rn.constant, wn.constant)
	case kindNot:
		if len(c.compareNodes(wn.not, rn.not)) > 0 {
			return c.NewIncompatibility("NOT_TYPE_EXTENDED", `the reader's "not" excludes more than the writer's`)
		}
	case "string":
		return c.AppendWithPathPrefix(c.compareBounds(rn, wn, jsontree.String), "", c.comparePatterns(rn.pattern, wn.pattern))
	case "number":
		found := c.AppendWithPathPrefix(c.compareBounds(rn, wn, jsontree.Number), "", c.compareMultipleOf(rn.multipleOf, wn.multipleOf))
		if r.kind == "integer" && w.kind == "number" {
			found = c.AppendWithPathPrefix(found, "", c.NewIncompatibility("TYPE_NARROWED",
				"the reader's type is integer, but the writer's type is number"))
		}
		return found
	case "array":
		members := c.compareArrays(rn.array.forComparison(true),
			wn.array.forComparison(rn.hasCombinators() || !wn.hasCombinators()))
		members = c.AppendWithPathPrefix(members, "", c.compareContains(rn, wn))
		return c.AppendWithPathPrefix(c.compareBounds(rn, wn, jsontree.Array), "", members)
	case "object":
		members := c.compareObjects(rn.object.forComparison(true),
			wn.object.forComparison(rn.hasCombinators() || !wn.hasCombinators()))
		return c.AppendWithPathPrefix(c.compareBounds(rn, wn, jsontree.Object), "", members)
	}
	return nil
}

func (c *comparison) compareValues(rule string, r, w *enumValues) incompatibilities {
	c.ConsumeStepBudget(len(w.keys) / 4)
	for i, key := range w.keys {
		if !r.has[key] {
			return c.NewIncompatibility(rule, "the writer allows %s, and the reader does not", w.list[i].Summary())
		}
	}
	return nil
}

func (c *comparison) compareBounds(r, w *node, of jsontree.Kind) (found incompatibilities) {
	for _, b := range r.bounds {
		if b.of != of {
			continue
		}
		i := slices.IndexFunc(w.bounds, func(old bound) bool { return old.keyword == b.keyword })
		if i < 0 {
			found = append(found, c.NewIncompatibility(b.rule+"_ADDED", "the reader has a %s of %s, and the writer has none",
				b.keyword, b.text)...)
		} else if old := w.bounds[i]; old.limit.Compare(b.limit) == b.sign {
			rule := b.rule + "_INCREASED"
			if b.sign > 0 {
				rule = b.rule + "_DECREASED"
			}
			found = append(found, c.NewIncompatibility(rule, "the reader's %s is %s, and the writer's is %s",
				b.keyword, b.text, old.text)...)
		}
	}
	return found
}

// compareContains compares minContains and maxContains. Confluent's registry does so in every
// draft, and from draft 2019-09 it treats "contains" as implying a minimum of 1.
func (c *comparison) compareContains(r, w *node) incompatibilities {
	counts := func(n *node) *node {
		c.ConsumeStepBudget(len(n.text.Items) / 16)
		var only node
		for _, keyword := range []string{"minContains", "maxContains"} {
			limit := n.text.Get(keyword)
			kind, _ := boundKindOf(keyword)
			if limit == nil && kind.sign < 0 && r.resource.draft >= 2019 && n.array != nil && n.array.contains != nil {
				limit = &jsontree.Value{Kind: jsontree.Number, Text: "1"}
			}
			if limit != nil && limit.Kind == jsontree.Number {
				only.bounds = append(only.bounds, bound{keyword, limit.Summary(), limit.Decimal(), kind})
			}
		}
		return &only
	}
	return c.compareBounds(counts(r), counts(w), jsontree.Null)
}

func (c *comparison) comparePatterns(r, w *pattern) incompatibilities {
	switch {
	case r == nil || w != nil && r.text == w.text:
		return nil
	case w == nil:
		return c.NewIncompatibility("PATTERN_ADDED", "the reader has the pattern %s, and the writer has none", jsontree.QuoteForError(r.text))
	}
	return c.NewIncompatibility("PATTERN_CHANGED", "the reader's pattern is %s, and the writer's is %s",
		jsontree.QuoteForError(r.text), jsontree.QuoteForError(w.text))
}

func (c *comparison) compareMultipleOf(r, w *jsontree.Value) incompatibilities {
	switch {
	case r == nil || w != nil && c.ConsumeStepBudget(len(r.Text)) && w.Decimal().IsMultipleOf(r.Decimal()):
		return nil
	case w == nil:
		return c.NewIncompatibility("MULTIPLE_OF_ADDED", "the reader has a multipleOf of %s, and the writer has none", r.Summary())
	}
	return c.NewIncompatibility("MULTIPLE_OF_CHANGED", "the reader's multipleOf %s does not divide the writer's %s",
		r.Summary(), w.Summary())
}
