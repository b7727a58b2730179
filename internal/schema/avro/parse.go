package avro

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/internal/jsontree"
)

const (
	// maxNameBytes limits the length of a name and of a namespace, because every type in a
	// namespace repeats it.
	maxNameBytes = 1024
	// maxPrecision is the maximum number of digits of a decimal, as in PostgreSQL. A wider decimal
	// is treated as plain bytes.
	maxPrecision = 1000
)

type parser struct {
	names    map[name]*node
	imported bool // the text being parsed is a referenced schema

	// These are copied from schema.Source after the references have been parsed.
	isNew, lax bool
	previous   *parsed

	// These can be checked only once all names are defined.
	forwardRefs []*node // named types that were used before their definition
	unions      []*node
	records     []*node // whose defaults are to be checked
}

func (p *parser) document(text string) (*node, error) {
	v, err := jsontree.Parse(blankComments([]byte(text)), schema.MaxDepth)
	if err != nil {
		return nil, err
	}
	return p.parse(v, "")
}

// blankComments overwrites // and /* */ comments, which Java allows in a schema, with spaces.
func blankComments(b []byte) []byte {
	quoted := false
	for i := 0; i < len(b); i++ {
		length := 0
		switch {
		case b[i] == '"':
			quoted = !quoted
		case quoted && b[i] == '\\':
			i++
		case !quoted && bytes.HasPrefix(b[i:], []byte("//")):
			line, _, _ := bytes.Cut(b[i:], []byte("\n"))
			length = len(line)
		case !quoted && bytes.HasPrefix(b[i:], []byte("/*")):
			body, _, closed := bytes.Cut(b[i+2:], []byte("*/"))
			if !closed {
				return b
			}
			length = len(body) + 4
		}
		for j := i; j < i+length; j++ {
			if b[j] != '\n' {
				b[j] = ' '
			}
		}
	}
	return b
}

// parse reads a type. space is the namespace of the enclosing named type.
func (p *parser) parse(v *jsontree.Value, space string) (*node, error) {
	switch v.Kind {
	case jsontree.String:
		return p.lookUpType(v.Text, space)
	case jsontree.Array:
		return p.union(v, space)
	case jsontree.Object:
		return p.object(v, space)
	}
	return nil, fmt.Errorf("a type must be a name, an object or an array, not %s", v.Summary())
}

// lookUpType returns the type of a name. A name without a dot is looked up in the namespace space,
// and then without a namespace.
func (p *parser) lookUpType(text, space string) (*node, error) {
	if kind(text).isPrimitive() {
		return &node{kind: kind(text)}, nil
	}
	full, err := qualify(text, space)
	if err != nil {
		return nil, err
	}
	if n := p.names[full]; n != nil {
		return n, nil
	}
	if n := p.names[name{short: text}]; n != nil {
		return n, nil
	}
	n := &node{name: full}
	p.names[full], p.forwardRefs = n, append(p.forwardRefs, n)
	return n, nil
}

func qualify(text, space string) (name, error) {
	n := name{space, text}
	if dot := strings.LastIndexByte(text, '.'); dot >= 0 {
		n = name{text[:dot], text[dot+1:]}
	}
	if n.short == "" || len(n.space)+len(n.short) > maxNameBytes {
		return n, fmt.Errorf("the name %s must be 1 to %d bytes long", jsontree.QuoteForError(n.String()), maxNameBytes)
	}
	return n, nil
}

func (p *parser) checkName(what, text string) error {
	valid := text != "" && len(text) <= maxNameBytes
	for i, r := range text {
		valid = valid && (r == '_' || unicode.IsLetter(r) || i > 0 && unicode.IsDigit(r))
	}
	if p.isNew && !p.lax && !valid {
		return fmt.Errorf("the %s %s must start with a letter or _ and contain only letters, digits or _",
			what, jsontree.QuoteForError(text))
	}
	return nil
}

func (p *parser) union(v *jsontree.Value, space string) (*node, error) {
	n := &node{kind: kindUnion, index: map[string]int{}}
	for i := range v.Items {
		branch, err := p.parse(&v.Items[i], space)
		if err != nil {
			return nil, err
		}
		if branch.kind == kindUnion {
			return nil, errors.New("a union cannot directly contain another union")
		}
		if _, twice := n.index[branch.branchName()]; twice {
			return nil, fmt.Errorf("a union contains %s more than once", jsontree.QuoteForError(branch.branchName()))
		}
		n.index[branch.branchName()], n.branches = i, append(n.branches, branch)
	}
	p.unions = append(p.unions, n)
	return n, nil
}

