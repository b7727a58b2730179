package jsonschema

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/karstlog/karst/internal/schema/internal/jsontree"
)

// hasCombinators reports whether a subschema may evaluate items or properties that n does not list.
// If so, a writer's unevaluatedItems or unevaluatedProperties does not limit what a reader without
// such subschemas must accept.
func (n *node) hasCombinators() bool {
	return n.ref != nil || n.ifSchema != nil || len(n.allOf)+len(n.anyOf)+len(n.oneOf) > 0 ||
		n.array != nil && n.array.contains != nil ||
		n.object != nil && slices.ContainsFunc(n.object.dependents, func(d dependent) bool { return d.schema != nil })
}

// forComparison returns the array rules to compare. If closes is set, unevaluatedItems serves as
// the schema of the items that have no other.
func (a *arrayRules) forComparison(closes bool) *arrayRules {
	rules := *cmp.Or(a, &arrayRules{})
	if closes && rules.tuple == nil {
		rules.items = cmp.Or(rules.items, rules.unevaluated)
	} else if closes {
		rules.additional = cmp.Or(rules.additional, rules.unevaluated)
	}
	return &rules
}

// forComparison returns the object rules to compare. If closes is set, unevaluatedProperties serves
// as the schema of the properties that have no other.
func (o *objectRules) forComparison(closes bool) *objectRules {
	rules := *cmp.Or(o, &objectRules{})
	if closes {
		rules.additional = cmp.Or(rules.additional, rules.unevaluated)
	}
	return &rules
}

func (c *comparison) compareArrays(r, w *arrayRules) (found incompatibilities) {
	if r.unique && !w.unique {
		found = c.NewIncompatibility("UNIQUE_ITEMS_ADDED", "the reader requires unique items, and the writer does not")
	}
	found = c.AppendWithPathPrefix(found, "/items", c.compareNodes(r.items, w.items))
	for i := 0; i < max(len(r.tuple), len(w.tuple)) && c.ConsumeStepBudget(1); i++ {
		changes := c.compareNodes(r.tupleSchemaAt(i), w.tupleSchemaAt(i))
		switch {
		case len(changes) == 0:
		case i >= len(w.tuple) && c.shapes.shapeOf(w.additional).kind == kindAny:
			changes = c.NewIncompatibility("ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
				"the reader restricts the array item at this position, but the writer allows any value")
		case i >= len(r.tuple) && c.shapes.shapeOf(r.additional).kind == kindNever:
			changes = c.NewIncompatibility("ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
				"the writer defines an array item at this position, but the reader does not allow one")
		}
		found = c.AppendWithPathPrefix(found, "/items/"+strconv.Itoa(i), changes)
	}
	return c.AppendWithPathPrefix(found, "/additionalItems", c.compareAdditional("ADDITIONAL_ITEMS_REMOVED", r.additional, w.additional))
}

// compareAdditional compares the schemas for the items or properties that are not listed.
func (c *comparison) compareAdditional(rule string, r, w *node) incompatibilities {
	found := c.compareNodes(r, w)
	if len(found) > 0 && c.shapes.shapeOf(r).kind == kindNever {
		return c.NewIncompatibility(rule, "the writer allows additional properties or items, and the reader does not")
	}
	return found
}

func (c *comparison) compareObjects(r, w *objectRules) (found incompatibilities) {
	if !c.ConsumeStepBudget((len(r.properties) + len(w.properties) + len(r.required) + len(w.required)) / 4) {
		return nil
	}
	required, wasRequired := setOf(r.required), setOf(w.required)
	add := func(name string, changes incompatibilities) {
		if len(changes) > 0 {
			found = c.AppendWithPathPrefix(found, "/properties/"+jsontree.TruncateForError(name), changes)
		}
	}
	for _, p := range r.properties {
		if old := w.byName[p.name]; old != nil {
			add(p.name, c.compareNodes(p.schema, old))
		} else if !c.lenient || required[p.name] && !hasDefault(p.schema) {
			add(p.name, c.checkAddedProperty(p, w))
		}
	}
	for _, p := range w.properties {
		if r.byName[p.name] == nil && !c.lenient {
			add(p.name, c.checkRemovedProperty(p, r))
		}
	}
	for _, name := range r.required {
		if !wasRequired[name] && !hasDefault(r.byName[name]) {
			add(name, c.NewIncompatibility("REQUIRED_ATTRIBUTE_ADDED",
				"the reader requires %s and has no default for it, but the writer may omit it", jsontree.QuoteForError(name)))
		}
	}
	found = c.AppendWithPathPrefix(found, "", c.compareUnlisted(r, w))
	return c.AppendWithPathPrefix(found, "", c.compareDependents(r, w))
}

func setOf(names []string) map[string]bool {
	set := make(map[string]bool, len(names))
	for _, name := range names {
		set[name] = true
	}
	return set
}

