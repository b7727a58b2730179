package page

// Count writes a number for a sentence, as a cell would.
func Count(n int64) string { return withUnit(n, n) }
