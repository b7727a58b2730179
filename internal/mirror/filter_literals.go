package mirror

import (
	"regexp/syntax"
	"slices"
)

// A source leaves out of its list the groups that the mirror's user may not describe, without an
// error. Only a request that names a group is refused. So the mirror asks for each name that
// groups.include spells out.

// maxLiteralNames is the most names that one pattern may stand for and still count as spelled out.
const maxLiteralNames = 100

// LiteralNames returns the names that a list of patterns spells out, such as those of "billing",
// "(eu|us)-orders" and "shop.web". A single dot counts as a dot. A pattern that repeats something,
// such as "shop.*", spells out no name.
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
		return names // the user has written each of them out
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
