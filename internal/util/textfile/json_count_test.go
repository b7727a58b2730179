package textfile

import (
	"errors"
	"testing"
)

func TestDecodeJSONCountsValuesAtAnyDepthButNotInStrings(t *testing.T) {
	for text, values := range map[string]int{
		`1`: 1, `[1,2,3]`: 4, `{"a":{"b":[1,2]}}`: 5, `["a,]}\",,,"]`: 2, `["\\",1]`: 3, `[[],{}]`: 5,
	} {
		var into any
		_, rejected := errors.AsType[*TooManyValuesError](DecodeJSONWithLimit([]byte(text), values-1, &into))
		if !rejected || into != nil {
			t.Errorf("%s passes a limit of %d", text, values-1)
		}
		if err := DecodeJSONWithLimit([]byte(text), values, &into); err != nil || into == nil {
			t.Errorf("%s: %v", text, err)
		}
	}
}
