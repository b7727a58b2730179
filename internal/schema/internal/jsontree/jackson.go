package jsontree

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/util/javanum"
)

// ParseAsJackson parses a record as Java's Jackson library does by default. A number that is not
// written as an integer becomes a double. An unpaired surrogate is preserved as the three bytes
// that UTF-8 would give it.
func ParseAsJackson(text []byte) (*Value, error) {
	return (&parser{jackson: true}).parse(text, MaxRecordDepth)
}

func jacksonNumber(text string) Value {
	if !strings.ContainsAny(text, ".eE") {
		return Value{Kind: Number, Text: javanum.FormatBigDecimal(text)} // -0 is 0
	}
	f, _ := strconv.ParseFloat(text, 64) // out of range gives an infinity
	if math.IsInf(f, 0) {
		return Value{Kind: String, Text: javanum.FormatDouble(f)}
	}
	return Value{Kind: Number, Text: javanum.FormatDouble(f)}
}

// jacksonString returns the content of a valid string, which is given without its quotes.
func jacksonString(s string) string {
	unit := func(escape string) rune {
		n, _ := strconv.ParseUint(escape[2:6], 16, 16) // it is valid
		return rune(n)
	}
	var b []byte
	for s != "" {
		switch {
		case s[0] != '\\':
			b, s = append(b, s[0]), s[1:]
		case s[1] != 'u':
			b, s = append(b, "\"\\/\b\t\n\f\r"[strings.IndexByte(`"\/btnfr`, s[1])]), s[2:]
		case !utf16.IsSurrogate(unit(s)):
			b, s = utf8.AppendRune(b, unit(s)), s[6:]
		case strings.HasPrefix(s[6:], `\u`) && utf16.DecodeRune(unit(s), unit(s[6:])) != utf8.RuneError:
			b, s = utf8.AppendRune(b, utf16.DecodeRune(unit(s), unit(s[6:]))), s[12:]
		default:
			b, s = append(b, 0xED, 0x80|byte(unit(s)>>6)&63, 0x80|byte(unit(s))&63), s[6:]
		}
	}
	return string(b)
}

// UTF16 returns the UTF-16 code units of a string from ParseAsJackson.
func UTF16(s string) []uint16 {
	chars := make([]uint16, 0, len(s))
	for s != "" {
		if s[0] == 0xED {
			chars, s = append(chars, 0xD000|uint16(s[1]&63)<<6|uint16(s[2]&63)), s[3:]
		} else {
			r, size := utf8.DecodeRuneInString(s)
			chars, s = utf16.AppendRune(chars, r), s[size:]
		}
	}
	return chars
}

// MarshalAsJackson prints v as Jackson does when it writes to a byte stream, with all surrogates
// escaped.
func (v *Value) MarshalAsJackson() (b []byte) {
	for _, c := range UTF16(string(v.Append(nil, StyleAsGiven))) {
		if utf16.IsSurrogate(rune(c)) {
			b = fmt.Appendf(b, `\u%X`, c)
		} else {
			b = utf8.AppendRune(b, rune(c))
		}
	}
	return b
}
