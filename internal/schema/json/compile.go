package jsonschema

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/internal/jsontree"
)

// compiler turns the text of a JSON Schema into nodes. Like Confluent's registry, it compiles only
// what the root schema uses, so an unused definition may be invalid.
type compiler struct {
	catalog
	nodes             map[*jsontree.Value]*node
	queue             []compileTask // all nodes, in compilation order
	patterns          map[string]*pattern
	patternSize       int
	backtrackingBytes int // total size of the patterns that need backtracking
	unenforced        map[string]bool
	at                int   // index of the current task
	err               error // the first error
}

type compileTask struct {
	node   *node
	text   *jsontree.Value
	parent int    // the task of the enclosing schema; -1 for the root and a $ref's target
	step   string // the path from the parent
}

func newCompiler() *compiler {
	return &compiler{
		byURI: map[string]*resource{}, byName: map[string]*resource{}, byRoot: map[*jsontree.Value]*resource{},
		members: map[*jsontree.Value]map[string]*jsontree.Value{},
		nodes:   map[*jsontree.Value]*node{}, patterns: map[string]*pattern{}, unenforced: map[string]bool{},
	}
}

func (c *compiler) compile(text *jsontree.Value, imports []schema.Import) (*node, error) {
	main, err := c.addTexts(text, imports)
	if err != nil {
		return nil, err
	}
	root := c.enqueue(compileTask{text: text, parent: -1, step: "#"}, main)
	for c.at = 0; c.at < len(c.queue) && c.err == nil; c.at++ {
		c.compileNode(c.queue[c.at].node, c.queue[c.at].text)
	}
	for c.at = 0; c.at < len(c.queue) && c.err == nil; c.at++ {
		n := c.queue[c.at].node
		for hops := 0; n.isAlias() && hops < schema.MaxDepth; hops++ {
			n = n.ref
		}
		if n.isAlias() {
			c.fail("$ref is circular, or passes through more than %d other references", schema.MaxDepth)
		}
	}
	return root, c.err
}

func (c *compiler) fail(format string, args ...any) {
	if c.err != nil {
		return
	}
	path := ""
	for i := c.at; i >= 0; i = c.queue[i].parent {
		path = jsontree.TruncateForError(c.queue[i].step) + path
	}
	c.err = fmt.Errorf("at %s: %s", path, fmt.Sprintf(format, args...))
}

func (c *compiler) enqueue(t compileTask, r *resource) *node {
	if n := c.nodes[t.text]; n != nil {
		return n
	}
	r = cmp.Or(c.byRoot[t.text], r)
	t.node = &node{resource: r, text: t.text}
	c.nodes[t.text], c.queue = t.node, append(c.queue, t)
	if !r.used {
		r.used = true
		for _, name := range slices.Sorted(maps.Keys(r.dynamic)) {
			r.dynamic[name] = c.enqueue(compileTask{text: r.anchors[name], parent: -1, step: "#" + name}, r)
		}
	}
	return t.node
}

// subschema returns the node of a subschema of the current task.
func (c *compiler) subschema(v *jsontree.Value, step string) *node {
	return c.enqueue(compileTask{text: v, parent: c.at, step: "/" + step}, c.queue[c.at].node.resource)
}

func (c *compiler) subschemas(v *jsontree.Value) []*node {
	list := []*node{}
	for i := range c.items(v, jsontree.Array) {
		list = append(list, c.subschema(&v.Items[i], fmt.Sprintf("%s/%d", v.Name, i)))
	}
	return list
}

// expectKind reports whether the value of the keyword v has the given kind, and records an error if
// not.
func (c *compiler) expectKind(v *jsontree.Value, kind jsontree.Kind) bool {
	if v.Kind != kind {
		c.fail("%s must be of type %s, not %s", jsontree.QuoteForError(v.Name), kind, v.Summary())
	}
	return v.Kind == kind
}

