package jsonschema

import (
	"slices"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/internal/compare"
)

const notCompared = "NOT_COMPARED"

// Warnings implements schema.CompatibilityWarner. It repeats the comparison with the keywords that
// CheckCanRead ignores, under the strictest policy that passes.
func (s *parsed) Warnings(earlier schema.Schema) []string {
	rejected, _ := s.CheckCanRead(earlier, schema.PolicyStrict) // the call below returns the same error
	return compare.Warnings(s.compare(earlier, comparison{lenient: len(rejected) > 0, withWarnings: true}))
}

func onlyWarnings(found incompatibilities) incompatibilities {
	return slices.DeleteFunc(slices.Clone(found), func(r schema.Incompatibility) bool { return r.Rule != notCompared })
}

// compareIgnored reports the keywords that do not affect compatibility, but that may make the
// reader reject the writer's records.
func (c *comparison) compareIgnored(r, w *shape) (found incompatibilities) {
	if !c.withWarnings || r.node == nil {
		return nil
	}
	warn := func(keyword string, applies bool) {
		if applies {
			found = c.AppendWithPathPrefix(found, "/"+keyword, c.NewIncompatibility(notCompared,
				"the reader's %q may reject records that the writer allows", keyword))
		}
	}
	narrows := func(r, w *node) bool { return len(c.compareNodes(r, w)) > 0 }
	rn, wn := r.node, w.node
	switch r.kind {
	case kindIf:
		warn("if", narrows(rn.ifSchema, wn.ifSchema) || narrows(wn.ifSchema, rn.ifSchema))
		warn("then", narrows(rn.thenSchema, wn.thenSchema))
		warn("else", narrows(rn.elseSchema, wn.elseSchema))
	case "array":
		now, old := rn.array.forComparison(false), wn.array.forComparison(false)
		warn("contains", now.contains != nil && (old.contains == nil || narrows(now.contains, old.contains) ||
			rn.text.Get("maxContains") != nil && narrows(old.contains, now.contains)))
		warn("unevaluatedItems", now.unevaluated != nil && rn.hasCombinators())
	case "object":
		now, old := rn.object.forComparison(false), wn.object.forComparison(false)
		warn("propertyNames", narrows(now.names, old.names))
		warn("unevaluatedProperties", now.unevaluated != nil && rn.hasCombinators())
	case "string", kindAny:
		for _, keyword := range []string{"format", "contentEncoding", "contentMediaType"} {
			warn(keyword, c.textOf(rn, keyword) != "" && c.textOf(rn, keyword) != c.textOf(wn, keyword))
		}
	}
	return found
}

func (c *comparison) textOf(n *node, keyword string) (text string) {
	if n != nil && c.ConsumeStepBudget(len(n.text.Items)/16) {
		text, _ = n.text.GetString(keyword)
	}
	return text
}
