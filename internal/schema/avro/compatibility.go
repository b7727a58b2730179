package avro

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/internal/compare"
	"github.com/karstlog/karst/internal/schema/internal/jsontree"
)

// CheckCanRead applies the specification's rules of schema resolution. The rules have the same
// names as in the Java library, and a path looks like Order.lines[].amount.
func (s *parsed) CheckCanRead(old schema.Schema, _ schema.CompatibilityPolicy) ([]schema.Incompatibility, error) {
	return s.compare(old, comparison{})
}

// Warnings implements schema.CompatibilityWarner. It covers logical types, which schema resolution
// ignores.
func (s *parsed) Warnings(earlier schema.Schema) []string {
	return compare.Warnings(s.compare(earlier, comparison{withWarnings: true}))
}

func (s *parsed) compare(old schema.Schema, c comparison) ([]schema.Incompatibility, error) {
	writer, ok := old.(*parsed)
	if !ok {
		return nil, fmt.Errorf("an Avro schema cannot be compared with one of type %s", old.Type())
	}
	return c.Result(cmp.Or(s.root.name.short, string(s.root.kind)), c.checkReadable(s.root, writer.root))
}

type comparison struct {
	compare.State[*node]
	withWarnings bool // also report changes that only deserve a warning
}

func (c *comparison) checkReadable(r, w *node) (found compare.Incompatibilities) {
	switch {
	case !c.ConsumeStepBudget(1):
		return nil
	case w.kind == kindUnion:
		for _, branch := range w.branches {
			found = c.AppendWithPathPrefix(found, "", c.checkReadable(r, branch))
		}
		return found
	case r.kind == kindUnion:
		return c.compareWithAnyBranch(r, w)
	case !promotes(w.kind, r.kind):
		return c.NewIncompatibility("TYPE_MISMATCH", "the reader's %s cannot read the writer's %s", r, w)
	case c.withWarnings && changesMeaning(r, w):
		return c.NewIncompatibility("MEANING_CHANGED", "the reader type is %s but the writer type is %s, and values are not "+
			"converted between them",
			r.logicalTypeName(), w.logicalTypeName())
	case r.kind == kindArray:
		return c.AppendWithPathPrefix(nil, "[]", c.checkReadable(r.item, w.item))
	case r.kind == kindMap:
		return c.AppendWithPathPrefix(nil, "{}", c.checkReadable(r.item, w.item))
	case r.isNamed():
		return c.CheckPair(r, w, func() compare.Incompatibilities { return c.compareNamed(r, w) })
	}
	return nil
}

// changesMeaning reports whether the reader's logical type interprets the writer's value
// differently, or cannot represent it.
func changesMeaning(r, w *node) bool {
	if r.isDecimal() || w.isDecimal() {
		return r.logical != w.logical || r.scale != w.scale || r.precision < w.precision
	}
	return r.logical != w.logical && r.logical != "" && w.logical != ""
}

func (n *node) logicalTypeName() string {
	if n.precision > 0 {
		return fmt.Sprintf("decimal(%d,%d)", n.precision, n.scale)
	}
	return cmp.Or(jsontree.TruncateForError(n.logical), n.String())
}

// promotes reports whether a value that was written as one kind can be read as another.
func promotes(from, to kind) bool {
	switch from {
	case kindInt:
		return to == kindInt || promotes(kindLong, to)
	case kindLong:
		return to == kindLong || promotes(kindFloat, to)
	case kindFloat:
		return to == kindFloat || to == kindDouble
	case kindString, kindBytes:
		return to == kindString || to == kindBytes
	}
	return from == to
}

func (c *comparison) sameName(r, w *node) bool {
	c.ConsumeStepBudget(len(r.aliases) / 16)
	return r.name.short == w.name.short || slices.Contains(r.aliases, w.name)
}