func (c *compiler) items(v *jsontree.Value, kind jsontree.Kind) []jsontree.Value {
	if !c.expectKind(v, kind) {
		return nil
	}
	return v.Items
}

func (c *compiler) strings(v *jsontree.Value) []string {
	list, ok := v.Strings()
	if !ok {
		c.fail("%s must be an array of strings", jsontree.QuoteForError(v.Name))
	}
	return list
}

func (c *compiler) compileNode(n *node, v *jsontree.Value) {
	if v.Kind != jsontree.Object {
		n.never = v.Text == "false"
		if v.Kind != jsontree.Bool {
			c.fail("a schema must be an object or a boolean, not %s", v.Summary())
		}
		return
	}
	n.hasDefault = v.Get("default") != nil
	d := n.resource.draft
	if ref := v.Get("$ref"); ref != nil {
		n.ref = c.ref(ref, n.resource)
		if d <= 7 { // before draft 2019-09, siblings of $ref are ignored
			c.noteRefSiblings(v, d)
			return
		}
	}
	for i := range v.Items {
		if k := &v.Items[i]; d >= firstDraftWith(k.Name) {
			c.compileKeyword(n, k, v)
		} else {
			c.unenforced[fmt.Sprintf("the keyword %s, which draft %d does not define (see $schema),", k.Name, d)] = true
		}
	}
	if dynamic := cmp.Or(v.Get("$dynamicRef"), v.Get("$recursiveRef")); dynamic != nil && d >= 2019 {
		c.dynamicRef(n, dynamic)
	}
	if a := n.array; a != nil && a.tuple == nil {
		a.additional = nil
	} else if a != nil && d == 2020 {
		a.items, a.additional = nil, cmp.Or(a.items, a.additional)
	}
}

// noteRefSiblings records the constraints next to a $ref as unenforced.
func (c *compiler) noteRefSiblings(v *jsontree.Value, d draft) {
	for i := range v.Items {
		if name := v.Items[i].Name; isConstraint(name) {
			c.unenforced[fmt.Sprintf("the keyword %s, which draft %d ignores next to $ref,", name, d)] = true
		}
	}
}

// isConstraint reports whether a keyword other than $ref can reject a value in some draft.
func isConstraint(keyword string) bool {
	switch keyword {
	case "type", "enum", "multipleOf", "pattern", "format", "allOf", "anyOf", "oneOf", "not", "items", "additionalItems",
		"uniqueItems", "properties", "patternProperties", "additionalProperties", "required", "dependencies":
		return true
	}
	_, isBound := boundKindOf(keyword)
	return isBound || firstDraftWith(keyword) > 4
}

// firstDraftWith returns the first draft that has a keyword.
func firstDraftWith(keyword string) draft {
	switch keyword {
	case "const", "contains", "propertyNames":
		return 6
	case "if", "then", "else":
		return 7
	case "dependentRequired", "dependentSchemas", "unevaluatedItems", "unevaluatedProperties", "minContains",
		"maxContains", "$recursiveRef", "$dynamicRef":
		return 2019
	case "prefixItems":
		return 2020
	}
	return 4
}

func (c *compiler) ref(k *jsontree.Value, from *resource) *node {
	if !c.expectKind(k, jsontree.String) {
		return nil
	}
	v, r, err := c.find(k.Text, from)
	if err != nil {
		c.fail("%s %s: %v", k.Name, k.Summary(), err)
		return nil
	}
	if v == nil {
		c.unenforced["the metaschema "+k.Summary()] = true
		return &node{resource: r, isMetaschema: true}
	}
	return c.enqueue(compileTask{text: v, parent: -1, step: k.Text}, r)
}

func (c *compiler) dynamicRef(n *node, k *jsontree.Value) {
	if n.ref != nil {
		n.allOf = append(n.allOf, n.ref)
	}
	if n.ref = c.ref(k, n.resource); n.ref != nil {
		_, anchor, _ := strings.Cut(k.Text, "#")
		if n.ref.resource.dynamic[anchor] == n.ref {
			n.dynamic = &anchor
		}
	}
}

