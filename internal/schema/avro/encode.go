package avro

import (
	"encoding/binary"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/internal/jsontree"
)

// Encode accepts the JSON that Decode prints. It also accepts a union value as {"branch": value}, a
// decimal as a number, and a date or a timestamp as RFC 3339 text. An omitted field gets its
// default.
func (s *parsed) Encode(json []byte, _ string) (schema.Payload, error) { return s.encode(json, false) }

// EncodeStandard implements schema.StandardJSONEncoder. A string for a decimal holds its raw bytes,
// so "12" is 0x3132.
func (s *parsed) EncodeStandard(json []byte) (schema.Payload, error) { return s.encode(json, true) }

func (s *parsed) encode(json []byte, standard bool) (schema.Payload, error) {
	if _, err := schema.CheckJSONValueCount(json); err != nil {
		return schema.Payload{}, err
	}
	v, err := jsontree.ParseStrict(json)
	if err != nil {
		return schema.Payload{}, err
	}
	e := encoder{out: []byte{}, standard: standard, steps: schema.MaxCompatibilityCheckSteps + valuesPerByte*len(json)}
	if f := e.value(s.root, v); f != nil {
		return schema.Payload{}, f.Err()
	}
	p := schema.Payload{Bytes: e.out}
	return p, s.Validate(p) // a record beyond the decoder's limits would be unreadable
}

// encodeMode indicates whether the JSON being encoded is a record or a default from the schema.
type encodeMode uint8

const (
	userValue encodeMode = iota
	// useDefault encodes a default from the schema: a union's value is not wrapped in a branch
	// name, and logical types are ignored.
	useDefault
	// checkDefault only validates a default. It is no stricter than Java's library, whose schemas
	// must be accepted.
	checkDefault
)

type encoder struct {
	out   []byte
	mode  encodeMode
	steps int // steps left; trying the branches of nested unions multiplies them
	depth int

	standard  bool // see EncodeStandard
	ambiguous bool // a value fits two branches; no outer union may then try another
}

func (e *encoder) long(v int64) { e.out = binary.AppendVarint(e.out, v) }

func (e *encoder) lengthPrefixed(b []byte) {
	e.long(int64(len(b)))
	e.out = append(e.out, b...)
}

func (e *encoder) value(n *node, v *jsontree.Value) fieldError {
	e.steps -= 1 + len(v.Text)/16 + len(n.fields)/16
	if e.steps < 0 || e.depth >= jsontree.MaxRecordDepth {
		e.steps = -1
		return jsontree.Errorf("the value is too complex to encode")
	}
	if !e.fits(n, v) {
		return jsontree.Errorf("%s is not a valid value for type %s", v.Summary(), n)
	}
	e.depth++
	defer func() { e.depth-- }()
	switch n.kind {
	case kindBoolean:
		e.out = append(e.out, 0)
		if v.Text == "true" {
			e.out[len(e.out)-1] = 1
		}
	case kindInt, kindLong:
		return e.integer(n, v)
	case kindFloat, kindDouble:
		return e.float(n, v)
	case kindString:
		e.lengthPrefixed([]byte(v.Text))
	case kindBytes, kindFixed:
		return e.bytes(n, v)
	case kindEnum:
		i, ok := n.index[v.Text]
		if !ok && e.mode != checkDefault {
			return jsontree.Errorf("%s is not a symbol of the %s (%s)", v.Summary(), n,
				jsontree.TruncateForError(strings.Join(n.symbols[:min(len(n.symbols), 60)], ", ")))
		}
		e.long(int64(i))
	case kindRecord:
		return e.record(n, v)
	case kindArray, kindMap:
		return e.arrayOrMap(n, v)
	case kindUnion:
		return e.union(n, v)
	}
	return nil
}

// fits reports whether the JSON kind of v can represent a value of the type n.
func (e *encoder) fits(n *node, v *jsontree.Value) bool {
	switch {
	case n.kind == kindUnion || v.Kind == n.jsonKind():
		return true
	case v.Kind == jsontree.String && (n.kind == kindFloat || n.kind == kindDouble):
		return e.mode != userValue || v.Text == "NaN" || v.Text == "Infinity" || v.Text == "-Infinity"
	case v.Kind == jsontree.String:
		return e.mode == userValue && n.timeUnit() > 0
	}
	return e.mode == userValue && v.Kind == jsontree.Number && n.isDecimal()
}

const day = 24 * time.Hour

