package avro

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/schema"
)

// quoted lets the tests write JSON with single quotes.
func quoted(s string) string { return strings.ReplaceAll(s, "'", `"`) }

func record(name string, fields ...string) string {
	return "{'type':'record','name':'" + name + "','fields':[" + strings.Join(fields, ",") + "]}"
}

func member(name, typ string, more ...string) string {
	return "{" + strings.Join(append([]string{"'name':'" + name + "'", "'type':" + typ}, more...), ",") + "}"
}

func source(text string, imports ...string) schema.Source {
	src := schema.Source{Type: schema.Avro, Text: quoted(text), IsNew: true}
	for i, text := range imports {
		src.Imports = append(src.Imports, schema.Import{Name: fmt.Sprint("r", i), Text: quoted(text)})
	}
	return src
}

func parse(t testing.TB, text string, imports ...string) schema.Schema {
	t.Helper()
	s, err := Parse(source(text, imports...))
	if err != nil {
		t.Fatalf("%.300s: %v", text, err)
	}
	return s
}

func wantError(t *testing.T, about string, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), quoted(want)) {
		t.Errorf("%.200s: got %v, want %s", about, err, quoted(want))
	}
}

var storedForms = [][2]string{
	{" { 'type' : 'long', 'doc': 'dropped' } ", "'long'"},
	{"/* licence */ ['null', // why\n {'p':'/*//','type':'int'}]", "['null',{'type':'int','p':'/*//'}]"},
	{"{'z':1.50,'values':{'type':'int'},'type':'map'}", "{'type':'map','values':'int','z':1.50}"},
	{
		"{'aliases':['Old','x.Y','.Z'],'p':1,'default':'A','symbols':['A'],'doc':'é','name':'a.E','type':'enum'}",
		"{'type':'enum','name':'E','namespace':'a','doc':'é','symbols':['A'],'default':'A','p':1," +
			"'aliases':['Old','x.Y','.Z']}",
	},
	{
		record("R", "{'p':1,'aliases':['o'],'order':'IGNORE','default':9007199254740993,'doc':'d','type':'long','name':'a'}"),
		record("R", member("a", "'long'", "'doc':'d','default':9007199254740993,'order':'ignore','aliases':['o'],'p':1")),
	},
	{
		record("a.R", member("f", "{'type':'fixed','name':'F','namespace':'','size':1}"), member("g", "['a.R','F']")),
		"{'type':'record','name':'R','namespace':'a','fields':[" +
			member("f", "{'type':'fixed','name':'F','namespace':'','size':1}") + "," + member("g", "['R','F']") + "]}",
	},
	{
		record("R", member("early", "'S'"), member("late", record("S"))),
		record("R", member("early", record("S")), member("late", "'S'")),
	},
}

func TestStoredForm(t *testing.T) {
	for _, c := range storedForms {
		if got := parse(t, c[0]).Text(schema.TextFormStored); got != quoted(c[1]) {
			t.Errorf("got  %s\nwant %s", got, quoted(c[1]))
		}
	}
}

func TestKeyIgnoresOnlyOrderAndFormatting(t *testing.T) {
	key := func(more string) string { return parse(t, record("R", member("a", "'double'", more))).Key(false) }
	if key("'default':1.0,'p':1,'q':2,'aliases':['x','y']") != key("'aliases':['y','x'],'q':2,'p':1,'default':1") {
		t.Error("the order of properties counts")
	}
	seen := map[string]bool{}
	for _, more := range []string{
		"'p':1", "'p':2", "'p':'1'", "'doc':'x'", "'default':1", "'default':2", "'aliases':['b']", "'order':'ignore'",
	} {
		if seen[key(more)] {
			t.Errorf("%s does not count", more)
		}
		seen[key(more)] = true
	}
}

func TestInvalidSchemas(t *testing.T) {
	for text, want := range map[string]string{
		"'Order'":                               "'Order' is not defined",
		"7":                                     "not 7",
		"{'type':{'type':'int'}}":               "attribute that is a string",
		"{'type':'array'}":                      "requires the attribute 'items'",
		"['int',{'type':'int'}]":                "contains 'int' more than once",
		"['int',['long']]":                      "contain another union",
		"{'type':'record','name':'R'}":          "'fields' must be an array",
		"{'type':'fixed','name':'F','size':-1}": "'size' must be",
		"{'type':'enum','name':'E','symbols':['A','A']}":           "duplicate symbol 'A'",
		"{'type':'enum','name':'E','symbols':['A'],'default':'B'}": "not one of its symbols",
		record("int"):                                           "cannot be used as the name",
		record(strings.Repeat("n", 2000)):                       "1 to 1024 bytes",
		record("R", member("a", record("R"))):                   "defined twice",
		record("R", member("a", "'int'"), member("a", "'int'")): "duplicate field name 'a'",
		record("R", "{'name':'a'}"):                             "record R: field 'a': the 'type' attribute is required",
	} {
		_, err := Parse(source(text))
		wantError(t, text, err, want)
	}
}