// compileKeyword reads member k of the schema v.
func (c *compiler) compileKeyword(n *node, k, v *jsontree.Value) {
	switch k.Name {
	case "type":
		c.compileTypes(n, k)
	case "enum":
		n.enum = newEnumValues(c.items(k, jsontree.Array))
	case "const":
		n.constant = newEnumValues([]jsontree.Value{*k})
	case "multipleOf":
		n.multipleOf = k
		if c.expectKind(k, jsontree.Number) && k.Decimal().Sign <= 0 {
			c.fail(`"multipleOf" must be greater than 0`)
		}
	case "pattern":
		if c.expectKind(k, jsontree.String) {
			n.pattern = c.pattern(k.Text)
		}
	case "default":
		n.defaultValue = k
	case "format":
		n.hasFormat, c.unenforced["the format "+k.Summary()] = true, true
	case "contentEncoding", "contentMediaType", "contentSchema":
		c.unenforced["the keyword "+k.Name] = true
	case "allOf":
		n.allOf = c.subschemas(k)
	case "anyOf":
		n.anyOf = c.subschemas(k)
	case "oneOf":
		n.oneOf = c.subschemas(k)
	case "not":
		n.not = c.subschema(k, k.Name)
	case "if":
		n.ifSchema = c.subschema(k, k.Name)
	case "then":
		n.thenSchema = c.subschema(k, k.Name)
	case "else":
		n.elseSchema = c.subschema(k, k.Name)
	case "items", "prefixItems", "additionalItems", "contains", "uniqueItems", "unevaluatedItems":
		n.array = cmp.Or(n.array, &arrayRules{})
		c.arrayKeyword(n.array, k)
	case "properties", "patternProperties", "additionalProperties", "required", "dependencies",
		"dependentRequired", "dependentSchemas", "propertyNames", "unevaluatedProperties":
		n.object = cmp.Or(n.object, &objectRules{})
		c.objectKeyword(n.object, k)
	default:
		c.compileBound(n, k, v)
	}
}

func (c *compiler) compileTypes(n *node, k *jsontree.Value) {
	n.types = []string{k.Text}
	if k.Kind != jsontree.String {
		n.types = c.strings(k)
	}
	slices.Sort(n.types)
	n.types = slices.Compact(n.types)
	for _, t := range n.types {
		if !slices.Contains([]string{"null", "boolean", "integer", "number", "string", "array", "object"}, t) {
			c.fail("invalid type %s: expected null, boolean, integer, number, string, array or object", jsontree.QuoteForError(t))
		}
	}
}

func newEnumValues(list []jsontree.Value) *enumValues {
	set := &enumValues{list: list, has: make(map[string]bool, len(list))}
	for i := range list {
		key := string(list[i].Append(nil, jsontree.StyleCanonical))
		set.keys, set.has[key] = append(set.keys, key), true
	}
	return set
}

func (c *compiler) pattern(text string) *pattern {
	if c.patterns[text] == nil && c.err == nil {
		c.patterns[text] = newPattern(text, maxPatternSize-c.patternSize)
		if p := c.patterns[text]; p.re == nil && len(text) <= min(maxPatternBytes, maxBacktrackingBytes-c.backtrackingBytes) {
			c.backtrackingBytes += len(text)
			p.backtracking = sync.OnceValue(p.compileBacktracking)
		}
		if c.patternSize += c.patterns[text].size; c.patternSize > maxPatternSize {
			c.fail("the combined size of the patterns is too large after expanding repetitions")
		}
	}
	return c.patterns[text]
}

