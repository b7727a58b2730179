package humanize

import "strconv"

// Count writes a number with its noun: "1 topic", "2 topics".
func Count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return strconv.Itoa(n) + " " + noun
}
