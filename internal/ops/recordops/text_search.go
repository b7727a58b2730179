package recordops

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// TextQuery is plain text to search for, ignoring letter case.
type TextQuery struct {
	// Regex finds the text in every spelling that JSON allows. It is only for highlighting, because it
	// is slow.
	Regex *regexp.Regexp

	forms   [][]byte // in lower case: the text, and its unescaped form if it was copied from JSON
	isASCII bool
	folded  []byte
}

// NewTextQuery returns nil for an empty text. Bytes that are not UTF-8 match any such byte.
func NewTextQuery(text string) *TextQuery {
	if text == "" {
		return nil
	}
	forms := []string{text}
	if unescaped := string(appendUnescaped(nil, []byte(text))); unescaped != text {
		forms = append(forms, unescaped)
	}
	t := &TextQuery{isASCII: !strings.ContainsFunc(strings.Join(forms, ""), func(r rune) bool { return r >= utf8.RuneSelf })}
	var spelled []string
	for _, form := range forms {
		t.forms, spelled = append(t.forms, bytes.Clone(t.fold([]byte(form)))), append(spelled, spellings(form))
	}
	t.Regex = regexp.MustCompile("(?i)" + strings.Join(spelled, "|"))
	return t
}

// spellings returns a regular expression for text in which any character may be a JSON escape.
func spellings(text string) string {
	var expr strings.Builder
	for _, r := range text {
		expr.WriteString("(?:")
		if i := strings.IndexRune(escapedCharacters, r); i >= 0 {
			expr.WriteString(regexp.QuoteMeta(`\`+escapeLetters[i:i+1]) + "|")
		}
		for variant, more := r, true; more; more = variant != r {
			for _, unit := range utf16.AppendRune(nil, variant) {
				fmt.Fprintf(&expr, `\\u%04x`, unit)
			}
			expr.WriteString("|")
			variant = unicode.SimpleFold(variant)
		}
		expr.WriteString(regexp.QuoteMeta(string(r)) + ")")
	}
	return expr.String()
}

func (t *TextQuery) occursIn(data []byte) bool {
	data = t.fold(data)
	return slices.ContainsFunc(t.forms, func(form []byte) bool { return bytes.Contains(data, form) })
}

// fold returns data in lower case. The result is valid until the next call. For an ASCII text, it
// converts only ASCII letters, eight at a time, which is many times faster.
func (t *TextQuery) fold(data []byte) []byte {
	if !t.isASCII {
		return bytes.Map(func(r rune) rune { return unicode.ToLower(unicode.ToUpper(r)) }, data)
	}
	const each = 0x0101010101010101
	t.folded = append(append(t.folded[:0], data...), make([]byte, 7)...)
	for b := t.folded; len(b) >= 8; b = b[8:] {
		word := binary.LittleEndian.Uint64(b)
		low := word & (0x7f * each)
		fromA, afterZ := low+(0x80-'A')*each, low+(0x7f-'Z')*each // the top bit of each byte has the result
		binary.LittleEndian.PutUint64(b, word|(fromA&^afterZ&^word&(0x80*each))>>2)
	}
	return t.folded[:len(data)]
}

// JSON's two-character escapes: a backslash and one of escapeLetters stand for the character at the
// same index of escapedCharacters.
const (
	escapeLetters     = `"\/bfnrt`
	escapedCharacters = "\"\\/\b\f\n\r\t"
)

// hasEscapes reports whether data may contain a JSON escape. It need not be valid JSON, because logs
// embed JSON in other text, but a path such as C:\temp has no escapes.
func hasEscapes(data []byte) bool {
	i := bytes.IndexByte(data, '\\')
	return i >= 0 && (bytes.IndexByte(data, '"') >= 0 || bytes.Contains(data[i:], []byte(`\u`)))
}

// appendUnescaped appends data with each JSON escape replaced by its character.
func appendUnescaped(b, data []byte) []byte {
	for {
		i := bytes.IndexByte(data, '\\')
		if i < 0 || i == len(data)-1 {
			return append(b, data...)
		}
		b, data = append(b, data[:i]...), data[i:]
		if r, rest, ok := cutCodeUnit(data); ok {
			if low, after, _ := cutCodeUnit(rest); utf16.DecodeRune(r, low) != utf8.RuneError {
				r, rest = utf16.DecodeRune(r, low), after
			}
			b, data = utf8.AppendRune(b, r), rest
		} else if letter := strings.IndexByte(escapeLetters, data[1]); letter >= 0 {
			b, data = append(b, escapedCharacters[letter]), data[2:]
		} else {
			b, data = append(b, '\\'), data[1:]
		}
	}
}

// cutCodeUnit reads an escape such as \u00fc.
func cutCodeUnit(data []byte) (r rune, rest []byte, ok bool) {
	if len(data) < 6 || data[0] != '\\' || data[1] != 'u' {
		return 0, data, false
	}
	var unit [2]byte
	if _, err := hex.Decode(unit[:], data[2:6]); err != nil {
		return 0, data, false
	}
	return rune(unit[0])<<8 | rune(unit[1]), data[6:], true
}