func boundKindOf(keyword string) (boundKind, bool) {
	kind := boundKind{sign: 1, rule: "MAX"}
	rest, exclusive := strings.CutPrefix(keyword, "exclusiveM")
	if exclusive {
		keyword = "m" + rest
	}
	rest, ok := strings.CutPrefix(keyword, "max")
	if !ok {
		rest, ok = strings.CutPrefix(keyword, "min")
		kind = boundKind{sign: -1, rule: "MIN"}
	}
	switch {
	case rest == "imum" && exclusive:
		kind.of, kind.exclusive, kind.rule = jsontree.Number, true, "EXCLUSIVE_"+kind.rule+"IMUM"
	case rest == "imum":
		kind.of, kind.rule = jsontree.Number, kind.rule+"IMUM"
	case rest == "Length":
		kind.of, kind.rule = jsontree.String, kind.rule+"_LENGTH"
	case rest == "Items":
		kind.of, kind.rule = jsontree.Array, kind.rule+"_ITEMS"
	case rest == "Properties":
		kind.of, kind.rule = jsontree.Object, kind.rule+"_PROPERTIES"
	case rest == "Contains":
		kind.rule += "_CONTAINS"
	default:
		ok = false
	}
	return kind, ok && exclusive == kind.exclusive
}

// compileBound reads the keyword k if it is one that limits a number or a length.
func (c *compiler) compileBound(n *node, k, v *jsontree.Value) {
	kind, ok := boundKindOf(k.Name)
	if !ok {
		return
	}
	limit := k
	if kind.exclusive && k.Kind == jsontree.Bool { // draft 4 marks a minimum or maximum as exclusive with a boolean
		limit = v.Get(strings.ToLower(strings.TrimPrefix(k.Name, "exclusive")))
		if limit == nil || k.Text == "false" {
			return
		}
	}
	if c.expectKind(limit, jsontree.Number) {
		n.bounds = append(n.bounds, bound{k.Name, jsontree.TruncateForError(limit.Text), limit.Decimal(), kind})
	}
}

func (c *compiler) arrayKeyword(a *arrayRules, k *jsontree.Value) {
	switch {
	case k.Name == "prefixItems" || k.Name == "items" && k.Kind == jsontree.Array:
		a.tuple = c.subschemas(k)
	case k.Name == "items":
		a.items = c.subschema(k, k.Name)
	case k.Name == "additionalItems":
		a.additional = c.subschema(k, k.Name)
	case k.Name == "contains":
		a.contains = c.subschema(k, k.Name)
	case k.Name == "uniqueItems":
		a.unique = c.expectKind(k, jsontree.Bool) && k.Text == "true"
	default:
		a.unevaluated = c.subschema(k, k.Name)
	}
}

func (c *compiler) objectKeyword(o *objectRules, k *jsontree.Value) {
	switch k.Name {
	case "additionalProperties":
		o.additional = c.subschema(k, k.Name)
	case "propertyNames":
		o.names = c.subschema(k, k.Name)
	case "unevaluatedProperties":
		o.unevaluated = c.subschema(k, k.Name)
	case "required":
		o.required = c.strings(k)
	default:
		for i := range c.items(k, jsontree.Object) {
			c.objectMember(o, k.Name, &k.Items[i])
		}
	}
}

// objectMember reads one member of a keyword that maps names to rules.
func (c *compiler) objectMember(o *objectRules, keyword string, m *jsontree.Value) {
	if keyword == "dependentRequired" || keyword == "dependencies" && m.Kind == jsontree.Array {
		o.dependents = append(o.dependents, dependent{property{name: m.Name}, c.strings(m)})
		return
	}
	p := property{m.Name, c.subschema(m, keyword+"/"+m.Name)}
	switch keyword {
	case "properties":
		if o.byName == nil {
			o.byName = map[string]*node{}
		}
		o.properties, o.byName[p.name] = append(o.properties, p), p.schema
	case "patternProperties":
		o.patterns = append(o.patterns, patternProperty{c.pattern(p.name), p.schema})
	default:
		o.dependents = append(o.dependents, dependent{property: p})
	}
}
