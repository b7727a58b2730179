package routes

import (
	"fmt"
	"strings"
	"testing"
)

// typed returns a body with a schema that is written with single quotes.
func typed(format, text string, more ...string) string {
	return body(strings.ReplaceAll(text, "'", `"`), append(more, `"schemaType":"`+format+`"`)...)
}

// oneField returns an Avro record; rest follows the key "type" of its field.
func oneField(rest string) string {
	return "{'type':'record','name':'a.R','fields':[{'name':'f','type':" + rest + "}]}"
}

// The Avro cases are recorded from Java's library 1.12.1 and Confluent's normalization of 8.3.1.
func TestLookupMatchesSchemaReprintedByJava(t *testing.T) {
	const fixed, floats = "{'type':'fixed','name':'F','size':1", "{'type':'map','values':['float','null']},'default':"
	for _, c := range [][4]string{ // format, normalize, sent, stored
		{"JSON", "false", "{'multipleOf':1e-05}", "{'multipleOf':0.00001}"},
		{"JSON", "false", "{'minimum':1E-7}", "{'minimum':0.0000001}"},
		{"JSON", "true", "{'title':'t','enum':[1e3,-0.0,-0]}", "{'enum':[1E+3,0.0,0],'title':'t'}"},
		{"AVRO", "false", "'double','default':'1.5'", "'double','default':1.5"},
		{"AVRO", "false", "'float','default':'1f'", "'float','default':1.0"},
		{"AVRO", "false", "'double','default':1e999", "'double','default':'Infinity'"},
		{"AVRO", "false", "'int','p':[0.12345678901234567890]", "'int','p':[0.12345678901234568]"},
		{"AVRO", "false", fixed + ",'aliases':['.X']}", fixed + ",'aliases':['X']}"},
		{"AVRO", "true", fixed + ",'doc':''}", fixed + "}"},
		{"AVRO", "true", fixed + ",'namespace':''}", fixed + "}"},
		{"AVRO", "true", "{'type':'error','name':'E','fields':[]}", "{'type':'record','name':'E','fields':[]}"},
		{"AVRO", "true", floats + "{'a':0.123456789,'b':16777217}", floats + "{'a':0.12345679,'b':1.6777216E7}"},
		{"AVRO", "true", "'double','default':9007199254740993", "'double','default':9.007199254740992E15"},
		{"AVRO", "true", "'bytes','default':'€é'", "'bytes','default':'?é'"},
		{"AVRO", "true", "['null','string'],'default':'null'", "['null','string']"},
		{"AVRO", "true", "'long','default':1.0", "'long'"},
		{"AVRO", "true", "'string','default':1", "'string'"},
	} {
		if c[0] == "AVRO" {
			c[2], c[3] = oneField(c[2]), oneField(c[3])
		}
		r := newRegistry(t)
		r.want(`PUT /mode {"mode":"IMPORT"}`, "…")
		r.register("s", typed(c[0], c[3], `"id":7`), 1, 7)
		if c[1] == "true" {
			r.want("POST /subjects/s "+typed(c[0], c[2]), "E40403")
		}
		r.want("POST /subjects/s?normalize="+c[1]+" "+typed(c[0], c[2]), `…"id":7,…`)
		r.register("s?normalize="+c[1], typed(c[0], c[2]), 1, 7)
	}
}

func TestSchemasThatJavaPrintsIdenticallyKeepDistinctIDs(t *testing.T) {
	r := newRegistry(t)
	for i, rest := range []string{",'default':'x'", ",'default':'y'", ""} {
		r.register("a?normalize=true", typed("AVRO", oneField("['null','string']"+rest)), i+1, i+1)
	}
	r.want(`PUT /mode/j {"mode":"IMPORT"}`, "…")
	r.register("j", typed("JSON", "{'minimum':1e-05}", `"id":7`), 1, 7)
	r.register("j", typed("JSON", "{'minimum':0.00001}", `"id":8`), 2, 8)
	r.register("j", typed("JSON", "{ 'minimum': 1e-05 }"), 1, 7)
}

