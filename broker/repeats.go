package broker

// repeatBytes is how many bytes of one response may go to resources that the request names more
// than once.
const repeatBytes = 1 << 20

// repeatLimiter limits the response to a request that names one resource many times. Kafka answers
// each mention, so a name of a few bytes multiplies all that is stored under it. Karst does the
// same up to repeatBytes, and then omits resources that the response already has. First mentions
// are always answered, since the cluster's own size bounds them. The zero value is ready to use.
type repeatLimiter[K comparable] struct {
	seen  map[K]struct{}
	again bool // the last key was a repeat
	spent int
}

// omit reports whether to leave the resource key out of the response, because it is a repeat beyond
// the limit.
func (r *repeatLimiter[K]) omit(key K) bool {
	if _, r.again = r.seen[key]; !r.again {
		if r.seen == nil {
			r.seen = map[K]struct{}{}
		}
		r.seen[key] = struct{}{}
	}
	return r.again && r.spent >= repeatBytes
}

// countAnswerSize counts the size of the result for the key that was last passed to omit: the
// number of its rows, and the bytes of their strings.
func (r *repeatLimiter[K]) countAnswerSize(rows, bytes int) {
	const rowBytes = 128
	if r.again {
		r.spent += (1+rows)*rowBytes + bytes
	}
}
