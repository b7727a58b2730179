// Package properties parses Java's properties format, which Apache Kafka uses for broker settings,
// client settings and meta.properties. It also masks entries that may be part of a secret.
package properties

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// Property is one entry of a file.
type Property struct {
	Name, Value string
	Raw         string // the value before escapes are resolved
	Line        int    // the line on which the property starts, from 1
	Masked      bool   // see MaskPossibleSecrets

	assigned bool // '=' follows the name
}

// Parse parses a properties file. A comment begins with # or !, a name ends at '=', ':' or a blank,
// and a backslash continues a line. The escapes are \t, \n, \r, \f and \uXXXX; any other escaped
// character represents itself.
//
// The text is read as UTF-8, whereas Java uses ISO 8859-1; the two agree on ASCII. Entries are
// returned in file order, and a name that occurs twice is returned twice.
func Parse(text string) ([]Property, error) {
	return ParseJavaOrLibrdkafka(text, func(string) bool { return false })
}

// ParseJavaOrLibrdkafka is like Parse, but for a file that may be in librdkafka's format, which has
// no escapes. If plain returns true for a name, and its value contains a backslash that Java would
// not need, the value is taken literally. Such a value also does not continue on the next line.
func ParseJavaOrLibrdkafka(text string, plain func(name string) bool) ([]Property, error) {
	var out []Property
	r := reader{rest: text, plain: plain}
	for r.next() {
		name, value := split(r.logical)
		assigned := strings.HasPrefix(strings.TrimLeft(r.logical[len(name):], blanks), "=")
		if r.verbatim {
			out = append(out, Property{Name: name, Value: value, Raw: value, Line: r.start, assigned: assigned})
			continue
		}
		n, err := unescape(name)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", r.start, err)
		}
		v, err := unescape(value)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", r.start, err)
		}
		out = append(out, Property{Name: n, Value: v, Raw: value, Line: r.start, assigned: assigned})
	}
	return out, nil
}

// reader joins the lines of a file into logical ones.
type reader struct {
	rest    string
	line    int // the number of the last line read
	start   int // the first line of the logical line
	logical string

	plain    func(name string) bool
	verbatim bool // the logical line has no escapes
}

var neededEscape = lazyregexp.New(`\\[\\:=#! ]|\\u[0-9a-fA-F]{4}|^\\$`)

// next reads the next logical line that is neither empty nor a comment.
func (r *reader) next() bool {
	for r.rest != "" {
		s := r.readPhysicalLine()
		if s == "" || s[0] == '#' || s[0] == '!' {
			continue
		}
		r.start = r.line
		name, value := split(s)
		r.verbatim = r.plain(name) && strings.Contains(neededEscape().ReplaceAllString(value, ""), `\`)
		var b strings.Builder
		for continuesOnNextLine(s) && !r.verbatim {
			b.WriteString(s[:len(s)-1])
			if r.rest == "" {
				s = ""
				break
			}
			s = r.readPhysicalLine()
		}
		b.WriteString(s)
		r.logical = b.String()
		return true
	}
	return false
}

// readPhysicalLine reads one physical line, without its leading blanks and its end (\n, \r or
// both).
func (r *reader) readPhysicalLine() string {
	r.line++
	i := strings.IndexAny(r.rest, "\r\n")
	s := r.rest
	if i < 0 {
		r.rest = ""
	} else {
		s = r.rest[:i]
		r.rest = strings.TrimPrefix(strings.TrimPrefix(r.rest[i:], "\r"), "\n")
	}
	return strings.TrimLeft(s, blanks)
}

const blanks = " \t\f"

// continuesOnNextLine reports whether the line ends in an odd number of backslashes.
func continuesOnNextLine(s string) bool {
	n := 0
	for n < len(s) && s[len(s)-1-n] == '\\' {
		n++
	}
	return n%2 == 1
}

// split splits a logical line, still escaped, at the first bare '=', ':' or blank.
func split(s string) (name, value string) {
	i := 0
	for i < len(s) && !strings.ContainsRune("=:"+blanks, rune(s[i])) {
		if s[i] == '\\' {
			i++
		}
		i++
	}
	if i >= len(s) {
		return s, ""
	}
	name, value = s[:i], strings.TrimLeft(s[i:], blanks)
	if value != "" && (value[0] == '=' || value[0] == ':') {
		value = strings.TrimLeft(value[1:], blanks)
	}
	return name, value
}

// unescape resolves the escapes of a name or value.
func unescape(s string) (string, error) {
	if !strings.Contains(s, `\`) {
		return s, nil
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] != '\\' {
			b.WriteByte(s[i])
			continue
		}
		i++
		if i == len(s) {
			break // a lone backslash at the end of the file
		}
		switch s[i] {
		case 't':
			b.WriteByte('\t')
		case 'n':
			b.WriteByte('\n')
		case 'r':
			b.WriteByte('\r')
		case 'f':
			b.WriteByte('\f')
		case 'u':
			r, size, err := unicodeEscape(s[i-1:])
			if err != nil {
				return "", err
			}
			b.WriteRune(r)
			i += size - 2
		default:
			b.WriteByte(s[i])
		}
	}
	return b.String(), nil
}

// unicodeEscape reads \uXXXX, or two of them that make a surrogate pair, from the beginning of s.
func unicodeEscape(s string) (r rune, size int, err error) {
	hi, ok := hex4(s)
	if !ok {
		return 0, 0, fmt.Errorf(`malformed \uXXXX escape; write a backslash as \\, or as / in a path`)
	}
	if utf16.IsSurrogate(hi) {
		if lo, ok := hex4(s[6:]); ok {
			if r = utf16.DecodeRune(hi, lo); r != utf8.RuneError {
				return r, 12, nil
			}
		}
	}
	return hi, 6, nil // an unpaired surrogate is written as U+FFFD
}

func hex4(s string) (rune, bool) {
	if len(s) < 6 || s[0] != '\\' || s[1] != 'u' {
		return 0, false
	}
	n, err := strconv.ParseUint(s[2:6], 16, 16)
	return rune(n), err == nil
}
