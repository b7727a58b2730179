package textfile

import (
	"encoding/json"
	"fmt"
)

// The size of JSON does not bound the memory of its decoded form: the three bytes "{}," become a
// whole struct, and a growing list leaves four times its size as garbage. So JSON from a client is
// decoded only after its values are counted. The count allocates nothing, and covers every list and
// map at any depth, also those that a type gains later.

// TooManyValuesError reports JSON that has more values than the caller allows.
type TooManyValuesError struct{ Limit int }

func (e *TooManyValuesError) Error() string {
	return fmt.Sprintf("the JSON has more than %d values", e.Limit)
}

// CountJSONValues returns the number of values in a JSON text, including the lists and objects
// themselves. An empty list or object counts twice. The text need not be valid.
func CountJSONValues(text []byte) int {
	values, quoted := 1, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			quoted = !quoted
		case quoted && c == '\\':
			i++
		case !quoted && (c == ',' || c == ']' || c == '}'):
			values++
		}
	}
	return values
}

// CheckJSONValueCount returns a *TooManyValuesError if a JSON text has more than limit values.
func CheckJSONValueCount(text []byte, limit int) error {
	if len(text) >= limit && CountJSONValues(text) > limit {
		return &TooManyValuesError{limit}
	}
	return nil
}

// DecodeJSONWithLimit is json.Unmarshal after CheckJSONValueCount.
func DecodeJSONWithLimit[T any](text []byte, limit int, into *T) error {
	if err := CheckJSONValueCount(text, limit); err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}
