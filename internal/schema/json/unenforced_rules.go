package jsonschema

import (
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/internal/jsontree"
)

func (s *parsed) WithAllPatterns(t *schema.RegexTimeBudget) schema.Schema {
	own := *s
	own.patternBudget = t
	return &own
}

func (s *parsed) UnenforcedRules(allPatterns bool) (notes []string) {
	for _, text := range slices.Sorted(maps.Keys(s.patterns)) {
		switch p, name := s.patterns[text], "the pattern "+jsontree.QuoteForError(text); {
		case p.exact != nil && !allPatterns:
			notes = append(notes, name+" is not enforced exactly while karst.json.confluent is false: the dot and "+
				"classes such as \\s follow Go's regular expression rules")
		case p.re != nil && !p.meaningDiffers:
		case p.backtracking() == nil:
			notes = append(notes, name+" is not enforced: its syntax is not supported, or the schema's patterns are "+
				"too long")
		case !allPatterns:
			notes = append(notes, name+" is not enforced while karst.json.confluent is false")
		}
	}
	for _, what := range slices.Sorted(maps.Keys(s.unenforced)) {
		notes = append(notes, what+" is not enforced")
	}
	if len(notes) > schema.MaxIncompatibilities {
		return append(notes[:schema.MaxIncompatibilities], "additional rules are also not enforced")
	}
	return notes
}
