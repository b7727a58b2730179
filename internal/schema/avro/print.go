package avro

import (
	"slices"
	"strconv"

	"github.com/karstlog/karst/internal/schema/internal/jsontree"
)

// printer writes a schema with its members in the order of Java's Schema.toString. Java clients
// and Confluent's registry compute a schema's GUID from that text.
type printer struct {
	out     []byte
	style   jsontree.PrintStyle
	rewrite rewriteLevel
	expand  bool // also inline the types of references
	names   map[name]*node
	defined map[*node]bool
}

func (s *parsed) print(p printer) string {
	p.names, p.defined = s.names, map[*node]bool{}
	p.node(s.root, "")
	return string(p.out)
}

func (p *printer) node(n *node, space string) {
	switch {
	case n.isNamed() && (p.defined[n] || n.imported && !p.expand):
		p.out = jsontree.AppendString(p.out, p.shortestName(n.name, space))
	case n.isNamed():
		p.printNamedType(n, space)
	case n.kind == kindUnion:
		p.out = append(p.out, '[')
		for _, branch := range n.branches {
			p.out = jsontree.AppendComma(p.out)
			p.node(branch, space)
		}
		p.out = append(p.out, ']')
	case n.item == nil && len(n.props) == 0:
		p.out = jsontree.AppendString(p.out, string(n.kind))
	default:
		p.out = append(p.out, '{')
		p.text("type", string(n.kind))
		if n.item != nil {
			p.out = jsontree.AppendMemberName(p.out, n.itemKey())
			p.node(n.item, space)
		}
		p.out = append(jsontree.AppendMembers(p.out, p.rewrite.properties(n.props), p.style), '}')
	}
}

// shortestName returns the shortest spelling of the name n within the namespace space.
func (p *printer) shortestName(n name, space string) string {
	switch {
	case n.space == space && !kind(n.short).isPrimitive():
		return n.short
	case n.space == "" && p.names[name{space, n.short}] != nil:
		return "." + n.short
	}
	return n.String()
}

func (p *printer) printNamedType(n *node, space string) {
	p.defined[n], p.out = true, append(p.out, '{')
	if n.isError && p.rewrite < rewriteNormalize {
		p.text("type", "error")
	} else {
		p.text("type", string(n.kind))
	}
	p.text("name", n.name.short)
	if n.name.space != space && (n.name.space != "" || p.rewrite < rewriteLossy) {
		p.text("namespace", n.name.space)
	}
	if n.doc != nil && (n.doc.Text != "" || p.rewrite < rewriteNormalize) {
		p.value("doc", n.doc)
	}
	switch n.kind {
	case kindRecord:
		p.out = append(jsontree.AppendMemberName(p.out, "fields"), '[')
		for i := range n.fields {
			p.field(&n.fields[i], n.name.space)
		}
		p.out = append(p.out, ']')
	case kindEnum:
		p.list("symbols", n.symbols)
		p.value("default", n.defaultValue)
	default:
		p.out = strconv.AppendInt(jsontree.AppendMemberName(p.out, "size"), int64(n.size), 10)
	}
	p.out = jsontree.AppendMembers(p.out, p.rewrite.properties(n.props), p.style)
	aliases := make([]string, len(n.aliases))
	for i, alias := range n.aliases {
		aliases[i] = alias.short
		if alias.space != n.name.space && (alias.space != "" || p.rewrite < rewriteJava) {
			aliases[i] = alias.space + "." + alias.short
		}
	}
	p.aliases(aliases)
	p.out = append(p.out, '}')
}

func (p *printer) field(f *field, space string) {
	p.out = append(jsontree.AppendComma(p.out), '{')
	p.text("name", f.name)
	p.out = jsontree.AppendMemberName(p.out, "type")
	p.node(f.typ, space)
	p.value("doc", f.doc)
	p.value("default", p.rewrite.fieldDefault(f))
	if f.order != "" {
		p.text("order", f.order)
	}
	p.aliases(f.aliases)
	p.out = append(jsontree.AppendMembers(p.out, p.rewrite.properties(f.props), p.style), '}')
}

func (p *printer) aliases(aliases []string) {
	if p.style != jsontree.StyleAsGiven {
		aliases = slices.Compact(slices.Sorted(slices.Values(aliases)))
	}
	if len(aliases) > 0 {
		p.list("aliases", aliases)
	}
}

func (p *printer) text(key, s string) {
	p.out = jsontree.AppendString(jsontree.AppendMemberName(p.out, key), s)
}

func (p *printer) value(key string, v *jsontree.Value) {
	if v != nil {
		p.out = v.Append(jsontree.AppendMemberName(p.out, key), p.style)
	}
}

func (p *printer) list(key string, items []string) {
	p.out = append(jsontree.AppendMemberName(p.out, key), '[')
	for _, item := range items {
		p.out = jsontree.AppendString(jsontree.AppendComma(p.out), item)
	}
	p.out = append(p.out, ']')
}
