package textfile

import (
	"encoding/binary"
	"math/bits"
	"strings"
)

// The functions of this file find the end of a piece of JSON that begins at i, or return invalid.
// They accept what encoding/json does. That package makes a call for each byte, which was half of
// the work of producing over HTTP.

const (
	invalid  = -1
	maxDepth = 10_000 // that of encoding/json
)

// at returns text[i], or 0 beyond the end. Valid JSON never contains a zero byte.
func at(text []byte, i int) byte {
	if uint(i) < uint(len(text)) {
		return text[i]
	}
	return 0
}

func blanksEnd(text []byte, i int) int {
	for c := at(text, i); c <= ' ' && (c == ' ' || c == '\n' || c == '\t' || c == '\r'); c = at(text, i) {
		i++
	}
	return i
}

// valueEnd returns the end of the JSON value that begins at i. It does not recurse, so that a small
// request cannot make a large stack.
func valueEnd(text []byte, i int) int {
	open := make([]byte, 0, 32) // the brackets that close the objects and arrays around i
	for {
		if c := at(text, i); c != '{' && c != '[' {
			i = scalarEnd(text, i)
		} else if len(open) == maxDepth {
			return invalid
		} else if i, c = blanksEnd(text, i+1), c+('}'-'{'); at(text, i) == c { // the same distance turns '[' into ']'
			i++
		} else {
			open, i = append(open, c), valueStart(text, i, c)
			continue
		}
		for ; len(open) > 0; open, i = open[:len(open)-1], i+1 {
			if i = blanksEnd(text, i); at(text, i) != open[len(open)-1] {
				break
			}
		}
		switch {
		case len(open) == 0:
			return i
		case at(text, i) != ',':
			return invalid
		}
		i = valueStart(text, blanksEnd(text, i+1), open[len(open)-1])
	}
}

// valueStart returns where the next value begins. Inside an object, it skips the value's name.
func valueStart(text []byte, i int, closing byte) int {
	if closing == ']' {
		return i
	}
	if i = blanksEnd(text, stringEnd(text, i)); at(text, i) != ':' {
		return invalid
	}
	return blanksEnd(text, i+1)
}

func scalarEnd(text []byte, i int) int {
	switch at(text, i) {
	case '"':
		return stringEnd(text, i)
	case 't':
		return wordEnd(text, i, "true")
	case 'f':
		return wordEnd(text, i, "false")
	case 'n':
		return wordEnd(text, i, "null")
	}
	return numberEnd(text, i)
}

func wordEnd(text []byte, i int, word string) int {
	if end := i + len(word); end <= len(text) && string(text[i:end]) == word {
		return end
	}
	return invalid
}

func numberEnd(text []byte, i int) int {
	if at(text, i) == '-' {
		i++
	}
	if at(text, i) == '0' {
		i++
	} else {
		i = digitsEnd(text, i)
	}
	if at(text, i) == '.' {
		i = digitsEnd(text, i+1)
	}
	if c := at(text, i); c == 'e' || c == 'E' {
		if i++; at(text, i) == '+' || at(text, i) == '-' {
			i++
		}
		i = digitsEnd(text, i)
	}
	return i
}

func digitsEnd(text []byte, i int) int {
	end := i
	for at(text, end)-'0' <= 9 {
		end++
	}
	if end == i {
		return invalid
	}
	return end
}

func stringEnd(text []byte, i int) int {
	if at(text, i) != '"' {
		return invalid
	}
	for i++; ; i += 2 {
		switch i = plainTextEnd(text, i); {
		case at(text, i) == '"':
			return i + 1
		case at(text, i) != '\\':
			return invalid
		case at(text, i+1) == 'u' && isHex(text, i+2):
		case strings.IndexByte(`"\/bfnrt`, at(text, i+1)) < 0:
			return invalid
		}
	}
}

func isHex(text []byte, i int) bool {
	for end := i + 4; i < end; i++ {
		if c := at(text, i); c-'0' > 9 && (c|' ')-'a' > 5 {
			return false
		}
	}
	return true
}

// plainTextEnd finds the next quote, backslash or control character, checking eight bytes at a
// time. The subtraction sets the high bit of each byte that is smaller than the subtracted one.
// Later bytes may be false matches, but the first match is exact.
func plainTextEnd(text []byte, i int) int {
	const each = 0x0101010101010101
	for ; i+8 <= len(text); i += 8 {
		w := binary.LittleEndian.Uint64(text[i:])
		found := ((w ^ each*'"') - each) | ((w ^ each*'\\') - each) | (w - each*' ')
		if found &= each * 0x80 &^ w; found != 0 {
			return i + bits.TrailingZeros64(found)/8
		}
	}
	for c := at(text, i); c >= ' ' && c != '"' && c != '\\'; c = at(text, i) {
		i++
	}
	return i
}
