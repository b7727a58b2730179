package mirror

import (
	"regexp/syntax"
	"slices"
)

// A source silently omits from its group list the groups that the mirror's user may not describe.
// Only a request for a specific group fails with an error. The mirror therefore requests each name
// that groups.include lists literally.

// maxLiteralNames is the maximum number of names that one pattern may match and still be expanded
// to literal names.
const maxLiteralNames = 100

// LiteralNames expands the patterns in a list that match a small, fixed set of names, such as
// "billing", "(eu|us)-orders" and "shop.web". A single dot counts as a literal dot. A pattern with
// a repetition, such as "shop.*", yields no name.
func LiteralNames(list string) (names []string) {
	for _, p := range SplitPatterns(list) {
		if re, err := syntax.Parse(p, syntax.Perl); err == nil {
			names = append(names, expandLiterals(re)...)
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "" })
}

func expandLiterals(re *syntax.Regexp) (names []string) {
	switch re.Op {
	case syntax.OpLiteral:
		names = []string{string(re.Rune)}
	case syntax.OpAnyCharNotNL:
		names = []string{"."}
	case syntax.OpEmptyMatch, syntax.OpBeginText, syntax.OpEndText:
		names = []string{""}
	case syntax.OpQuest:
		names = append(expandLiterals(re.Sub[0]), "")
	case syntax.OpCharClass:
		for bounds := range slices.Chunk(re.Rune, 2) {
			for r := bounds[0]; r <= bounds[1] && len(names) <= maxLiteralNames; r++ {
				names = append(names, string(r))
			}
		}
	case syntax.OpCapture, syntax.OpAlternate:
		for _, sub := range re.Sub {
			names = append(names, expandLiterals(sub)...)
		}
		return names // the pattern spells out each name
	case syntax.OpConcat:
		names = []string{""}
		for _, sub := range re.Sub {
			if names = concatenations(names, expandLiterals(sub)); len(names) > maxLiteralNames {
				break
			}
		}
	}
	if len(names) > maxLiteralNames {
		return nil
	}
	return names
}

func concatenations(heads, tails []string) (all []string) {
	for _, head := range heads {
		for _, tail := range tails {
			all = append(all, head+tail)
		}
	}
	return all
}
