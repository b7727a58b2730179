package broker

// resize returns s with length n, reusing its memory if that suffices. The caller must overwrite
// the elements.
func resize[T any](s []T, n int) []T {
	if cap(s) < n {
		return make([]T, n)
	}
	return s[:n]
}

// clearSlice returns s with length 0, for reuse. It zeroes the elements first, so that what they
// reference can be garbage collected.
func clearSlice[T any](s []T) []T {
	clear(s)
	return s[:0]
}
