package avro

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/internal/jsontree"
)

// Nulls and records take no bytes, so ten bytes can declare an array of 2^60 values, and field
// names can make the JSON far larger than the record. These limits keep the work proportional to
// the record's size.
const (
	baseValues    = 4096
	valuesPerByte = 32
	baseJSONBytes = 64 << 20
	jsonPerByte   = 8
)

type fieldError = *jsontree.FieldError

// Decode prints Avro's JSON encoding, with two changes that Encode accepts: a decimal is a string
// such as "1.50", and a union's value is not wrapped in its branch name unless it would be
// ambiguous.
func (s *parsed) Decode(p schema.Payload) ([]byte, error) { return s.decode(p, false) }

// DecodeTimes implements schema.TimeDecoder. It treats a local timestamp as UTC.
func (s *parsed) DecodeTimes(p schema.Payload) ([]byte, error) { return s.decode(p, true) }

func (s *parsed) decode(p schema.Payload, times bool) ([]byte, error) {
	d := decoder{print: true, times: times, out: make([]byte, 0, 64+2*len(p.Bytes))}
	if err := d.run(s.root, p.Bytes); err != nil {
		return nil, err
	}
	return d.out, nil
}

// Validate checks that a payload decodes under the schema. It does not allocate unless it fails.
func (s *parsed) Validate(p schema.Payload) error {
	var d decoder
	return d.run(s.root, p.Bytes)
}

type decoder struct {
	in     []byte // the bytes that are left to decode
	print  bool   // write JSON to out; false only validates
	times  bool   // write time types as strings
	out    []byte
	maxOut int
	values int // how many more values are allowed
	depth  int
}

func (d *decoder) run(root *node, in []byte) error {
	d.in, d.values, d.maxOut = in, baseValues+valuesPerByte*len(in), baseJSONBytes+jsonPerByte*len(in)
	if f := d.value(root); f != nil {
		return f.Err()
	}
	if len(d.in) > 0 {
		return fmt.Errorf("trailing bytes: the value ends after %d of the %d bytes", len(in)-len(d.in), len(in))
	}
	return nil
}

func (d *decoder) emit(s string) {
	if d.print {
		d.out = append(d.out, s...)
	}
}

func (d *decoder) value(n *node) (f fieldError) {
	if d.values--; d.values < 0 || len(d.out) > d.maxOut {
		return jsontree.Errorf("the record expands to too many values relative to its encoded size")
	}
	if d.depth++; d.depth > jsontree.MaxRecordDepth {
		return jsontree.Errorf("the record is nested deeper than %d levels", jsontree.MaxRecordDepth)
	}
	switch n.kind {
	case kindNull:
		d.emit("null")
	case kindBoolean:
		f = d.boolean()
	case kindInt, kindLong:
		f = d.integer(n)
	case kindFloat:
		f = d.float(32)
	case kindDouble:
		f = d.float(64)
	case kindString, kindBytes, kindFixed:
		f = d.text(n)
	case kindEnum:
		var i int
		if i, f = d.readIndex(n, len(n.symbols)); f == nil && d.print {
			d.out = jsontree.AppendString(d.out, n.symbols[i])
		}
	case kindRecord:
		f = d.record(n)
	case kindArray:
		d.emit("[")
		f = d.arrayOrMap(n)
		d.emit("]")
	case kindMap:
		d.emit("{")
		f = d.arrayOrMap(n)
		d.emit("}")
	default:
		f = d.union(n)
	}
	d.depth--
	return f
}

func (d *decoder) long() (int64, fieldError) {
	v, n := binary.Varint(d.in)
	if n == 0 {
		return 0, jsontree.Errorf("unexpected end of record")
	} else if n < 0 {
		return 0, jsontree.Errorf("a number is larger than 64 bits")
	}
	d.in = d.in[n:]
	return v, nil
}

func (d *decoder) take(n int64) ([]byte, fieldError) {
	if n < 0 || n > int64(len(d.in)) {
		return nil, jsontree.Errorf("the value requires %d bytes, but only %d remain", n, len(d.in))
	}
	b := d.in[:n]
	d.in = d.in[n:]
	return b, nil
}

// lengthPrefixed reads a length, and then that many bytes.
func (d *decoder) lengthPrefixed(isText bool) ([]byte, fieldError) {
	n, f := d.long()
	if f != nil {
		return nil, f
	}
	b, f := d.take(n)
	if isText && !utf8.Valid(b) {
		return nil, jsontree.Errorf("the string is not valid UTF-8")
	}
	return b, f
}

// readIndex reads the index of a symbol or a branch.
func (d *decoder) readIndex(n *node, count int) (int, fieldError) {
	i, f := d.long()
	if f == nil && (i < 0 || i >= int64(count)) {
		f = jsontree.Errorf("the %s has no entry with index %d", n, i)
	}
	return int(i), f
}

func (d *decoder) boolean() fieldError {
	b, f := d.take(1)
	if f != nil {
		return f
	}
	if b[0] > 1 {
		return jsontree.Errorf("a boolean must be 0 or 1, not %d", b[0])
	}
	d.emit(strconv.FormatBool(b[0] == 1))
	return nil
}

func (d *decoder) integer(n *node) fieldError {
	v, f := d.long()
	if n.kind == kindInt && int64(int32(v)) != v {
		return jsontree.Errorf("%d is out of range for int", v)
	}
	if d.times && n.logical != "" {
		d.out = appendTime(d.out, n, v)
	} else if d.print {
		d.out = strconv.AppendInt(d.out, v, 10)
	}
	return f
}

