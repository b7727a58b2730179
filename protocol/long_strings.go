package protocol

import (
	"errors"
	"reflect"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A string in Kafka's protocol has at most 32,767 bytes. Java's clients enforce that in flexible
// versions too, and kmsg encodes no message that has a longer one. A response can still have such a
// string: an error message that quotes a long name, or a name that an earlier release stored. The
// server truncates it, so that the client gets the error codes and the rest of the response.
const (
	maxStringBytes   = 1<<15 - 1
	truncationSuffix = "... (truncated)"
)

// ErrFieldTooLong means that a message cannot be encoded because of the length of a field.
var ErrFieldTooLong = errors.New("a field is too long for Kafka's protocol, in which a string has at most 32767 bytes")

// AppendResponse appends the encoding of r to dst, and truncates the strings that are too long. It
// does not modify r, whose lists may be shared.
func AppendResponse(dst []byte, r kmsg.Response) ([]byte, error) {
	if dst == nil {
		dst = []byte{} // so that a nil result always means failure
	}
	if out := r.AppendTo(dst); out != nil {
		return out, nil
	}
	truncateStrings(reflect.ValueOf(&r).Elem())
	if out := r.AppendTo(dst); out != nil {
		return out, nil
	}
	return nil, ErrFieldTooLong
}

// truncateStrings replaces v by a deep copy with truncated strings.
func truncateStrings(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(truncateString(v.String()))
	case reflect.Interface:
		if !v.IsNil() {
			v.Set(truncatedClone(v.Elem()))
		}
	case reflect.Pointer:
		if !v.IsNil() {
			v.Set(truncatedClone(v.Elem()).Addr())
		}
	case reflect.Slice:
		if v.Len() == 0 || v.Type().Elem().Kind() == reflect.Uint8 {
			return
		}
		v.Set(reflect.AppendSlice(reflect.Zero(v.Type()), v))
		for i := range v.Len() {
			truncateStrings(v.Index(i))
		}
	case reflect.Struct:
		for _, field := range v.Fields() {
			if field.CanSet() {
				truncateStrings(field)
			}
		}
	}
}

func truncatedClone(v reflect.Value) reflect.Value {
	clone := reflect.New(v.Type()).Elem()
	clone.Set(v)
	truncateStrings(clone)
	return clone
}

func truncateString(s string) string {
	if len(s) <= maxStringBytes {
		return s
	}
	return strings.ToValidUTF8(s[:maxStringBytes-len(truncationSuffix)], "") + truncationSuffix
}
