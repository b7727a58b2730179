package jsonschema

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	google "github.com/google/jsonschema-go/jsonschema"
	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/schema"
)

var validations = [][4]string{ // schema, a valid record, an invalid one, its error
	{
		object("'lines':{'items':{'oneOf':[{'type':'null'}," + object("'qty':"+whole) + "]}}"),
		"{'lines':[null,{'qty':1.0}]}", "{'lines':[null,{'qty':'2'}]}", "field 'lines[1].qty': '2' is not of type integer",
	},
	{object("", "'required':['id']"), "{'id':null}", "{}", "field 'id': the required field is missing"},
	{object("'a':true", closed), "{'a':1}", "{'b':1}", "field 'b': the schema does not allow any value here"},
	{"{'multipleOf':0.01}", "19.99", "19.999", "not a multiple of 0.01"},
	{"{'maximum':9007199254740992}", "9007199254740992", "9007199254740993", "violates the maximum of"},
	{"{DRAFT4,'minimum':0,'exclusiveMinimum':true}", "1e-999999999", "0", "violates the exclusiveMinimum of 0"},
	{"{'maxLength':1}", "'😀'", "'ab'", "violates the maxLength of 1"},
	{"{'pattern':'^\\\\u00e9'}", "'é'", "'e'", "does not match the pattern"},
	{"{'pattern':'^(?!x)','type':'string'}", "'x'", "1", "not of type string"},
	{object("", closed, "'patternProperties':{'(?=x)':false}"), "{'x':1}", "1", "not of type object"},
	{"{'enum':['a',{'b':1}]}", "{'b':1.0}", "'b'", "not among the allowed values: 'a', an object"},
	{"{'uniqueItems':true}", "[1,'1']", "[1,2,1.0]", "field '[2]': the item is a duplicate of item 0"},
	{"{DRAFT2019,'items':[true],'additionalItems':false}", "[1]", "[1,2]", "field '[1]'"},
	{"{DRAFT2020,'contains':" + text + ",'maxContains':1}", "['a',1]", "['a','b']", "violates the maxContains"},
	{"{'dependencies':{'card':['cvc']}}", "{'cvc':1}", "{'card':1}", "field 'cvc': the field is missing, but is required when 'card' is present"},
	{"{'oneOf':[" + whole + "," + number + "]}", "1.5", "1", "matches 2 branches"},
	{"{'if':" + whole + ",'then':{'minimum':1},'else':" + text + "}", "'a'", "0", "violates the minimum"},
	{"{DRAFT2020,'allOf':[" + object("'a':true") + "],'unevaluatedProperties':false}", "{'a':1}", "{'b':1}", "field 'b'"},
	{
		"{DRAFT2019,'$recursiveAnchor':true,'$ref':'tree','maxItems':1," +
			"'$defs':{'t':{'$id':'tree','$recursiveAnchor':true,'items':{'$recursiveRef':'#'}}}}",
		"[[1]]", "[[1,2]]", "field '[0]': an array violates the maxItems",
	},
}

func TestValidate(t *testing.T) {
	for _, c := range validations {
		s := parse(t, c[0])
		if p, err := s.Encode([]byte(" "+quoted(c[1])+"\n"), ""); err != nil || string(p.Bytes) != quoted(c[1]) {
			t.Errorf("%s: %s is encoded as %s: %v", c[0], c[1], p.Bytes, err)
		}
		_, err := s.Encode([]byte(quoted(c[2])), "")
		wantError(t, c[0], err, c[3])
		if shown, err := s.Decode(schema.Payload{Bytes: []byte(quoted(c[2]))}); string(shown) != quoted(c[2]) {
			t.Errorf("%s is shown as %s: %v", c[2], shown, err)
		}
	}
}

func TestValidationIsBounded(t *testing.T) {
	validate := func(text, record string) error {
		return parse(t, text).Validate(schema.Payload{Bytes: []byte(quoted(record))})
	}
	wantError(t, "2^60 paths", validate(exponentialSchema(60, "allOf", whole), "1"), "too many steps")
	wantError(t, "under not", validate("{'not':{'not':{'allOf':[{'$ref':'#'}]}}}", "1"), "too many steps")
	wantError(t, "deep", validate("true", strings.Repeat("[", 1<<20)), "nested deeper")
	wantError(t, "duplicate key", validate("true", "1 2"), "not valid JSON")

	// Both branches descend before they see the operator, which would double the work at each level.
	branch := func(op string) string { return object("'args':{'items':{'$ref':'#'}},'op':{'const':'" + op + "'}") }
	expression := strings.Repeat("{'args':[", 200) + strings.Repeat("],'op':'*'}", 200)
	if err := validate("{'oneOf':["+branch("+")+","+branch("*")+"]}", expression); err != nil {
		t.Errorf("an expression: %v", err)
	}
}

