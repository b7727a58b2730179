package jsonschema

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/schema"
)

// quoted lets the tests write JSON with single quotes, and the drafts by their numbers.
var quoted = strings.NewReplacer("'", `"`,
	"DRAFT4", `"$schema":"http://json-schema.org/draft-04/schema#"`,
	"DRAFT2019", `"$schema":"https://json-schema.org/draft/2019-09/schema"`,
	"DRAFT2020", `"$schema":"https://json-schema.org/draft/2020-12/schema"`).Replace

// source takes the references as pairs of name and text.
func source(text string, imports ...string) schema.Source {
	src := schema.Source{Type: schema.JSON, Text: quoted(text), IsNew: true}
	for i := 0; i < len(imports); i += 2 {
		src.Imports = append(src.Imports, schema.Import{Name: imports[i], Text: quoted(imports[i+1])})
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

func TestTextAndKey(t *testing.T) {
	s := parse(t, "{ 'title': 'T', 'maximum': 1.50, 'default': {'b': 1, 'a': 2} }")
	if got := s.Text(schema.TextFormStored); got != quoted("{'title':'T','maximum':1.50,'default':{'b':1,'a':2}}") {
		t.Errorf("stored as %s", got)
	}
	if got := s.Text(schema.TextFormNormalized); got != quoted("{'default':{'a':2,'b':1},'maximum':1.50,'title':'T'}") {
		t.Errorf("normalized as %s", got)
	}
	if s.RecordName(nil) != "T" {
		t.Errorf("the record name is %q", s.RecordName(nil))
	}
}

func TestInvalidSchemas(t *testing.T) {
	var patterns []string
	for i := range 60 {
		patterns = append(patterns, fmt.Sprintf("{'pattern':'(abcdefghij%d){1000}'}", i))
	}
	for text, want := range map[string]string{
		"[]":                                  "must be an object or a boolean",
		"{'properties':{'a':{'type':'int'}}}": "at #/properties/a: invalid type 'int'",
		"{'anyOf':[{},{'required':true}]}":    "at #/anyOf/1: 'required' must be an array of strings",
		"{'maxLength':'5'}":                   "'maxLength' must be of type number",
		"{'multipleOf':0}":                    "greater than 0",
		"{'$ref':'#/definitions/gone'}":       "'definitions' does not exist",
		"{'$ref':'#gone'}":                    "no such anchor",
		"{'$ref':'#'}":                        "is circular",
		"{'$ref':'#/a','a':{'$ref':'#/b'},'b':{'$ref':'#/a'}}": "is circular",
		"{'$ref':'json_test.go'}":                              "files and URLs are never loaded",
		"{'$ref':'file:///schema.json'}":                       "files and URLs are never loaded",
		"{'$id':'https://a.example/','items':{'$ref':'b'}}":    "files and URLs are never loaded",
		"{'allOf':[" + strings.Join(patterns, ",") + "]}":      "patterns is too large",
	} {
		_, err := Parse(source(text))
		wantError(t, text, err, want)
	}
}

func TestRefResolution(t *testing.T) {
	const integer = "{'type':'integer'}"
	for _, c := range [][]string{
		{"{'$ref':'#/definitions/a~1b%25','definitions':{'a/b%':" + integer + ",'unused':{'$ref':'gone'}}}"},
		{"{'$ref':'#/components/1','components':[0," + integer + "]}"},
		{"{'allOf':[{'$ref':'#n'}],'definitions':{'enum':{'$id':'#n','type':'integer'}}}"},
		{"{DRAFT4,'allOf':[{'$ref':'n.json'}],'definitions':{'a':{'id':'n.json','type':'integer'}}}"},
		{"{DRAFT2020,'$ref':'#n','$defs':{'a':{'$anchor':'n','type':'integer'}}}"},
		{"{'$ref':'n.json'}", "n.json", integer},
		{"{'$ref':'./n.json#'}", "n.json", integer},
		{"{'$ref':'n.json#/$defs/a'}", "n.json", "{'$defs':{'a':{'$ref':'#/$defs/b'},'b':" + integer + "}}"},
		{"{'$id':'https://a.example/x/top','allOf':[{'$ref':'n'}]}", "https://a.example/x/n", integer},
		{"{'$id':'urn:top','allOf':[{'$ref':'a name'}]}", "a name", integer},
		{"{'$ref':'urn:n'}", "other", "{'$id':'urn:n','type':'integer'}"},
		{"{'$ref':'sub/a.json'}", "sub/n.json", integer, "sub/a.json", "{'$ref':'n.json'}"},
	} {
		s := parse(t, c[0], c[1:]...)
		if err := s.Validate(schema.Payload{Bytes: []byte("1")}); err != nil {
			t.Errorf("%s: %v", c[0], err)
		}
		wantError(t, c[0], s.Validate(schema.Payload{Bytes: []byte("1.5")}), "not of type integer")
	}
}

func reads(t *testing.T, reader, writer string, p schema.CompatibilityPolicy) string {
	t.Helper()
	found, err := parse(t, reader).CheckCanRead(parse(t, writer), p)
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	for _, r := range found {
		lines = append(lines, r.Rule+" "+r.Path)
	}
	return strings.Join(lines, ", ")
}

const (
	text   = "{'type':'string'}"
	whole  = "{'type':'integer'}"
	number = "{'type':'number'}"
	closed = "'additionalProperties':false"
)

func object(properties string, more ...string) string {
	return "{" + strings.Join(append([]string{"'type':'object','properties':{" + properties + "}"}, more...), ",") + "}"
}

func TestCompatibilityRules(t *testing.T) {
	tree := func(key, leaf string) string {
		return "{'$ref':'#/" + key + "/a','" + key + "':{'a':" + object("'b':{'$ref':'#/"+key+"/b'}") +
			",'b':{'oneOf':[{'type':'null'}," + object("'a':{'$ref':'#/"+key+"/a'},'n':"+leaf) + "]}}}"
	}
	for _, c := range [][3]string{ // reader, writer, incompatibilities
		{"true", text, ""},
		{text, "false", ""},
		{"false", text, "TYPE_CHANGED #"},
		{object("'a':" + whole), object("'a':" + number), "TYPE_NARROWED #/properties/a"},
		{object("'a':" + text), object(""), "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL #/properties/a"},
		{object("'a':"+text, closed), object("", closed), ""},
		{object("", closed), object("'a':"+text, closed), "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL #/properties/a"},
		{object("", closed), object(""), "ADDITIONAL_PROPERTIES_REMOVED #/additionalProperties"},
		{object("", "'required':['a']"), object(""), "REQUIRED_ATTRIBUTE_ADDED #/properties/a"},
		{object("'a':{'$ref':'#/d'}", "'required':['a'],'d':{'default':1}"), object(""), ""},
		{object("", closed, "'patternProperties':{'^a':"+number+"}"), object("'ab':"+whole, closed), ""},
		{object("", closed), object("", closed, "'patternProperties':{'^a':true}"), "TYPE_CHANGED #/patternProperties/^a"},
		{"{DRAFT2019,'dependentRequired':{'a':['b']}}", "{'dependencies':{'a':['c','b']}}", ""},
		{"{'dependencies':{'a':['c','b']}}", "{'dependencies':{'a':['b']}}", "DEPENDENCY_ARRAY_EXTENDED #/dependencies/a"},
		{object("", "'dependencies':{'a':{'required':['b']}}"), object(""), "DEPENDENCY_SCHEMA_ADDED #/dependencies/a"},
		{"{'maximum':9007199254740992}", "{'maximum':9007199254740993}", "MAXIMUM_DECREASED #"},
		{"{'minLength':2,'maxLength':3}", "{'minLength':1}", "MIN_LENGTH_INCREASED #, MAX_LENGTH_ADDED #"},
		{"{'exclusiveMinimum':0}", "{DRAFT4,'minimum':0,'exclusiveMinimum':true}", ""},
		{"{'multipleOf':0.01}", "{'multipleOf':0.07}", ""},
		{"{'multipleOf':0.1}", "{'multipleOf':0.01}", "MULTIPLE_OF_CHANGED #"},
		{"{'pattern':'(?=a)'}", "{'pattern':'(?=b)'}", "PATTERN_CHANGED #"},
		{"{'enum':[{'a':1.0,'b':2},3]}", "{'enum':[{'b':2,'a':1}]}", ""},
		{"{'type':'string','enum':['a']}", "{'type':'string','enum':['a','b']}", "ENUM_ARRAY_NARROWED #"},
		{"{'type':['null','string'],'enum':['a',null]}", "{'type':'string','enum':['a']}", ""},
		{"{'not':" + number + "}", "{'not':" + whole + "}", "NOT_TYPE_EXTENDED #"},
		{"{DRAFT2020,'prefixItems':[" + number + "],'items':false}", "{'items':[" + whole + "],'additionalItems':false}", ""},
		{"{'items':[" + text + "]}", "{'items':[]}", "ITEM_ADDED_TO_OPEN_CONTENT_MODEL #/items/0"},
		{
			"{'items':" + whole + ",'uniqueItems':true}", "{'items':" + number + "}",
			"UNIQUE_ITEMS_ADDED #, TYPE_NARROWED #/items",
		},
		{text, "{'type':['null','string']}", "TYPE_CHANGED #"},
		{"{'type':['null','string']}", "{'type':['null','string','array']}", "SUM_TYPE_NARROWED #"},
		{"{'oneOf':[" + text + "," + whole + "]}", "{'anyOf':[" + text + "," + whole + "]}", "COMBINED_TYPE_CHANGED #"},
		{"{'type':['null','array']}", "{'type':['null','string']}", "COMBINED_TYPE_SUBSCHEMAS_CHANGED #"},
		// The matching must reassign the partner that the first branch initially picks.
		{"{'anyOf':[" + number + "," + whole + "]}", "{'anyOf':[" + whole + "," + number + "]}", ""},
		{"{DRAFT2020,'$ref':'#/d','maxLength':3,'d':" + text + "}", text, "TYPE_CHANGED #"},
		{"{'$ref':'#/d','maxLength':3,'d':" + text + "}", text, ""},
		{tree("$defs", number), tree("definitions", whole), ""},
		{tree("$defs", whole), tree("definitions", number), "TYPE_NARROWED #/properties/b/properties/n"},
	} {
		if got := reads(t, c[0], c[1], schema.PolicyStrict); got != c[2] {
			t.Errorf("%s reads %s: got %q, want %q", c[0], c[1], got, c[2])
		}
	}
}

func TestUnevaluatedKeywordsCloseContentModel(t *testing.T) {
	const sealed, ends = "DRAFT2020,'unevaluatedProperties':false", "DRAFT2020,'unevaluatedItems':false"
	base, first := "'allOf':["+object("'a':"+whole)+"]", "'prefixItems':["+text+"]"
	for _, c := range [][3]string{ // reader, writer, incompatibilities
		{object("", sealed), object(""), "ADDITIONAL_PROPERTIES_REMOVED #/additionalProperties"},
		{object(""), object("", sealed), ""},
		{object("'a':"+text, sealed), object("", sealed), ""},
		{object("", sealed), object("'a':"+text, sealed), "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL #/properties/a"},
		{object("", sealed, "'additionalProperties':true"), object(""), ""},
		{object("'b':"+text, sealed, base), object("", sealed, base), ""},
		{object("'a':" + text), object("", sealed, base), "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL #/properties/a"},
		{"{" + ends + "," + first + "}", "{DRAFT2020," + first + "}", "ADDITIONAL_ITEMS_REMOVED #/additionalItems"},
		{"{" + ends + "," + first + "}", "{" + ends + ",'prefixItems':[]}", ""},
		{"{" + ends + "}", "{'type':'array'}", "TYPE_CHANGED #/items"},
		{"{'items':" + text + "}", "{" + ends + ",'contains':" + whole + "}", "TYPE_CHANGED #/items"},
	} {
		if got := reads(t, c[0], c[1], schema.PolicyStrict); got != c[2] {
			t.Errorf("%s reads %s: got %q, want %q", c[0], c[1], got, c[2])
		}
	}
}

func TestLenientCompatibilityPolicy(t *testing.T) {
	writer := object("'a':" + text)
	for reader, want := range map[string]string{
		object("'a':" + text + ",'b':" + text): "",
		object("'b':"+text, closed):            "",
		object("'a':" + whole):                 "TYPE_CHANGED #/properties/a",
		object("", "'required':['b']"):         "REQUIRED_ATTRIBUTE_ADDED #/properties/b",
	} {
		if got := reads(t, reader, writer, schema.PolicyLenient); got != want {
			t.Errorf("%s: got %q, want %q", reader, got, want)
		}
	}
}

// exponentialSchema returns a schema with n definitions, each of which uses the next one twice.
func exponentialSchema(n int, keyword, leaf string) string {
	s := "{'$ref':'#/0'"
	for i := range n {
		s += fmt.Sprintf(",'%d':{'%s':[{'$ref':'#/%d'},{'$ref':'#/%[3]d'}]}", i, keyword, i+1)
	}
	return fmt.Sprintf("%s,'%d':%s}", s, n, leaf)
}

func TestComparisonsAreBounded(t *testing.T) {
	if got := reads(t, exponentialSchema(200, "anyOf", number), exponentialSchema(200, "anyOf", whole), schema.PolicyStrict); got != "" {
		t.Errorf("shared definitions: %s", got)
	}
	constants := func(from, step int) schema.Schema {
		var list []string
		for i := range 2000 {
			list = append(list, fmt.Sprintf("{'const':%d}", from+i*step))
		}
		return parse(t, "{'oneOf':["+strings.Join(list, ",")+"]}")
	}
	if found, err := constants(0, 1).CheckCanRead(constants(0, 1), schema.PolicyStrict); len(found) > 0 || err != nil {
		t.Errorf("unchanged branches: %v, %v", found, err)
	}
	if _, err := constants(0, 1).CheckCanRead(constants(1999, -1), schema.PolicyStrict); !errors.Is(err, schema.ErrTooComplex) {
		t.Errorf("every branch against every other: %v", err)
	}
}

func FuzzParse(f *testing.F) {
	for _, c := range validations {
		f.Add(quoted(c[0]), quoted(c[2]))
	}
	f.Fuzz(func(t *testing.T, text, record string) {
		s, err := Parse(schema.Source{Text: text})
		if err != nil {
			return
		}
		again, err := Parse(schema.Source{Text: s.Text(schema.TextFormStored)})
		if err != nil || again.Key(false) != s.Key(false) {
			t.Fatalf("%s does not parse as itself: %v", s.Text(schema.TextFormStored), err)
		}
		if found, _ := again.CheckCanRead(s, schema.PolicyStrict); len(found) > 0 {
			t.Fatalf("it does not read itself: %v", found)
		}
		if p, err := s.Encode([]byte(record), ""); err == nil {
			if json, err := s.Decode(p); err != nil || string(json) != string(p.Bytes) {
				t.Fatalf("%s is decoded as %s: %v", p.Bytes, json, err)
			}
		}
	})
}