func (p *parser) object(v *jsontree.Value, space string) (*node, error) {
	typ, ok := v.GetString("type")
	if !ok {
		return nil, errors.New(`a type object must have a "type" attribute that is a string`)
	}
	n := &node{kind: kind(typ)}
	n.props = withoutKeys(v.Items, "type", "name", "namespace", "doc", "aliases", "fields", "symbols", "size",
		"items", "values")
	var err error
	switch n.kind {
	case "error":
		n.kind, n.isError = kindRecord, true
		return p.defineNamedType(n, v, space)
	case kindRecord, kindEnum, kindFixed:
		return p.defineNamedType(n, v, space)
	case kindArray, kindMap:
		item := v.Get(n.itemKey())
		if item == nil {
			return nil, fmt.Errorf("type %s requires the attribute %q", typ, n.itemKey())
		}
		n.item, err = p.parse(item, space)
	default:
		if !n.kind.isPrimitive() {
			return p.lookUpType(typ, space)
		}
		n.readLogicalType(v)
	}
	return n, err
}

func (n *node) itemKey() string {
	if n.kind == kindMap {
		return "values"
	}
	return "items"
}

func withoutKeys(members []jsontree.Value, reserved ...string) (rest []jsontree.Value) {
	for _, m := range members {
		if !slices.Contains(reserved, m.Name) {
			rest = append(rest, m)
		}
	}
	return rest
}

// readLogicalType reads a type's logicalType. It ignores an invalid one, as the specification
// demands.
func (n *node) readLogicalType(v *jsontree.Value) {
	n.logical, _ = v.GetString("logicalType")
	if n.logical != "decimal" || n.kind != kindBytes && n.kind != kindFixed {
		return
	}
	precision, _ := nonNegativeInt(v.Get("precision"))
	scale, ok := nonNegativeInt(v.Get("scale"))
	if (ok || v.Get("scale") == nil) && scale <= precision && precision <= maxPrecision &&
		(n.kind == kindBytes || n.size > 0 && n.size <= maxPrecision) {
		n.precision, n.scale = precision, scale
	}
}

// nonNegativeInt reads an integer that is not negative.
func nonNegativeInt(v *jsontree.Value) (int, bool) {
	if v == nil || v.Kind != jsontree.Number {
		return 0, false
	}
	n, err := strconv.ParseUint(v.Text, 10, 31)
	return int(n), err == nil
}

// defineNamedType defines a record, an enum or a fixed.
func (p *parser) defineNamedType(n *node, v *jsontree.Value, space string) (*node, error) {
	if err := p.readNameAndAliases(n, v, space); err != nil {
		return nil, err
	}
	earlier := p.names[n.name]
	switch {
	case earlier == nil:
		p.names[n.name] = n
	case earlier.kind == "":
		*earlier = *n
		n, earlier = earlier, nil
	case !earlier.imported:
		return nil, fmt.Errorf("%s is defined twice; after the first definition, refer to it by name", n)
	}
	var err error
	switch n.kind {
	case kindRecord:
		err = p.record(n, v)
	case kindEnum:
		err = p.enum(n, v)
	default:
		var ok bool
		if n.size, ok = nonNegativeInt(v.Get("size")); !ok {
			err = errors.New(`"size" must be a number of bytes`)
		}
		n.readLogicalType(v)
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s: %w", n, err)
	case earlier == nil:
		return n, nil
	case !sameDefinition(earlier, n): // two references may each define the same type inline
		return nil, fmt.Errorf("%s is already defined differently in a referenced schema", n)
	}
	return earlier, nil
}

func (p *parser) readNameAndAliases(n *node, v *jsontree.Value, space string) error {
	text, ok := v.GetString("name")
	if !ok {
		return fmt.Errorf(`type %s requires a "name"`, n.kind)
	}
	if own, ok := v.GetString("namespace"); ok {
		space = own
	}
	var err error
	if n.name, err = qualify(text, space); err != nil {
		return err
	}
	if n.name.space == "" && kind(n.name.short).isPrimitive() {
		return fmt.Errorf("%q cannot be used as the name of a named type", n.name.short)
	}
	aliases, err := aliasesOf(v)
	if err != nil {
		return fmt.Errorf("%s: %w", n, err)
	}
	for _, text := range aliases {
		alias, err := qualify(text, n.name.space)
		if err != nil {
			return fmt.Errorf("%s: %w", n, err)
		}
		n.aliases = append(n.aliases, alias)
	}
	n.doc, n.imported = docOf(v), p.imported
	return p.checkName("name", n.name.short)
}

func docOf(v *jsontree.Value) *jsontree.Value {
	if doc := v.Get("doc"); doc != nil && doc.Kind == jsontree.String {
		return doc
	}
	return nil
}

func aliasesOf(v *jsontree.Value) ([]string, error) {
	member := v.Get("aliases")
	if member == nil {
		return nil, nil
	}
	aliases, ok := member.Strings()
	if !ok {
		return nil, errors.New(`"aliases" must be an array of strings`)
	}
	return aliases, nil
}

