package broker

// maxDuplicateBytes is how many bytes of one response may go to resources that the request names more
// than once.
const maxDuplicateBytes = 1 << 20

// duplicateLimiter limits the response to a request that lists one resource many times. Kafka
// returns a result for each occurrence, so a name of a few bytes is amplified into everything that
// is stored under it. Karst does the same up to maxDuplicateBytes, and then omits resources that
// the response already has. The first occurrence always gets a result, because the cluster's own
// size bounds those. The zero value is ready to use.
type duplicateLimiter[K comparable] struct {
	seen        map[K]struct{}
	isDuplicate bool // the last key was a duplicate
	spent       int
}

// omit reports whether to leave the resource key out of the response, because it is a duplicate
// beyond the limit.
func (r *duplicateLimiter[K]) omit(key K) bool {
	if _, r.isDuplicate = r.seen[key]; !r.isDuplicate {
		if r.seen == nil {
			r.seen = map[K]struct{}{}
		}
		r.seen[key] = struct{}{}
	}
	return r.isDuplicate && r.spent >= maxDuplicateBytes
}

// countResultSize counts the size of the result for the key that was last passed to omit: the
// number of its rows, and the bytes of their strings.
func (r *duplicateLimiter[K]) countResultSize(rows, bytes int) {
	const rowBytes = 128
	if r.isDuplicate {
		r.spent += (1+rows)*rowBytes + bytes
	}
}
