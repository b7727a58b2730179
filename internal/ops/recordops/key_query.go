package recordops

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"slices"
	"strconv"

	"github.com/karstlog/karst/internal/schema"
)

// KeyQuery is a record key as a user writes it. It matches a stored key that has the same text,
// that encodes the same number in 8 or 4 bytes, or whose schema decodes it to the same value.
type KeyQuery struct {
	text   []byte
	number []byte // the 8 bytes that are shown as text; nil if there are none
	short  []byte // the number in 4 bytes; nil if too large, or if the bytes are text
	doc    []byte // text, if it is a JSON object or array
}

// NewKeyQuery parses a key.
func NewKeyQuery(text string) *KeyQuery {
	k := &KeyQuery{text: []byte(text)}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && strconv.FormatInt(n, 10) == text {
		if raw := binary.BigEndian.AppendUint64(nil, uint64(n)); isLong(raw) {
			k.number = raw
			if n == int64(int32(n)) && !IsText(raw[4:]) {
				k.short = raw[4:]
			}
		}
	}
	if doc := ValidJSON(k.text); doc != nil && (doc[0] == '{' || doc[0] == '[') {
		k.doc = sortedJSON(doc)
	}
	return k
}

func (k *KeyQuery) isRaw(key []byte) bool {
	return key != nil && bytes.Equal(key, k.text) ||
		len(key) > 0 && (bytes.Equal(key, k.number) || bytes.Equal(key, k.short))
}

// forms lets a search for many keys use an index. If the key matches a record, one of its forms is
// the record's key or is among its decodedForms.
func (k *KeyQuery) forms() [][]byte {
	return slices.DeleteFunc([][]byte{k.text, k.number, k.short, k.doc}, func(form []byte) bool { return form == nil })
}

func decodedForms(decoded []byte) [][]byte {
	switch {
	case decoded == nil:
		return nil
	case decoded[0] == '{' || decoded[0] == '[':
		return [][]byte{sortedJSON(decoded)}
	}
	return [][]byte{decoded, UnquoteJSON(decoded)}
}

// CannotMatch quickly rules out most record keys that do not match, namely those that cannot have a
// schema. The parameter headers holds the record's headers in their stored form.
func (k *KeyQuery) CannotMatch(key, headers []byte) bool {
	return (len(key) == 0 || key[0] != 0) && !k.isRaw(key) &&
		(len(headers) < len(schema.KeySchemaIDHeader) || !bytes.Contains(headers, []byte(schema.KeySchemaIDHeader)))
}

func (k *KeyQuery) matches(r *LazyRecord) bool {
	if k.isRaw(r.record.Key) {
		return true
	}
	decoded := r.Key().JSON
	if decoded == nil {
		return false
	}
	return bytes.Equal(decoded, k.text) || bytes.Equal(UnquoteJSON(decoded), k.text) ||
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
func (k *KeyQuery) encodedLike(sample *KeyOrValue) (form []byte, ok bool) {
	switch {
	case sample.Err != nil:
		return nil, false
	case sample.JSON != nil:
		again, err := sample.by.encode(sample.JSON)
		form, _ = sample.by.encodeKey(k.text)
		return form, err == nil && bytes.Equal(again, sample.Raw)
	case k.number != nil && isLong(sample.Raw):
		return k.number, true
	case k.short != nil && len(sample.Raw) == len(k.short) && !IsText(sample.Raw):
		return k.short, true
	}
	return k.text, true
}