// timeUnit returns the unit of a date or a timestamp, and 0 for other types.
func (n *node) timeUnit() time.Duration {
	switch string(n.kind) + " " + n.logical {
	case "int date":
		return day
	case "long timestamp-millis":
		return time.Millisecond
	case "long timestamp-micros":
		return time.Microsecond
	case "long timestamp-nanos":
		return time.Nanosecond
	}
	return 0
}

func (e *encoder) integer(n *node, v *jsontree.Value) fieldError {
	if v.Kind == jsontree.String {
		return e.time(n, v)
	}
	i, ok := v.Decimal().ScaleToBigInt(0, 19)
	if !ok || !i.IsInt64() || n.kind == kindInt && int64(int32(i.Int64())) != i.Int64() {
		return jsontree.Errorf("%s is not a valid value for type %s", v.Summary(), n)
	}
	e.long(i.Int64())
	return nil
}

func (e *encoder) time(n *node, v *jsontree.Value) fieldError {
	unit, example := n.timeUnit(), "2006-01-02T15:04:05Z"
	if unit == day {
		example = time.DateOnly
	}
	t, exact, err := v.Time()
	if err != nil {
		return jsontree.Errorf("a %s must be a number or a string such as %q, not %s", n.logical, example, v.Summary())
	}
	count := big.NewInt(t.Unix())
	count.Mul(count, big.NewInt(int64(time.Second))).Add(count, big.NewInt(int64(t.Nanosecond())))
	_, rest := count.QuoRem(count, big.NewInt(int64(unit)), new(big.Int))
	if !exact || rest.Sign() != 0 || !count.IsInt64() {
		return jsontree.Errorf("a %s cannot represent %s exactly", n.logical, v.Summary())
	}
	e.long(count.Int64())
	return nil
}

func (e *encoder) float(n *node, v *jsontree.Value) fieldError {
	bits := 64
	if n.kind == kindFloat {
		bits = 32
	}
	f, err := strconv.ParseFloat(v.Text, bits)
	if err != nil && (e.mode == userValue || !math.IsInf(f, 0)) {
		return jsontree.Errorf("%s is not a valid value for type %s", v.Summary(), n)
	}
	if bits == 32 {
		e.out = binary.LittleEndian.AppendUint32(e.out, math.Float32bits(float32(f)))
	} else {
		e.out = binary.LittleEndian.AppendUint64(e.out, math.Float64bits(f))
	}
	return nil
}

func (e *encoder) bytes(n *node, v *jsontree.Value) (f fieldError) {
	var b []byte
	switch {
	case e.mode == checkDefault:
		return nil
	case e.mode == userValue && n.isDecimal() && (!e.standard || v.Kind == jsontree.Number):
		b, f = n.decimalBytes(v)
	default:
		if b, f = latin1(v.Text); f == nil && e.mode == userValue && n.precision > 0 {
			f = n.checkPrecision(v, b)
		}
	}
	switch {
	case f != nil:
		return f
	case n.kind == kindBytes:
		e.lengthPrefixed(b)
	case len(b) != n.size:
		return jsontree.Errorf("type %s has %d bytes, but the value %s encodes to %d", n, n.size, v.Summary(), len(b))
	default:
		e.out = append(e.out, b...)
	}
	return nil
}

func latin1(s string) ([]byte, fieldError) {
	b := make([]byte, 0, len(s))
	for _, r := range s {
		if r > 0xff {
			return nil, jsontree.Errorf(`bytes must be written as characters from \u0000 to \u00ff, but %q is outside that range`, r)
		}
		b = append(b, byte(r))
	}
	return b, nil
}

func (e *encoder) record(n *node, v *jsontree.Value) fieldError {
	given := make([]*jsontree.Value, len(n.fields))
	e.steps -= len(v.Items) / 4
	for i := range v.Items {
		if at, ok := n.index[v.Items[i].Name]; ok {
			given[at] = &v.Items[i]
		} else if e.mode == userValue {
			return jsontree.Errorf("the %s has no such field", n).InField(v.Items[i].Name)
		}
	}
	for i := range n.fields {
		if f := e.field(&n.fields[i], given[i]); f != nil {
			return f.InField(n.fields[i].name)
		}
	}
	return nil
}

