package config

import (
	"strings"

	"github.com/karstlog/karst/internal/util/spelling"
)

// SuggestOptionName returns the known option of the scope whose name is nearest to name, or "" if
// none is near. It tolerates typos in up to a fifth of the characters, and the right words in the
// wrong order or with the wrong separator.
func SuggestOptionName(s Scope, name string) string {
	want := normalizeName(name)
	if o, ok := find(ScopeTopic, want); ok && s == ScopeBroker && len(o.Synonyms) > 0 {
		return o.Synonyms[0] // the broker's name for a topic option
	}
	best, bestDistance := "", len(want)/5+2
	for _, o := range table().all { // sorted, so that ties go to the first name
		if o.Scope != s || o.Treatment == SupportHidden {
			continue
		}
		d := spelling.EditDistance(want, normalizeName(o.Name), bestDistance)
		if s == ScopeBroker && "log."+want == o.Name || want == strings.TrimPrefix(o.Name, "karst.") ||
			want+".ms" == o.Name {
			d = 0
		}
		if d < bestDistance {
			best, bestDistance = o.Name, d
		}
	}
	return best
}

func normalizeName(name string) string {
	return strings.NewReplacer("_", ".", "-", ".", " ", ".").Replace(strings.ToLower(name))
}
