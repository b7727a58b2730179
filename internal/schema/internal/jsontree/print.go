package jsontree

import (
	"slices"
	"strconv"
	"strings"
)

// PrintStyle is a way to print a value. All are compact.
type PrintStyle uint8

// The styles.
const (
	StyleAsGiven   PrintStyle = iota
	StyleSorted               // members sorted by name
	StyleCanonical            // sorted, with canonical numbers: equal values print identically
)

// Append prints v.
func (v *Value) Append(b []byte, style PrintStyle) []byte {
	switch {
	case v.Kind == String:
		return AppendString(b, v.Text)
	case v.Kind == Number && style == StyleCanonical:
		return v.Decimal().append(b)
	case v.Kind == Array:
		b = append(b, '[')
		for i := range v.Items {
			b = v.Items[i].Append(AppendComma(b), style)
		}
		return append(b, ']')
	case v.Kind == Object:
		return append(AppendMembers(append(b, '{'), v.Items, style), '}')
	}
	return append(b, v.Text...)
}

// AppendMembers adds members to an open object.
func AppendMembers(b []byte, members []Value, style PrintStyle) []byte {
	if style != StyleAsGiven {
		members = slices.Clone(members)
		slices.SortFunc(members, func(x, y Value) int { return strings.Compare(x.Name, y.Name) })
	}
	for i := range members {
		b = members[i].Append(AppendMemberName(b, members[i].Name), style)
	}
	return b
}

// AppendMemberName begins a member of an open object.
func AppendMemberName(b []byte, name string) []byte {
	return append(AppendString(AppendComma(b), name), ':')
}

// AppendComma adds a comma unless the open array or object is still empty.
func AppendComma(b []byte) []byte {
	if last := b[len(b)-1]; last == '[' || last == '{' {
		return b
	}
	return append(b, ',')
}

// AppendString quotes s as Java's Jackson does. A schema's GUID depends on these bytes.
func AppendString(b []byte, s string) []byte {
	const hex = "0123456789ABCDEF"
	b = append(b, '"')
	for i := range len(s) {
		c := s[i]
		if c >= ' ' && c != '"' && c != '\\' {
			b = append(b, c)
		} else if short := strings.IndexByte("\"\\\b\t\n\f\r", c); short >= 0 {
			b = append(b, '\\', `"\btnfr`[short])
		} else {
			b = append(b, '\\', 'u', '0', '0', hex[c>>4], hex[c&15])
		}
	}
	return append(b, '"')
}

// Summary returns a short description of v for an error message.
func (v *Value) Summary() string {
	switch v.Kind {
	case Array, Object:
		return "an " + v.Kind.String()
	case String:
		return QuoteForError(v.Text)
	}
	return TruncateForError(v.Text)
}

// QuoteForError truncates and quotes user input for an error message.
func QuoteForError(s string) string { return strconv.Quote(TruncateForError(s)) }

// TruncateForError shortens user input for an error message.
func TruncateForError(s string) string {
	const limit = 120
	if len(s) <= limit {
		return s
	}
	return strings.ToValidUTF8(s[:limit], "") + "..."
}

// AppendIndented pretty-prints v. Below the first two levels, a value that fits on one line is not
// broken up, so that a diff of two texts shows one line per field.
func (v *Value) AppendIndented(b []byte, depth int) []byte {
	const width, maxBytes = 100, 4 << 20 // indentation could make a deep text a hundred times longer
	if len(v.Items) == 0 || len(b) > maxBytes || depth >= 2 && v.columnsLeft(width-2*depth) >= 0 {
		return v.Append(b, StyleAsGiven)
	}
	brackets := "[]"
	if v.Kind == Object {
		brackets = "{}"
	}
	b = append(b, brackets[0])
	for i := range v.Items {
		if b = AppendComma(b); len(b) <= maxBytes {
			b = append(append(b, '\n'), strings.Repeat("  ", depth+1)...)
		}
		if v.Kind == Object {
			b = append(AppendString(b, v.Items[i].Name), ": "...)
		}
		b = v.Items[i].AppendIndented(b, depth+1)
	}
	return append(append(append(b, '\n'), strings.Repeat("  ", depth)...), brackets[1])
}

// columnsLeft returns about how many of the columns are left after printing v on one line.
func (v *Value) columnsLeft(columns int) int {
	columns -= len(v.Name) + len(v.Text) + 5
	for i := 0; i < len(v.Items) && columns >= 0; i++ {
		columns = v.Items[i].columnsLeft(columns)
	}
	return columns
}