func (e *encoder) field(f *field, v *jsontree.Value) fieldError {
	switch {
	case v != nil:
		return e.value(f.typ, v)
	case f.defaultValue == nil:
		return jsontree.Errorf("the field is missing and has no default")
	case e.mode == checkDefault:
		return nil
	}
	outer := e.mode
	e.mode = useDefault
	bad := e.value(f.typ, f.defaultValue)
	e.mode = outer
	if bad != nil && outer == userValue {
		return jsontree.Errorf("the field is missing and its default cannot be used: %v", bad.Err())
	}
	return bad
}

func (e *encoder) arrayOrMap(n *node, v *jsontree.Value) fieldError {
	if len(v.Items) > 0 {
		e.long(int64(len(v.Items)))
	}
	for i := range v.Items {
		item := &v.Items[i]
		if n.kind == kindMap {
			e.lengthPrefixed([]byte(item.Name))
		}
		if f := e.value(n.item, item); f != nil && n.kind == kindMap {
			return f.InField(item.Name)
		} else if f != nil {
			return f.AtIndex(i)
		}
	}
	e.long(0)
	return nil
}

// union encodes v as a union. It uses the branch that v names, or else the best-ranked branch that
// can hold v. A tie between two branches is an error, unless both are plain numbers, in which case
// the choice does not change the value. A default uses the first such branch.
func (e *encoder) union(n *node, v *jsontree.Value) fieldError {
	var fieldErrs []fieldError
	try := func(i int, v *jsontree.Value) bool {
		start := len(e.out)
		e.long(int64(i))
		f := e.value(n.branches[i], v)
		if f != nil {
			e.out, fieldErrs = e.out[:start], append(fieldErrs, f)
		}
		return f == nil
	}
	if e.mode == userValue && v.Kind == jsontree.Object && len(v.Items) == 1 {
		if i, ok := n.index[v.Items[0].Name]; ok && try(i, &v.Items[0]) {
			return nil
		}
	}
	e.steps -= len(n.branches) / 16
	var chosen *node
	for wanted := 0; wanted < ranks && chosen == nil; wanted++ {
		for i, branch := range n.branches {
			switch {
			case chosen != nil && (e.mode != userValue || chosen.isPlainNumber() && branch.isPlainNumber()):
			case e.steps < 0 || e.ambiguous || !e.fits(branch, v) || e.rankBranch(n, i, v) != wanted || !try(i, v):
			case chosen == nil:
				chosen = branch
			default:
				e.ambiguous = true
				return jsontree.Errorf("%s matches both %s and %s; specify the union branch, as in {%[2]q: ...}",
					v.Summary(), chosen.branchName(), branch.branchName())
			}
		}
	}
	switch {
	case e.steps < 0:
		return jsontree.Errorf("the value is too complex to encode")
	case e.ambiguous:
		return fieldErrs[len(fieldErrs)-1]
	case chosen != nil:
		return nil
	case len(fieldErrs) == 0:
		return jsontree.Errorf("%s is not a valid value for type %s", v.Summary(), n)
	}
	return slices.MaxFunc(fieldErrs, func(a, b fieldError) int { return a.Depth() - b.Depth() })
}

func (n *node) isPlainNumber() bool { return n.jsonKind() == jsontree.Number && n.logical == "" }

// The ranks of a union branch for a value, from best to worst.
const (
	rankUsual      = iota // Decode prints the branch as this kind of JSON value
	rankNearDouble        // the number is printed the same, but its binary value differs
	rankNearFloat
	rankOther
	rankRoundedDouble
	rankRoundedFloat
	ranks
)

// rankBranch ranks how well a union branch suits a value. A branch that would round a number ranks
// below one that would not.
func (e *encoder) rankBranch(union *node, i int, v *jsontree.Value) int {
	branch := union.branches[i]
	bits, near, rounded := 64, rankNearDouble, rankRoundedDouble
	switch {
	case branch.jsonKind() != v.Kind:
		return rankOther
	case e.mode != userValue || branch.kind != kindFloat && branch.kind != kindDouble:
		return rankUsual
	case branch.kind == kindFloat:
		bits, near, rounded = 32, rankNearFloat, rankRoundedFloat
	}
	f, err := strconv.ParseFloat(v.Text, bits)
	printsAsGiven := func(digits int) bool {
		kept := jsontree.Value{Text: strconv.FormatFloat(f, 'e', digits, bits)}
		return kept.Decimal() == v.Decimal()
	}
	const allDigits = 767 // maximum significant digits of a double
	switch {
	case err != nil || !printsAsGiven(-1):
		return rounded
	case union.branchesByKind[jsontree.Number] > 1 && !printsAsGiven(allDigits):
		return near
	}
	return rankUsual
}