func (p *parser) record(n *node, v *jsontree.Value) error {
	fields := v.Get("fields")
	if fields == nil || fields.Kind != jsontree.Array {
		return errors.New(`"fields" must be an array`)
	}
	n.fields, n.index = make([]field, len(fields.Items)), make(map[string]int, len(fields.Items))
	for i := range fields.Items {
		f, ok := &n.fields[i], false
		if f.name, ok = fields.Items[i].GetString("name"); !ok {
			return fmt.Errorf(`field %d requires a "name"`, i+1)
		}
		if _, twice := n.index[f.name]; twice {
			return fmt.Errorf("duplicate field name %s", jsontree.QuoteForError(f.name))
		}
		n.index[f.name] = i
		if err := p.checkName("field name", f.name); err != nil {
			return err
		}
		if err := p.field(f, &fields.Items[i], n.name.space); err != nil {
			return fmt.Errorf("field %s: %w", jsontree.QuoteForError(f.name), err)
		}
	}
	if p.isNew {
		p.records = append(p.records, n)
	}
	return nil
}

func (p *parser) field(f *field, v *jsontree.Value, space string) (err error) {
	f.doc, f.defaultValue = docOf(v), v.Get("default")
	f.props = withoutKeys(v.Items, "name", "type", "doc", "default", "order", "aliases")
	if order := v.Get("order"); order != nil && !strings.EqualFold(order.Text, "ascending") {
		if f.order = strings.ToLower(order.Text); f.order != "descending" && f.order != "ignore" {
			return errors.New(`"order" must be ascending, descending or ignore`)
		}
	}
	if f.aliases, err = aliasesOf(v); err != nil {
		return err
	}
	typ := v.Get("type")
	if typ == nil {
		return errors.New(`the "type" attribute is required`)
	}
	f.typ, err = p.parse(typ, space)
	return err
}

func (p *parser) enum(n *node, v *jsontree.Value) error {
	ok := false
	if symbols := v.Get("symbols"); symbols != nil {
		n.symbols, ok = symbols.Strings()
	}
	if !ok {
		return errors.New(`"symbols" must be an array of strings`)
	}
	n.index, n.props = make(map[string]int, len(n.symbols)), withoutKeys(n.props, "default")
	for i, symbol := range n.symbols {
		if _, twice := n.index[symbol]; twice {
			return fmt.Errorf("invalid enum: duplicate symbol %s", jsontree.QuoteForError(symbol))
		}
		n.index[symbol] = i
		if err := p.checkName("symbol", symbol); err != nil {
			return err
		}
	}
	if symbol, ok := v.GetString("default"); ok {
		n.defaultValue = v.Get("default")
		if _, known := n.index[symbol]; !known && p.isNew {
			return fmt.Errorf("invalid enum: the default %s is not one of its symbols", jsontree.QuoteForError(symbol))
		}
	}
	return nil
}

// sameDefinition reports whether two definitions of one name describe the same bytes.
func sameDefinition(a, b *node) bool {
	return a.kind == b.kind && a.size == b.size && slices.Equal(a.symbols, b.symbols) &&
		slices.EqualFunc(a.fields, b.fields,
			func(x, y field) bool { return x.name == y.name && sameTypeReference(x.typ, y.typ) })
}

func sameTypeReference(a, b *node) bool {
	if a == b || a == nil || b == nil || a.isNamed() || b.isNamed() {
		return a == b
	}
	return a.kind == b.kind && sameTypeReference(a.item, b.item) &&
		slices.EqualFunc(a.branches, b.branches, sameTypeReference)
}

func (p *parser) finish() error {
	for _, n := range p.forwardRefs {
		if n.kind == "" {
			return fmt.Errorf("type %s is not defined in this schema or its references", jsontree.QuoteForError(n.branchName()))
		}
	}
	for _, u := range p.unions {
		for _, branch := range u.branches {
			u.branchesByKind[branch.jsonKind()]++
		}
	}
	e := encoder{mode: checkDefault, steps: schema.MaxCompatibilityCheckSteps}
	for _, n := range p.records {
		for _, f := range n.fields {
			if f.defaultValue == nil {
				continue
			}
			if fieldErr := e.value(f.typ, f.defaultValue); fieldErr != nil && !p.toleratesDefault(&e, n, &f) {
				return fmt.Errorf("%s: the default of field %q is invalid: %w", n, f.name, fieldErr.Err())
			}
		}
	}
	return nil
}

// toleratesDefault reports whether a record's field may keep its invalid default.
func (p *parser) toleratesDefault(e *encoder, record *node, f *field) bool {
	if f.hasStringFloatDefault() {
		_, ok := javaDouble(f.defaultValue.Text)
		return ok // otherwise no Java client could parse the schema
	}
	if p.lax || p.previous == nil {
		return p.lax
	}
	was := p.previous.names[record.name]
	if was == nil || was.kind != kindRecord {
		return false
	}
	i, ok := was.index[f.name]
	if !ok || was.fields[i].defaultValue == nil {
		return false
	}
	old := &was.fields[i]
	return bytes.Equal(old.defaultValue.Append(nil, jsontree.StyleCanonical), f.defaultValue.Append(nil, jsontree.StyleCanonical)) &&
		e.value(old.typ, old.defaultValue) != nil && e.steps >= 0
}