func hasDefault(n *node) bool { return n != nil && (n.hasDefault || n.target().hasDefault) }

// schemaForUnlisted returns the schema for a property that o does not list.
func (c *comparison) schemaForUnlisted(o *objectRules, name string) *node {
	for _, p := range o.patterns {
		if !c.ConsumeStepBudget(p.pattern.matchCost(name)) || p.pattern.re != nil && p.pattern.re.MatchString(name) {
			return p.schema
		}
	}
	return o.additional
}

func (c *comparison) checkAddedProperty(p property, w *objectRules) incompatibilities {
	old := c.schemaForUnlisted(w, p.name)
	switch {
	case len(c.compareNodes(p.schema, old)) == 0:
		return nil
	case c.shapes.shapeOf(old).kind == kindAny:
		return c.NewIncompatibility("PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", "only the reader defines %s, and the writer's open "+
			"content model allows any value for that property; set \"additionalProperties\": false from the first "+
			"version of a schema, or set the compatibility policy to LENIENT", jsontree.QuoteForError(p.name))
	}
	return c.NewIncompatibility("PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
		"only the reader defines %s, and the reader rejects values that the writer allows for that property",
		jsontree.QuoteForError(p.name))
}

func (c *comparison) checkRemovedProperty(p property, r *objectRules) incompatibilities {
	now := c.schemaForUnlisted(r, p.name)
	switch {
	case len(c.compareNodes(now, p.schema)) == 0:
		return nil
	case c.shapes.shapeOf(now).kind == kindNever:
		return c.NewIncompatibility("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
			"only the writer defines %s, and the reader does not allow additional properties", jsontree.QuoteForError(p.name))
	}
	return c.NewIncompatibility("PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
		"only the writer defines %s, and the reader rejects values that the writer allows for that property",
		jsontree.QuoteForError(p.name))
}

// compareUnlisted compares patternProperties and additionalProperties.
func (c *comparison) compareUnlisted(r, w *objectRules) (found incompatibilities) {
	if !c.ConsumeStepBudget(len(r.patterns) * len(w.patterns) / 16) {
		return nil
	}
	under := func(o *objectRules, p *pattern) (*node, bool) {
		if i := slices.IndexFunc(o.patterns, func(q patternProperty) bool { return q.pattern.text == p.text }); i >= 0 {
			return o.patterns[i].schema, true
		}
		return o.additional, false
	}
	for _, p := range r.patterns {
		if old, both := under(w, p.pattern); both || !c.lenient {
			found = c.AppendWithPathPrefix(found, "/patternProperties/"+jsontree.TruncateForError(p.pattern.text), c.compareNodes(p.schema, old))
		}
	}
	for _, p := range w.patterns {
		if now, both := under(r, p.pattern); !both && !c.lenient {
			found = c.AppendWithPathPrefix(found, "/patternProperties/"+jsontree.TruncateForError(p.pattern.text), c.compareNodes(now, p.schema))
		}
	}
	if c.lenient && c.shapes.shapeOf(r.additional).kind == kindNever {
		return found
	}
	return c.AppendWithPathPrefix(found, "/additionalProperties",
		c.compareAdditional("ADDITIONAL_PROPERTIES_REMOVED", r.additional, w.additional))
}

func (c *comparison) compareDependents(r, w *objectRules) (found incompatibilities) {
	if len(r.dependents) == 0 {
		return nil
	}
	schemas, requires := map[string][]*node{}, map[[2]string]bool{}
	for _, d := range w.dependents {
		c.ConsumeStepBudget(1 + len(d.required))
		if d.schema != nil {
			schemas[d.name] = append(schemas[d.name], d.schema) // two keywords may each define one
		}
		for _, name := range d.required {
			requires[[2]string{d.name, name}] = true
		}
	}
	for _, d := range r.dependents {
		changes := c.compareNodes(d.schema, nil)
		for _, old := range schemas[d.name] {
			if len(changes) > 0 {
				changes = c.compareNodes(d.schema, old)
			}
		}
		if len(changes) > 0 && schemas[d.name] == nil {
			changes = c.NewIncompatibility("DEPENDENCY_SCHEMA_ADDED",
				"only the reader has a dependent schema that applies when %s is present", jsontree.QuoteForError(d.name))
		}
		c.ConsumeStepBudget(len(d.required))
		if i := slices.IndexFunc(d.required, func(name string) bool { return !requires[[2]string{d.name, name}] }); i >= 0 {
			changes = c.NewIncompatibility("DEPENDENCY_ARRAY_EXTENDED", "only the reader requires %s when %s is present",
				jsontree.QuoteForError(d.required[i]), jsontree.QuoteForError(d.name))
		}
		found = c.AppendWithPathPrefix(found, "/dependencies/"+jsontree.TruncateForError(d.name), changes)
	}
	return found
}