// appendTime appends v as a string if n is a time type, and otherwise as a number.
func appendTime(out []byte, n *node, v int64) []byte {
	var t time.Time
	switch string(n.kind) + " " + strings.TrimPrefix(n.logical, "local-") {
	case "int date":
		t = time.Unix(v*int64(day/time.Second), 0)
	case "long timestamp-millis":
		t = time.UnixMilli(v)
	case "long timestamp-micros":
		t = time.UnixMicro(v)
	case "long timestamp-nanos":
		t = time.Unix(0, v)
	case "int time-millis":
		return fmt.Appendf(out, `"%dms"`, v)
	case "long time-micros":
		return fmt.Appendf(out, `"%dus"`, v)
	default:
		return strconv.AppendInt(out, v, 10)
	}
	return append(t.UTC().AppendFormat(append(out, '"'), time.RFC3339Nano), '"')
}

func (d *decoder) float(bits int) fieldError {
	b, f := d.take(int64(bits / 8))
	if f != nil || !d.print {
		return f
	}
	v := float64(math.Float32frombits(binary.LittleEndian.Uint32(b)))
	if bits == 64 {
		v = math.Float64frombits(binary.LittleEndian.Uint64(b))
	}
	switch size := math.Abs(v); {
	case math.IsNaN(v):
		d.emit(`"NaN"`)
	case math.IsInf(v, 1):
		d.emit(`"Infinity"`)
	case math.IsInf(v, -1):
		d.emit(`"-Infinity"`)
	case size != 0 && (size < 1e-6 || size >= 1e21):
		d.out = strconv.AppendFloat(d.out, v, 'e', -1, bits)
	default:
		d.out = strconv.AppendFloat(d.out, v, 'f', -1, bits)
	}
	return nil
}

func (d *decoder) text(n *node) (f fieldError) {
	var b []byte
	if n.kind == kindFixed {
		b, f = d.take(int64(n.size))
	} else {
		b, f = d.lengthPrefixed(n.kind == kindString)
	}
	switch {
	case n.precision > 0 && len(b) > maxPrecision:
		return jsontree.Errorf("a decimal with precision %d cannot be %d bytes long", n.precision, len(b))
	case f == nil && n.isBigDecimal():
		return d.bigDecimal(b)
	case f != nil || !d.print:
	case n.kind == kindString:
		d.out = jsontree.AppendString(d.out, string(b))
	case n.precision > 0:
		d.out = jsontree.AppendString(d.out, formatDecimal(b, n.scale))
	default:
		d.out = appendLatin1(d.out, b)
	}
	return f
}

// appendLatin1 writes each byte as the character of that number, as Avro's JSON encoding does.
func appendLatin1(out, b []byte) []byte {
	const hex = "0123456789abcdef"
	out = append(out, '"')
	for _, c := range b {
		if c < ' ' || c > '~' || c == '"' || c == '\\' {
			out = append(out, '\\', 'u', '0', '0', hex[c>>4], hex[c&15])
		} else {
			out = append(out, c)
		}
	}
	return append(out, '"')
}

func (d *decoder) record(n *node) fieldError {
	d.emit("{")
	for i := range n.fields {
		field := &n.fields[i]
		if d.print {
			d.out = jsontree.AppendMemberName(d.out, field.name)
		}
		if f := d.value(field.typ); f != nil {
			return f.InField(field.name)
		}
	}
	d.emit("}")
	return nil
}

// arrayOrMap reads an array or a map. A negative count is followed by the size of its block.
func (d *decoder) arrayOrMap(n *node) fieldError {
	for index := 0; ; {
		count, f := d.long()
		if f != nil || count == 0 {
			return f
		}
		size := int64(-1)
		if count < 0 {
			if size, f = d.long(); f != nil {
				return f
			}
			if count = -count; count < 0 || size < 0 {
				return jsontree.Errorf("a block of the %s has an invalid count or size", n)
			}
		}
		before := len(d.in)
		for ; count > 0; count, index = count-1, index+1 {
			if f := d.item(n, index); f != nil {
				return f
			}
		}
		if read := int64(before - len(d.in)); size >= 0 && size != read {
			return jsontree.Errorf("a block of the %s declares %d bytes but contains %d", n, size, read)
		}
	}
}

func (d *decoder) item(n *node, index int) fieldError {
	if n.kind == kindArray {
		if index > 0 {
			d.emit(",")
		}
		if f := d.value(n.item); f != nil {
			return f.AtIndex(index)
		}
		return nil
	}
	key, f := d.lengthPrefixed(true)
	if f != nil {
		return f
	}
	if d.print {
		d.out = jsontree.AppendMemberName(d.out, string(key))
	}
	if f := d.value(n.item); f != nil {
		return f.InField(string(key))
	}
	return nil
}

func (d *decoder) union(n *node) fieldError {
	i, f := d.readIndex(n, len(n.branches))
	if f != nil {
		return f
	}
	branch, start := n.branches[i], len(d.out)
	if f := d.value(branch); f != nil {
		return f
	}
	if d.print && n.isAmbiguous(branch, d.out[start:]) {
		d.out = append(slices.Insert(d.out, start, jsontree.AppendMemberName([]byte{'{'}, branch.branchName())...), '}')
	}
	return nil
}

// isAmbiguous reports whether Encode could mistake the unwrapped JSON of a branch for a value of
// another branch of the union n.
func (n *node) isAmbiguous(branch *node, json []byte) bool {
	switch shape := branch.jsonKind(); {
	case n.branchesByKind[shape] > 1:
		return true
	case branch.kind == kindFloat || branch.kind == kindDouble:
		return json[0] == '"' && n.branchesByKind[jsontree.String] > 0 // "NaN"
	case branch.kind == kindMap || len(branch.fields) == 1:
		first, _, _ := bytes.Cut(json[2:], []byte(`"`))
		_, namesBranch := n.index[string(first)]
		return namesBranch
	}
	return false
}
