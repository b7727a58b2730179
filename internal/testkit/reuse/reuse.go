// Package reuse tests decoders that keep memory from one input to the next.
//
// Such a decoder must set every field, also one that an input leaves out. Otherwise a message of an
// earlier version, or of an earlier release, gets values from the message before it.
package reuse

import (
	"bytes"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"
)

// Check demands that decoding an input after any others equals decoding it with a new decoder. Of a
// decode that fails, only the error is compared.
func Check[In, Out any](
	t *testing.T, draw func(*rapid.T) In, newDecoder func() func(In) (Out, error), options ...cmp.Option,
) {
	t.Helper()
	options = append(options, cmp.FilterPath(func(p cmp.Path) bool {
		return p.Last().Type() != reflect.TypeFor[[]byte]() // null bytes differ from empty ones
	}, cmpopts.EquateEmpty()), cmp.Comparer(func(a, b []byte) bool {
		return (a == nil) == (b == nil) && bytes.Equal(a, b)
	}))
	compared := false
	rapid.Check(t, func(t *rapid.T) {
		var got Out
		var gotErr error
		inputs, decode := rapid.SliceOfN(rapid.Custom(draw), 2, 5).Draw(t, "inputs"), newDecoder()
		for _, in := range inputs {
			got, gotErr = decode(in)
		}
		want, wantErr := newDecoder()(inputs[len(inputs)-1])
		if fmt.Sprint(gotErr) != fmt.Sprint(wantErr) {
			t.Fatalf("the error is %v afresh, and %v after the other inputs", wantErr, gotErr)
		}
		if wantErr != nil {
			return
		}
		compared = true
		if diff := cmp.Diff(want, got, options...); diff != "" {
			t.Fatalf("the last input (-afresh +after the others):\n%s", diff)
		}
	})
	if !compared {
		t.Error("no input could be decoded")
	}
}

// EmptyPools empties every sync.Pool. A decoder that takes memory from one is new only after this.
func EmptyPools() {
	runtime.GC()
	runtime.GC() // the first only sets the contents aside
}

// MaybeCorrupt mostly returns b as it is, and otherwise truncated or with a flipped bit, so that some
// decodes fail halfway.
func MaybeCorrupt(t *rapid.T, b []byte) []byte {
	if len(b) == 0 || rapid.IntRange(0, 3).Draw(t, "damage") < 3 {
		return b
	}
	at := len(b) - rapid.IntRange(1, len(b)).Draw(t, "bytes before the end")
	if rapid.Bool().Draw(t, "truncate") {
		return b[:at]
	}
	b = slices.Clone(b)
	b[at] ^= 1 << rapid.IntRange(0, 7).Draw(t, "bit")
	return b
}
