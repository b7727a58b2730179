// Package longstring builds requests with a string of more than 32,767 bytes. Flexible versions of
// Kafka's protocol can carry one, and some clients send it, but kmsg does not encode it.
package longstring

import (
	"bytes"
	"encoding/binary"
)

// Placeholder marks the string that ReplacePlaceholder replaces.
const Placeholder = "<placeholder>"

// ReplacePlaceholder returns the frame of a request of a flexible version, with text in place of
// Placeholder.
func ReplacePlaceholder(frame []byte, text string) []byte {
	before, after, found := bytes.Cut(frame, compact(Placeholder))
	if !found {
		panic("longstring: the frame has no placeholder")
	}
	frame = bytes.Join([][]byte{before, compact(text), after}, nil)
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
	return frame
}

func compact(s string) []byte { return append(binary.AppendUvarint(nil, uint64(len(s))+1), s...) }
