package schema

import (
	"errors"
	"fmt"

	"github.com/karstlog/karst/internal/util/textfile"
)

// The limits on schemas. They are above what people write by hand, and bound the work that one
// request can cause.
const (
	MaxBytes             = 1 << 20   // of one schema's text
	MaxDepth             = 100       // of brackets in a schema's text, checked before parsing
	MaxReferences        = 1000      // schemas that one schema references, directly or indirectly
	MaxReferencedBytes   = 8 << 20   // total size of the texts of those schemas
	MaxSteps             = 1_000_000 // of one comparison
	MaxIncompatibilities = 20        // incompatibilities that one comparison returns
	MaxCacheBytes        = 32 << 20  // of the parsed schemas that one process keeps
	MaxJSONValues        = 1 << 19   // in the JSON of a record that is encoded or validated
)

var (
	// ErrTooLarge is wrapped by the error for a text of more than MaxBytes. The API answers 42209
	// for it, and 42201 for every other error of a parser.
	ErrTooLarge = errors.New("the schema is too large")
	// ErrTooDeep refuses a text that is nested deeper than MaxDepth.
	ErrTooDeep = fmt.Errorf("the schema is nested deeper than %d levels", MaxDepth)
	// ErrTooComplex ends a comparison after MaxSteps.
	ErrTooComplex = fmt.Errorf("the schemas are too complex to compare: the check exceeded its limit of %d steps",
		MaxSteps)
)

// CheckSize refuses a text of more than MaxBytes.
func CheckSize(text string) error {
	if len(text) > MaxBytes {
		return fmt.Errorf("%w: %d bytes exceeds the maximum of %d", ErrTooLarge, len(text), MaxBytes)
	}
	return nil
}

// CheckValueCount refuses JSON with more than MaxJSONValues. Otherwise it estimates the memory that
// encoding or validating takes. That depends on the number of values and not on the bytes, since
// even "1," becomes a tree node.
func CheckValueCount(json []byte) (memory int, err error) {
	const perValue, perByte = 256, 4
	values := textfile.CountValues(json)
	if values > MaxJSONValues {
		return 0, fmt.Errorf("the JSON has more than %d values, which is the limit for one record", MaxJSONValues)
	}
	return perValue*values + perByte*len(json), nil
}