func TestUnsafeSchemaChangeIsRejectedOrCausesWarning(t *testing.T) {
	const (
		passes  = `{"is_compatible":true,"messages":[]}`
		warns   = `{"is_compatible":true,"messages":[],"warnings":["`
		rejects = `{"is_compatible":false,"messages":["`
		latest  = "{'$schema':'https://json-schema.org/draft/2020-12/schema',"
		list    = "'type':'array','contains':{'type':'number'}"
		when    = "'if':{'required':['a']},'then':{'required':['b']}}"
		sealed  = latest + "'unevaluatedProperties':false,'allOf':[{'properties':{"
	)
	decimal := func(precision, scale int) string {
		return oneField(fmt.Sprintf("['null',{'type':'bytes','logicalType':'decimal','precision':%d,'scale':%d},'string']",
			precision, scale))
	}
	stamp := func(unit string) string { return "{'type':'long','logicalType':'timestamp-" + unit + "'}" }
	for _, c := range [][4]string{ // format, old, new, response
		{"AVRO", record("R", "f:int", "g:int"), oneField("'int','aliases':['g']"), rejects + "AMBIGUOUS_FIELD at R.f"},
		{"AVRO", record("R", "g:int", "h:int"), oneField("'int','aliases':['g','h']"), rejects + "AMBIGUOUS_FIELD"},
		{"AVRO", record("R", "f:int"), oneField("'int','aliases':['f','g']"), passes},
		{"AVRO", record("R", "g:int"), oneField("'int','aliases':['g']},{'name':'g','type':'int'"), warns + "…alias"},
		{"AVRO", decimal(6, 2), decimal(6, 4), warns + "MEANING_CHANGED at R.f…decimal(6,4)…decimal(6,2)…version 1"},
		{"AVRO", decimal(6, 2), decimal(5, 2), warns},
		{"AVRO", decimal(6, 2), decimal(7, 2), passes},
		{"AVRO", oneField("'bytes'"), decimal(6, 2), warns},
		{"AVRO", stamp("millis"), stamp("micros"), warns + "…timestamp-micros…timestamp-millis"},
		{"AVRO", "{'type':'int','logicalType':'date'}", "['null'," + stamp("millis") + "]", warns + "MEANING_CHANGED"},
		{"AVRO", "'long'", stamp("micros"), passes},
		{"JSON", "{'type':'object'}", "{'type':'object'," + when, rejects + "…if"},
		{"JSON", latest + "'$ref':'#/d','d':{}}", latest + "'$ref':'#/d','d':{}," + when, rejects},
		{"JSON", "{'type':'object'," + when, "{'type':'object'}", passes},
		{"JSON", "{'type':'object'," + when, "{'type':'object','title':'t'," + when, passes},
		{"JSON", "{'type':'object'," + when, "{'type':'object','else':false," + when, warns + "NOT_COMPARED at #/else"},
		{"JSON", "{" + when, "{" + strings.Replace(when, "'b'", "'c'", 1), warns + "…#/then"},
		{"JSON", "{" + when, "{" + strings.Replace(when, "'a'", "", 1), warns + "…#/if"},
		{"JSON", "{" + list + "}", "{" + list + ",'minContains':2}", rejects + "MIN_CONTAINS_ADDED"},
		{"JSON", latest + "'type':'array'}", latest + list + "}", rejects + "MIN_CONTAINS_ADDED"},
		{"JSON", latest + list + "}", latest + list + ",'minContains':2}", rejects + "MIN_CONTAINS_INCREASED"},
		{"JSON", latest + list + "}", latest + list + ",'maxContains':2}", rejects + "MAX_CONTAINS_ADDED"},
		{"JSON", latest + list + ",'minContains':2}", latest + list + "}", passes},
		{"JSON", "{" + list + "}", latest + list + "}", passes},
		{"JSON", "{'type':'array'}", "{'type':'array','contains':{}}", warns + "…#/contains"},
		{"JSON", "{" + list + "}", "{'type':'array','contains':{'type':'integer'}}", warns + "…#/contains"},
		{"JSON", "{'type':'object'}", "{'type':'object','propertyNames':{'maxLength':3}}", warns + "…#/propertyNames"},
		{"JSON", "{'type':['null','string']}", "{'type':['null','string'],'format':'date'}", warns + "…#/format"},
		{"JSON", "{'items':{'format':'uri'}}", "{'items':{'format':'date'}}", warns + "…#/items/format"},
		{"JSON", sealed + "'a':{}}}]}", sealed + "}}]}", warns + "…#/unevaluatedProperties"},
	} {
		r := newRegistry(t)
		r.register("s", typed(c[0], c[1]), 1, 1)
		r.want("POST /compatibility/subjects/s/versions?verbose=true "+typed(c[0], c[2]), c[3]+"…")
	}
}
