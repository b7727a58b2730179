package recordops

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/karstlog/karst/internal/schema"
)

// This file gives a search access to the data that the JSON of a key or value does not show.

// comparableJSON returns the JSON that conditions use instead of f.JSON, or nil if there is none. It
// has Protobuf's default values and, if times is set, Avro's time types as strings.
func (f *KeyOrValue) comparableJSON(times bool) (doc []byte) {
	if f.JSON == nil {
		return nil
	}
	var err error
	if s, ok := f.by.schema.(schema.TimeDecoder); ok && times {
		if f.withTimes == nil {
			f.withTimes, err = s.DecodeTimes(f.payload)
		}
		doc = f.withTimes
	} else if s, ok := f.by.schema.(schema.PartialDecoder); ok {
		if f.withDefaults == nil {
			f.withDefaults, err = s.DecodeDefaults(f.payload)
		}
		doc = f.withDefaults
	}
	if err != nil {
		f.searchErr = err
	}
	return doc
}

// opaqueMatches searches the parts of a Protobuf message that its JSON omits or shows in Base64. A
// match in f.Raw is not enough, because a tag or a length can look like a character of the text.
func (f *KeyOrValue) opaqueMatches(in func([]byte) bool) bool {
	s, ok := f.by.schema.(schema.PartialDecoder)
	if !ok || f.JSON == nil || !in(f.Raw) {
		return false
	}
	parts, err := s.OpaqueBytes(f.payload)
	if err != nil {
		f.searchErr = err
	}
	return slices.ContainsFunc(parts, in)
}

// unknown returns the JSON list of the fields and types that the schema does not define, or nil.
func (f *KeyOrValue) unknown() []byte {
	if _, ok := f.by.schema.(schema.PartialDecoder); !ok || !bytes.Contains(f.JSON, []byte(schema.UnknownFieldsKey)) {
		return nil
	}
	return bytes.Join(f.find([]string{schema.UnknownFieldsKey}), nil)
}

// unknownError returns an error if the schema does not define some of the field's data.
func (f *KeyOrValue) unknownError() error {
	if list := f.unknown(); len(list) > 0 {
		return fmt.Errorf("the schema does not define %.200s", list)
	}
	return nil
}

var errInvalidJSON = errors.New("the JSON is invalid")

// hiddenDataError returns the reason why the values that were found at a path may be incomplete, or
// nil.
func (f *KeyOrValue) hiddenDataError(steps []string, values [][]byte) error {
	if f.JSON == nil {
		if len(steps) > 0 && f.doc == nil && bytes.HasPrefix(bytes.TrimLeft(f.Raw, "\ufeff \t\r\n"), []byte(`{`)) &&
			IsText(f.Raw) {
			return errInvalidJSON
		}
		return nil
	}
	unknown := f.unknown()
	if len(unknown) == 0 {
		return nil
	}
	obscured := len(values) == 0 || slices.ContainsFunc(values, func(v []byte) bool {
		return v[0] == '{' || bytes.HasPrefix(v, []byte("[{"))
	})
	for i := range steps { // the path may lead through several Anys, of which only some are known
		for _, url := range f.find(append(steps[:i:i], "@type")) {
			obscured = obscured || bytes.Contains(unknown, url)
		}
	}
	if !obscured {
		return nil
	}
	return f.unknownError()
}
