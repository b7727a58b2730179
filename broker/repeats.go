package broker

// repeatBytes is what one response may spend on answering the same thing again.
const repeatBytes = 1 << 20

// repeats bounds the answers to a request that names one thing many times. Kafka answers each
// mention, so a name of a few bytes multiplies all that is stored under it. Karst does the same up
// to repeatBytes, and then leaves out what the response has already. First mentions are always
// answered, so that the cluster's own size bounds them. The zero value is ready.
type repeats[K comparable] struct {
	seen  map[K]struct{}
	again bool // the last key was a repeat
	spent int
}

// omit reports whether to leave out the answer about key.
func (r *repeats[K]) omit(key K) bool {
	if _, r.again = r.seen[key]; !r.again {
		if r.seen == nil {
			r.seen = map[K]struct{}{}
		}
		r.seen[key] = struct{}{}
	}
	return r.again && r.spent >= repeatBytes
}

// answered counts the answer about the last key: its rows, and the bytes of their texts.
func (r *repeats[K]) answered(rows, bytes int) {
	const rowBytes = 128
	if r.again {
		r.spent += (1+rows)*rowBytes + bytes
	}
}