func TestOnlyNewSchemasNeedValidNamesAndDefaults(t *testing.T) {
	for field, want := range map[string]string{
		member("a-b", "'int'"):                                         "must start with a letter",
		member("a", "'int'", "'default':2147483648"):                   "default of field 'a'",
		member("a", "'string'", "'default':null"):                      "null is not a valid value for type string",
		member("a", "['null','int']", "'default':'x'"):                 "is not a valid value for type union [null, int]",
		member("a", record("S", member("b", "'int'")), "'default':{}"): "field 'b': the field is missing",
	} {
		src := source(record("R", field))
		_, err := Parse(src)
		wantError(t, field, err, want)
		src.IsNew = false
		if _, err := Parse(src); err != nil {
			t.Errorf("stored: %v", err)
		}
	}
	for _, field := range []string{
		member("größe", "['null','string']", "'default':'second branch'"),
		member("a", "'float'", "'default':'-Infinity'"),
		member("a", "{'type':'bytes','logicalType':'decimal','precision':2,'scale':5}", "'default':'\\u0000'"),
		member("a", "{'type':'fixed','name':'F','size':4}", "'default':''"),
	} {
		parse(t, record("my-app.R", field))
	}
}

func TestReferences(t *testing.T) {
	money := record("m.Money", member("cents", "'long'"))
	left, right := record("Left", member("m", money)), record("Right", member("m", money))
	text := record("Top", member("l", "'Left'"), member("r", "'Right'"), member("m", "'m.Money'"))
	s := parse(t, text, left, right)
	if got := s.Text(schema.TextFormStored); got != quoted(text) {
		t.Errorf("stored as %s", got)
	}
	expanded := record("Top", member("l", left), member("r", record("Right", member("m", "'m.Money'"))),
		member("m", "'m.Money'"))
	if got, want := s.Text(schema.TextFormResolved), parse(t, expanded).Text(schema.TextFormStored); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if got := parse(t, "'m.Money'", money).RecordName(nil); got != "m.Money" {
		t.Errorf("the record name is %q", got)
	}
	_, err := Parse(source(text, left, strings.Replace(right, "long", "int", 1)))
	wantError(t, "two definitions", err, "reference 'r1': record Right: field 'm': record m.Money is already defined differently")
}

func reads(t *testing.T, reader, writer string) string {
	t.Helper()
	incompatibilities, err := parse(t, reader).CheckCanRead(parse(t, writer), schema.PolicyStrict)
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	for _, r := range incompatibilities {
		lines = append(lines, r.Rule+" "+r.Path)
	}
	return strings.Join(lines, ", ")
}

func TestCompatibilityRules(t *testing.T) {
	order := func(fields ...string) string { return record("Order", fields...) }
	lines := func(typ string) string {
		return order(member("lines", "{'type':'array','items':"+record("Line", member("qty", typ))+"}"))
	}
	enum := func(rest string) string { return "{'type':'enum','name':'E','symbols':" + rest + "}" }
	node := func(more ...string) string { return record("N", append(more, member("next", "['null','N']"))...) }
	renamed := "{'type':'record','name':'b.New','aliases':['a.Old'],'fields':[]}"
	for _, c := range [][3]string{ // reader, writer, incompatibilities
		{lines("'double'"), lines("'int'"), ""},
		{lines("'int'"), lines("'long'"), "TYPE_MISMATCH Order.lines[].qty"},
		{lines("'long'"), lines("['null','long']"), "TYPE_MISMATCH Order.lines[].qty"},
		{lines("['null','bytes']"), lines("'string'"), ""},
		{lines("['null','float']"), lines("'double'"), "MISSING_UNION_BRANCH Order.lines[].qty"},
		{order(member("a", "'int'", "'default':0")), order(member("b", "'int'")), ""},
		{order(member("a", "['null','int']")), order(), "READER_FIELD_MISSING_DEFAULT_VALUE Order.a"},
		{order(member("a", "'int'", "'aliases':['x','b']")), order(member("b", "'int'")), ""},
		{order(member("a", "'int'", "'aliases':['b'],'default':0")), order(member("b", "'long'")), "TYPE_MISMATCH Order.a"},
		{renamed, record("a.Old"), ""},
		{"['null'," + renamed + "]", record("a.Old"), ""},
		{renamed, record("c.Old"), "NAME_MISMATCH New"},
		{record("a.Old"), renamed, "NAME_MISMATCH Old"},
		{enum("['A']"), enum("['A','B']"), "MISSING_ENUM_SYMBOLS E"},
		{enum("['A'],'default':'A'"), enum("['A','B']"), ""},
		{"{'type':'fixed','name':'F','size':1}", "{'type':'fixed','name':'F','size':2}", "FIXED_SIZE_MISMATCH F"},
		{"{'type':'map','values':'int'}", "{'type':'map','values':'string'}", "TYPE_MISMATCH map{}"},
		{node(), node(member("a", "'int'")), ""},
		{node(member("a", "'int'")), node(), "READER_FIELD_MISSING_DEFAULT_VALUE N.a"},
		{
			"['null'," + lines("'int'") + "]", lines("'long'"),
			"MISSING_UNION_BRANCH union, TYPE_MISMATCH union.lines[].qty",
		},
	} {
		if got := reads(t, c[0], c[1]); got != c[2] {
			t.Errorf("%s reads %s: got %q, want %q", c[0], c[1], got, c[2])
		}
	}
}