// This test documents why records are not validated with google/jsonschema-go. If it fails,
// reconsider using the library.
func TestThirdPartyLibraryLimitationsStillApply(t *testing.T) {
	// libraryCost counts the library's allocations as a measure of its work.
	libraryCost := func(text, record string) (work float64, err error) {
		var s google.Schema
		var v any
		if err := errors.Join(json.Unmarshal([]byte(quoted(text)), &s), json.Unmarshal([]byte(record), &v)); err != nil {
			t.Fatal(err)
		}
		resolved, err := s.Resolve(nil)
		if err != nil {
			t.Fatal(err)
		}
		work = testing.AllocsPerRun(1, func() { err = resolved.Validate(v) })
		return work, err
	}
	if _, err := libraryCost("{'multipleOf':0.01}", "19.99"); err == nil {
		t.Error("it takes 19.99")
	}
	const tree = "{'oneOf':[{'items':{'$ref':'#'},'maxItems':1},{'items':{'$ref':'#'},'minItems':2}]}"
	nested := func(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }
	five, err5 := libraryCost(tree, nested(5))
	ten, err10 := libraryCost(tree, nested(10))
	if err5 != nil || err10 != nil || ten < 16*five {
		t.Errorf("its work grows from %v to %v: %v, %v", five, ten, err5, err10)
	}
	if err := parse(t, tree).Validate(schema.Payload{Bytes: []byte(nested(100))}); err != nil {
		t.Error(err)
	}
}

func drawValue(t *rapid.T, depth int) any {
	switch kind := rapid.IntRange(0, 2*min(depth, 1)).Draw(t, "kind"); kind {
	case 0:
		return rapid.SampledFrom([]any{nil, true, 0.0, 1.0, 1.5, 2.0, "", "a", "ab"}).Draw(t, "scalar")
	case 1:
		list := []any{}
		for range rapid.IntRange(0, 3).Draw(t, "items") {
			list = append(list, drawValue(t, depth-1))
		}
		return list
	}
	members := map[string]any{}
	for _, name := range rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "ab"}), 0, 3).Draw(t, "names") {
		members[name] = drawValue(t, depth-1)
	}
	return members
}

// drawSchema generates random keywords; each ? in them becomes a subschema.
func drawSchema(t *rapid.T, depth int) string {
	keywords := []string{
		"'type':'integer'", "'type':['object','array']", "'enum':[1,'a',[]]", "'const':{}", "'minimum':1",
		"'exclusiveMaximum':2", "'multipleOf':2", "'minLength':1", "'pattern':'b$'", "'maxItems':1", "'uniqueItems':true",
		"'required':['a']", "'minProperties':2", "'dependentRequired':{'a':['b']}",
	}
	if depth > 0 {
		keywords = []string{
			"'allOf':[?,?]", "'anyOf':[?,?]", "'oneOf':[?,?]", "'not':?", "'if':?,'then':?,'else':?", "'items':?",
			"'prefixItems':[?]", "'contains':?", "'contains':?,'minContains':0,'maxContains':1", "'unevaluatedItems':?",
			"'properties':{'a':?,'b':{'$ref':'#'}}", "'patternProperties':{'^a':?}", "'additionalProperties':?",
			"'propertyNames':?", "'dependentSchemas':{'b':?}", "'unevaluatedProperties':?",
		}
	}
	first := func(s string) string { return s[:strings.IndexByte(s, ':')] }
	s := strings.Join(rapid.SliceOfNDistinct(rapid.SampledFrom(keywords), 1, 3, first).Draw(t, "keywords"), ",")
	for strings.Contains(s, "?") {
		s = strings.Replace(s, "?", drawSchema(t, rapid.IntRange(0, depth-1).Draw(t, "depth")), 1)
	}
	return "{" + s + "}"
}

func TestValidateAgreesWithThirdPartyLibrary(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		text := quoted("{DRAFT2020," + drawSchema(t, 2)[1:])
		s, err := Parse(schema.Source{Text: text})
		var other google.Schema
		if err != nil || json.Unmarshal([]byte(text), &other) != nil {
			t.Fatalf("%s: %v", text, err)
		}
		resolved, err := other.Resolve(nil)
		if err != nil {
			t.Fatal(err)
		}
		for range 10 {
			v := drawValue(t, 2)
			record, _ := json.Marshal(v)
			if got, want := s.Validate(schema.Payload{Bytes: record}), resolved.Validate(v); (got == nil) != (want == nil) {
				t.Fatalf("%s\n%s: got %v, want %v", text, record, got, want)
			}
		}
	})
}
