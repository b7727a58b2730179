package protocol

import (
	_ "embed"
	"fmt"
	"strings"
)

// A body's size does not bound the memory that it costs: an entry of one byte becomes a struct of a
// hundred bytes, and a row of the response with a message. kmsg allocates a list before it reads
// it, limited only by the remaining bytes. So the server first walks the body according to its
// layout, called its shape, and counts the entries. That allocates nothing.
//
// In a shape, a digit is a field of that many bytes, u a UUID, s a string, b bytes, t tagged
// fields, [ ] a list and ( ) a nullable struct. A test compares the table with kmsg.
//
//go:embed shapes.tsv
var shapesTSV string

const (
	// maxWeight is how many entries a request may have: 100,000 topics with a partition and more.
	maxWeight = 1 << 18
	// entryBytes is the memory that a decoded entry and its part of the response use.
	entryBytes = 128
	// Record keys and error messages repeat a name, such as a topic's, for each entry under that
	// name. So each such entry counts once more for every nameStep bytes of the name.
	nameStep = 64
)

// requestLayoutsOf returns the shapes of an API by version, or nil if the API is not in the table.
func requestLayoutsOf(key, maxVersion int16) (shapes []string) {
	_, row, _ := strings.Cut(shapesTSV, fmt.Sprintf("\n%d\t", key))
	row, _, _ = strings.Cut(row, "\n")
	_, row, _ = strings.Cut(row, "\t")
	for field := range strings.FieldsSeq(row) {
		from, shape, _ := strings.Cut(field, ":")
		shapes = shapes[:min(len(shapes), int(mustParseInt16(from)))]
		for len(shapes) <= int(maxVersion) {
			shapes = append(shapes, shape)
		}
	}
	return shapes
}

// entryCounter counts the list entries of a request body.
type entryCounter struct {
	decoder
	flexible bool
}

// countWeightedEntries returns the weighted number of list entries in a body. It returns
// ErrMalformed for a corrupt body, and for more than maxWeight entries.
func countWeightedEntries(shape string, flexible bool, body []byte) (int, error) {
	s := entryCounter{decoder{b: body}, flexible}
	s.walk(shape, 1)
	return s.entries, s.err()
}

// walk reads one struct. Each entry of its lists counts weight times.
func (s *entryCounter) walk(shape string, weight int) {
	named := false
	for i := 0; i < len(shape) && !s.bad; i++ {
		switch kind := shape[i]; kind {
		case 's':
			name := s.string(s.flexible)
			if !named {
				named, weight = true, weight+len(name)/nameStep
			}
		case 'b':
			s.bytes(s.flexible)
		case 'u':
			s.uuid()
		case 't':
			s.tags(func(uint32, decoder) { s.add(1, 1) })
		case '[', '(':
			end := closingBracket(shape, i)
			for n := s.readElementCount(kind, weight); n > 0 && !s.bad; n-- {
				s.walk(shape[i+1:end], weight)
			}
			i = end
		default:
			s.take(int(kind - '0'))
		}
	}
}

// readElementCount reads how many times the bracketed part of the shape follows, and adds those
// entries to the count.
func (s *entryCounter) readElementCount(bracket byte, weight int) (n int) {
	switch {
	case bracket == '(':
		if s.int8() != -1 {
			n = 1
		}
	case s.flexible:
		n = s.compactLen()
	default:
		n = int(s.int32())
	}
	s.add(max(n, 0), weight)
	return n
}

func (s *entryCounter) add(n, weight int) {
	if n > (maxWeight-s.entries)/weight {
		s.many = true
		s.fail()
		return
	}
	s.entries += n * weight
}

// closingBracket returns where the bracket at open is closed.
func closingBracket(shape string, open int) int {
	for i, depth := open, 0; ; i++ {
		switch shape[i] {
		case '[', '(':
			depth++
		case ']', ')':
			if depth--; depth == 0 {
				return i
			}
		}
	}
}
