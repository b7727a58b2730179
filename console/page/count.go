package page

// FormatCount writes a number for a sentence, as a cell would.
func FormatCount(n int64) string { return withUnit(n, n) }
