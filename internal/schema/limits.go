package schema

import (
	"errors"
	"fmt"

	"github.com/karstlog/karst/internal/util/textfile"
)

// The limits on schemas. They are well above the size of handwritten schemas, and bound the work
// that one request can cause.
const (
	MaxBytes                   = 1 << 20   // size of one schema's text
	MaxDepth                   = 100       // bracket nesting in a schema's text, checked before parsing
	MaxReferences              = 1000      // schemas that one schema references, directly or indirectly
	MaxReferencedBytes         = 8 << 20   // total size of the texts of those schemas
	MaxCompatibilityCheckSteps = 1_000_000 // steps of one compatibility check
	MaxIncompatibilities       = 20        // incompatibilities that one check returns
	MaxCacheBytes              = 32 << 20  // memory for the parsed schemas of one process
	MaxJSONValues              = 1 << 19   // values in a record that is encoded or validated
)

var (
	// ErrTooLarge is wrapped by the error for a text of more than MaxBytes. The API returns error
	// code 42209 for it, and 42201 for every other parse error.
	ErrTooLarge = errors.New("the schema is too large")
	// ErrTooDeep is returned for a text that is nested deeper than MaxDepth.
	ErrTooDeep = fmt.Errorf("the schema is nested deeper than %d levels", MaxDepth)
	// ErrTooComplex is returned when a compatibility check exceeds MaxCompatibilityCheckSteps.
	ErrTooComplex = fmt.Errorf("the schemas are too complex to compare: the check exceeded its limit of %d steps",
		MaxCompatibilityCheckSteps)
)

// CheckSize returns an error for a text of more than MaxBytes.
func CheckSize(text string) error {
	if len(text) > MaxBytes {
		return fmt.Errorf("%w: %d bytes exceeds the maximum of %d", ErrTooLarge, len(text), MaxBytes)
	}
	return nil
}

// CheckJSONValueCount rejects JSON with more than MaxJSONValues values. Otherwise it estimates the
// memory needed to encode or validate the JSON. That depends mostly on the number of values and not
// on the size, since even "1," becomes a tree node.
func CheckJSONValueCount(json []byte) (memory int, err error) {
	const perValue, perByte = 256, 4
	values := textfile.CountJSONValues(json)
	if values > MaxJSONValues {
		return 0, fmt.Errorf("the JSON has more than %d values, which is the limit for one record", MaxJSONValues)
	}
	return perValue*values + perByte*len(json), nil
}
