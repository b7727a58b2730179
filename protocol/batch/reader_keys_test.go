package batch

import "testing"

func TestEveryKeyFindsKeysOfEveryLength(t *testing.T) {
	for size := -1; size < 9000; size++ {
		r := Record{Value: []byte("value"), Headers: []Header{{Key: []byte("h")}}}
		if size >= 0 {
			r.Key = make([]byte, size)
		}
		w := NewBuilder(BuilderOptions{})
		_ = w.Append(r) // Build repeats the error
		b, err := w.Build()
		if err != nil {
			t.Fatal(err)
		}
		seen := 0
		fits := func(key, headers []byte) bool {
			seen++
			return len(key) == len(r.Key) && string(headers) == "\x02\x02h\x01"
		}
		if p := b.Payload(); !AllKeysMatch(p, fits) || AllKeysMatch(p[:len(p)-1], fits) || seen != 1 {
			t.Fatalf("length %d: the key is missed, or a record that ends early is accepted", size)
		}
		if AllKeysMatch(b.Payload(), func(_, _ []byte) bool { return false }) {
			t.Fatalf("length %d: the test's answer is ignored", size)
		}
	}
}
