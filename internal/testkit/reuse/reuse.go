// Package reuse tests decoders that reuse memory from one input to the next.
//
// Such a decoder must set every field, including those that an input omits. Otherwise a message of
// an earlier version, or from an earlier release, inherits values from the previous message.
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

// CheckDecoder verifies that decoding an input after any other inputs gives the same result as
// decoding it with a new decoder. If decoding fails, only the errors are compared.
func CheckDecoder[In, Out any](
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

// EmptySyncPools empties every sync.Pool. A decoder that takes memory from a pool is in its initial
// state only after this call.
func EmptySyncPools() {
	runtime.GC()
	runtime.GC() // the first collection only moves the contents to the victim cache
}

// MaybeCorrupt usually returns b unchanged, and otherwise truncated or with a flipped bit, so that
// some decodes fail halfway.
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