// While x.A is being compared, x.B passes on the assumption that x.A is compatible. Then x.A fails,
// but the union still passes through y.A. The field b, of type x.B, must not reuse the result that
// was based on the assumption.
func TestFailedUnionBranchDiscardsAssumedResults(t *testing.T) {
	a := func(more ...string) string {
		b := member("b", record("x.B", member("a", "['null','x.A']")))
		return record("x.A", append([]string{b}, more...)...)
	}
	reader := record("R", member("u", "["+a(member("added", "'int'"))+","+record("y.A")+"]"), member("b", "'x.B'"))
	writer := record("R", member("u", a()), member("b", "'x.B'"))
	if got := reads(t, reader, writer); !strings.Contains(got, "READER_FIELD_MISSING_DEFAULT_VALUE R.b.a.added") {
		t.Fatalf("got %q", got)
	}
}

// exponentialSchema returns a union of records in which each record contains the previous one
// twice, so the last has 2^n leaves.
func exponentialSchema(n int, leaf string) string {
	types := []string{record("T0", member("a", leaf))}
	for i := range n {
		below := fmt.Sprintf("'T%d'", i)
		types = append(types, record(fmt.Sprint("T", i+1), member("a", below), member("b", below)))
	}
	return "[" + strings.Join(types, ",") + "]"
}

func TestComparisonsAreBounded(t *testing.T) {
	if got := reads(t, exponentialSchema(2000, "'long'"), exponentialSchema(2000, "'int'")); got != "" {
		t.Errorf("shared types: %s", got)
	}
	if got := reads(t, exponentialSchema(60, "'int'"),
		exponentialSchema(60, "'long'")); strings.Count(got, ",") != schema.MaxIncompatibilities-1 {
		t.Errorf("2^60 refusals: %.200s", got)
	}
	alike := func(space string) schema.Schema {
		var types []string
		for i := range 600 {
			types = append(types, record(fmt.Sprint(space, i, ".R"), member(space, "'int'")))
		}
		return parse(t, "["+strings.Join(types, ",")+"]")
	}
	if _, err := alike("a").CheckCanRead(alike("b"), schema.PolicyStrict); !errors.Is(err, schema.ErrTooComplex) {
		t.Errorf("every branch against every other: %v", err)
	}
}

func FuzzParse(f *testing.F) {
	for _, c := range storedForms {
		f.Add(quoted(c[0]))
	}
	f.Add(quoted(allTypesSchema))
	for _, alias := range []string{"a", "b", "c"} {
		f.Add(quoted(record("R", member("a", "'int'", "'aliases':['"+alias+"']"), member("b", "'int'"))))
	}
	f.Fuzz(func(t *testing.T, text string) {
		s, err := Parse(schema.Source{Text: text, IsNew: true})
		if err != nil {
			return
		}
		for _, form := range []schema.TextForm{schema.TextFormStored, schema.TextFormNormalized} {
			again, err := Parse(schema.Source{Text: s.Text(form)})
			if err != nil || again.Text(form) != s.Text(form) || again.Key(false) != s.Key(false) {
				t.Fatalf("%s does not parse as itself: %v", s.Text(form), err)
			}
			incompatibilities, _ := again.CheckCanRead(s, schema.PolicyStrict)
			ambiguous := aliasMatchesSiblingField(s) && strings.Contains(fmt.Sprint(incompatibilities), "AMBIGUOUS_FIELD")
			if len(incompatibilities) > 0 && !ambiguous {
				t.Fatalf("it does not read itself: %v", incompatibilities)
			}
		}
	})
}

// aliasMatchesSiblingField reports whether a field has an alias that is the name of another field
// of its record. Java cannot read data written with such a schema, even with the same schema.
func aliasMatchesSiblingField(s schema.Schema) bool {
	for _, n := range s.(*parsed).names {
		for _, f := range n.fields {
			for _, alias := range f.aliases {
				if _, taken := n.index[alias]; taken && alias != f.name {
					return true
				}
			}
		}
	}
	return false
}