func (c *comparison) compareWithAnyBranch(r, w *node) compare.Incompatibilities {
	// Usually the branch has kept its name, which avoids searching a union with thousands of
	// branches.
	if i, ok := r.index[w.branchName()]; ok {
		if found := c.checkReadable(r.branches[i], w); len(found) == 0 || c.withWarnings {
			return found
		}
	}
	var nearest compare.Incompatibilities
	c.ConsumeStepBudget(len(r.branches) / 16)
	for _, branch := range r.branches {
		if promotes(w.kind, branch.kind) && c.sameName(branch, w) {
			if nearest = c.checkReadable(branch, w); len(nearest) == 0 || c.withWarnings {
				return nearest
			}
		}
	}
	found := c.NewIncompatibility("MISSING_UNION_BRANCH", "no branch of the reader's %s can read the writer's %s", r, w)
	// In a chain of optional records, make sure that the innermost incompatibility is reported.
	if len(nearest) > 0 && nearest[0].Rule == found[0].Rule {
		return nearest
	}
	return c.AppendWithPathPrefix(found, "", nearest)
}

func (c *comparison) compareNamed(r, w *node) (found compare.Incompatibilities) {
	if !c.sameName(r, w) {
		found = c.NewIncompatibility("NAME_MISMATCH", "the reader's %s is named %s in the writer schema; use the writer's name, "+
			"or add that name to the reader's aliases", r, jsontree.QuoteForError(w.branchName()))
	}
	switch {
	case r.kind == kindRecord:
		for i := range r.fields {
			found = c.AppendWithPathPrefix(found, "."+jsontree.TruncateForError(r.fields[i].name), c.field(&r.fields[i], r, w))
		}
	case r.kind == kindEnum:
		found = c.AppendWithPathPrefix(found, "", c.compareEnum(r, w))
	case r.size != w.size:
		found = c.AppendWithPathPrefix(found, "", c.NewIncompatibility("FIXED_SIZE_MISMATCH",
			"the reader's %s has size %d but the writer's has size %d",
			r, r.size, w.size))
	}
	return found
}

func (c *comparison) field(f *field, r, w *node) compare.Incompatibilities {
	if !c.ConsumeStepBudget(1 + len(f.aliases)) {
		return nil
	}
	i, ok := w.index[f.name]
	for _, alias := range f.aliases {
		if j, has := w.index[alias]; has && ok && i != j {
			return c.NewIncompatibility("AMBIGUOUS_FIELD", "the reader's field matches both %s and %s in the writer schema; "+
				"remove an alias",
				jsontree.QuoteForError(w.fields[i].name), jsontree.QuoteForError(alias))
		} else if has {
			i, ok = j, true
		}
	}
	if c.withWarnings && ok && w.fields[i].name != f.name {
		if _, taken := r.index[w.fields[i].name]; taken {
			return c.NewIncompatibility("FIELD_TAKEN", "the reader has a field named %s, but an alias maps the writer's field "+
				"of that name to a different field",
				jsontree.QuoteForError(w.fields[i].name))
		}
	}
	switch {
	case ok:
		return c.checkReadable(f.typ, w.fields[i].typ)
	case f.defaultValue != nil:
		return nil
	}
	return c.NewIncompatibility("READER_FIELD_MISSING_DEFAULT_VALUE",
		"the writer schema has no field %s, so the reader's field must have a default value", jsontree.QuoteForError(f.name))
}

func (c *comparison) compareEnum(r, w *node) compare.Incompatibilities {
	if r.defaultValue != nil {
		if _, ok := r.index[r.defaultValue.Text]; ok {
			return nil
		}
	}
	c.ConsumeStepBudget(len(w.symbols) / 4)
	var missing []string
	for _, symbol := range w.symbols {
		if _, ok := r.index[symbol]; !ok {
			missing = append(missing, symbol)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return c.NewIncompatibility("MISSING_ENUM_SYMBOLS", "the reader's %s has no default and is missing these symbols of the "+
		"writer's enum: %s",
		r, jsontree.TruncateForError(strings.Join(missing, ", ")))
}
