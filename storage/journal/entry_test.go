package journal

import (
	"bytes"
	"testing"
)

func FuzzEntry(f *testing.F) {
	e := entry{log: "orders-0", base: 100, pos: 4096, end: 130}
	f.Add(append(e.appendHead(nil, 3), "abc"...))
	f.Fuzz(func(t *testing.T, p []byte) {
		e, _, err := nextEntry(p)
		if err != nil {
			return
		}
		again, rest, err := nextEntry(append(e.appendHead(nil, int64(len(e.bytes))), e.bytes...))
		if err != nil || len(rest) > 0 || again.log != e.log || !bytes.Equal(again.bytes, e.bytes) ||
			[3]int64{again.base, again.pos, again.end} != [3]int64{e.base, e.pos, e.end} {
			t.Fatalf("%+v reads back as %+v: %v", e, again, err)
		}
	})
}
