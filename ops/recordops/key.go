package recordops

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"strconv"

	"github.com/karstlog/karst/schema"
)

// Key is a key as a person writes it: its text, the number in its 8 bytes, or what its schema
// decodes it to.
type Key struct {
	text   []byte
	number []byte // the 8 bytes that are shown as text; nil if there are none
	doc    []byte // text, if it is a JSON object or array
}

// NewKey reads a key.
func NewKey(text string) *Key {
	k := &Key{text: []byte(text)}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && strconv.FormatInt(n, 10) == text {
		if raw := binary.BigEndian.AppendUint64(nil, uint64(n)); isLong(raw) {
			k.number = raw
		}
	}
	if doc := Document(k.text); doc != nil && (doc[0] == '{' || doc[0] == '[') {
		k.doc = sortedJSON(doc)
	}
	return k
}

func (k *Key) isRaw(key []byte) bool {
	return key != nil && (bytes.Equal(key, k.text) || k.number != nil && bytes.Equal(key, k.number))
}

// Excludes quickly rules out most record keys that do not match, namely those that cannot have a
// schema. The parameter headers holds the record's headers in their stored form.
func (k *Key) Excludes(key, headers []byte) bool {
	return (len(key) == 0 || key[0] != 0) && !k.isRaw(key) &&
		(len(headers) < len(schema.KeyHeader) || !bytes.Contains(headers, []byte(schema.KeyHeader)))
}

func (k *Key) matches(r *View) bool {
	if k.isRaw(r.record.Key) {
		return true
	}
	decoded := r.Key().JSON
	if decoded == nil {
		return false
	}
	return bytes.Equal(decoded, k.text) || bytes.Equal(Unquoted(decoded), k.text) ||
		k.doc != nil && bytes.Equal(sortedJSON(decoded), k.doc)
}

// sortedJSON returns a canonical form of JSON, which is the same for documents that differ only in
// blanks, escapes and the order of fields.
func sortedJSON(doc []byte) []byte {
	var value any
	d := json.NewDecoder(bytes.NewReader(doc))
	d.UseNumber()
	_ = d.Decode(&value) // doc is valid
	sorted, _ := json.Marshal(value)
	return sorted
}

// encodedLike returns the bytes of the key when it is encoded in the same way as a sample key of
// the topic, or nil if no key of that kind can match. ok is false if the bytes cannot be known.
func (k *Key) encodedLike(sample *Field) (form []byte, ok bool) {
	switch {
	case sample.Err != nil:
		return nil, false
	case sample.JSON != nil:
		again, err := sample.by.encode(sample.JSON)
		form, _ = sample.by.encodeKey(k.text)
		return form, err == nil && bytes.Equal(again, sample.Raw)
	case k.number != nil && isLong(sample.Raw):
		return k.number, true
	}
	return k.text, true
}
