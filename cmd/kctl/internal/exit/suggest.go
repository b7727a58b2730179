package exit

import (
	"strings"

	"github.com/karstlog/karst/internal/util/spelling"
)

// DidYouMean returns a suggestion of the most similar known word, to append to an error message. It
// returns "" if no known word is similar.
func DidYouMean(word string, known []string) string {
	best, bestDistance := "", 1+len(word)/3
	for _, k := range known {
		if d := spelling.EditDistance(word, k, bestDistance+1); d <= bestDistance && (best == "" || d < bestDistance) {
			best, bestDistance = k, d
		}
	}
	if best == "" {
		for _, k := range known {
			if len(word) > 2 && strings.HasPrefix(k, word) {
				best = k
				break
			}
		}
	}
	if best == "" {
		return ""
	}
	return "; did you mean " + best + "?"
}
