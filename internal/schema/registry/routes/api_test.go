package routes

import (
	"crypto/md5"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/util/memory"
)

func TestRegisterAndRead(t *testing.T) {
	r := newRegistry(t)
	r.register("a", body(`{"type": "string"}`), 1, 1)
	guid := schema.FormatGUID(md5.Sum([]byte(`"string"`)))
	whole := `{"subject":"a","version":1,"id":1,"guid":"` + guid + `","schemaType":"AVRO","schema":"\"string\""}`
	for _, path := range []string{
		"/subjects/a/versions/1", "/subjects/a/versions/latest/", "/subjects/a/versions/-1", "/schemas/ids/1",
		"/schemas/ids/1?subject=unknown&fetchMaxId=False", "/schemas/guids/" + guid, "/subjects/:.:a/versions/1",
	} {
		r.want("GET "+path, whole)
	}
	r.want(`POST /subjects/a `+body(`"string"`, `"metadata":null`, `"new":1`), whole)
	r.want("GET /schemas/ids/1/schema", `"string"`)
	r.want("GET /subjects/a/versions/1/schema", `"string"`)
	r.want("GET /schemas/guids/"+guid+"/ids", `[{"context":".","id":1}]`)

	r.register("b%2Fc", body(`"string"`), 1, 1)
	r.register("b%2Fc", body(`"bytes"`), 2, 2)
	r.register("b%2Fc", body(` "string"`), 1, 1)
	r.want("GET /schemas/ids/1/subjects", `["a","b/c"]`)
	r.want("GET /schemas/ids/1/versions?offset=1", `[{"subject":"b/c","version":1}]`)
	r.want("GET /schemas/ids/1?subject=b/c", `{"subject":"b/c",…`)
	r.want("GET /subjects?limit=1", `["a"]`)
	r.want("GET /subjects?offset=9&limit=-1", `[]`)
	r.want("GET /schemas?subjectPrefix=b&latestOnly=True", `[{"subject":"b/c","version":2,…"\"bytes\""}]`)
	if len(r.log) != 3 {
		t.Errorf("three versions took %d records", len(r.log))
	}
}

func TestInvalidRequestsAreRejectedAndWriteNothing(t *testing.T) {
	r := newRegistry(t)
	r.register("a", v1, 1, 1)
	for line, want := range map[string]string{
		"GET /nothing":                               "E404",
		"DELETE /subjects//a":                        "E404 empty segment",
		"PUT /subjects":                              "E405",
		"GET /subjects/%zz/versions":                 "E400",
		"GET /subjects?limit=few":                    "E400 limit",
		"GET /subjects/b/versions":                   "E40401",
		"GET /subjects/a/versions/2":                 "E40402",
		"GET /subjects/a/versions/0":                 "E42202",
		"DELETE /subjects/a/versions/4294967297":     "E42202",
		"GET /schemas/ids/2":                         "E40403",
		"GET /schemas/ids/4294967297":                "E40403",
		"GET /schemas/guids/00":                      "E40403",
		"POST /subjects/a " + v2:                     "E40403",
		"POST /subjects/a " + body("{"):              "E42201",
		"POST /subjects/b/versions {":                "E400 not valid JSON",
		"POST /subjects/b/versions {}":               "E42201 missing",
		"POST /subjects/b/versions []":               "E400 object",
		`POST /subjects/b/versions {"schema":{}}`:    "E400 must be a string",
		"POST /subjects/b/versions {\"\xe9\":1}":     "E400 UTF-8",
		"POST /subjects/__GLOBAL/versions " + v1:     "E42208",
		"POST /subjects/:.__GLOBAL:b/versions " + v1: "E42208",
		"POST /subjects/:.c:/versions " + v1:         "E42208",
		"POST /subjects/:.c%20d:b/versions " + v1:    "E42208",
		"POST /subjects/b%0A/versions " + v1:         "E42208",
		"POST /subjects/b%ff/versions " + v1:         "E42208",
		`PUT /config {"compatibility":"SIDEWAYS"}`:   "E42203 FULL_TRANSITIVE",
		`PUT /config {"compatability":"NONE"}`:       "E42203 must set at least one",
		`PUT /config {"defaultRuleSet":{}}`:          "E42203 defaultRuleSet",
		`PUT /config {"compatibilityPolicy":"LAX"}`:  "E42203",
		`PUT /config {"alias":"a"}`:                  "E42203",
		`PUT /mode {"mode":"OFF"}`:                   "E42204",

		"POST /subjects/b/versions " + body("<a/>", `"schemaType":"XML"`):          "E42201 XML",
		"POST /subjects/a/versions " + body(`"int"`, `"id":7`):                     "E42205 IMPORT",
		"POST /subjects/b/versions " + body(`"int"`, `"version":2`):                "E42201 next version",
		"POST /subjects/b/versions " + body(record("S", "r:R"), refs("R", "a", 2)): "E42201 Version 2",
		"POST /subjects/b/versions " + body(strings.Repeat(" ", 1<<20)+`"int"`):    "E42209",

		"POST /subjects/b/versions " + body("["+strings.Repeat("1,", 1<<17)+"1]"): "E42209 values",
	} {
		r.want(line, want)
	}
	if len(r.log) != 1 {
		t.Errorf("the log has %d records", len(r.log))
	}
}

func TestEqualSchemasShareOneID(t *testing.T) {
	r := newRegistry(t)
	r.register("a", proto("message M { int32 a = 1; int32 b = 2; }"), 1, 1)
	r.register("a", proto("/* why */ message M {int32 a=1; int32 b=2;}"), 1, 1)
	r.register("b", proto("message M {\n int32 a = 1;\n int32 b = 2;\n}"), 1, 1)
	r.want("GET /subjects/b/versions/1/schema", "…message M { int32 a = 1; int32 b = 2; }")
	swapped := proto("message M { int32 b = 2; int32 a = 1; }")
	r.want("POST /subjects/a "+swapped, "E40403")
	r.want("POST /subjects/a?normalize=true "+swapped, `…"id":1,…`)
	r.want(`PUT /config/a {"normalize":true}`, `{"normalize":true}`)
	r.register("a", swapped, 1, 1)
	r.want("GET /schemas/ids/1/schema?format=serialized", "C…") // a descriptor begins with its field 1

	// The same text in two formats is two different schemas, although the GUID is the same.
	const both = `{"type":"array","items":{"type":"array","items":{"type":"string","title":"t"}}}`
	r.register("avro", body(both), 1, 2)
	r.register("json", body(both, `"schemaType":"JSON"`), 1, 3)
}

func TestReferences(t *testing.T) {
	r := newRegistry(t)
	r.register("part", v1, 1, 1)
	r.register("part", v2, 2, 2)
	whole := record("W", "r:R")
	r.want("POST /subjects/whole/versions "+body(whole), "E42201")
	r.register("whole", body(whole, refs("R", "part", -1)), 1, 3)
	r.want("GET /schemas/ids/3", "…"+refs("R", "part", 2)+"…")
	r.want("GET /subjects/part/versions/2/referencedby", "[3]")
	expanded := strings.Replace(whole, `"R"`, record("R", "a:int=0"), 1)
	r.want("GET /schemas/ids/3/schema?format=resolved", expanded)
	r.want("POST /subjects/whole "+body(expanded), `…"id":3,…`)
	r.register("whole", body(whole, refs("R", "part", 1)), 2, 4)

	r.want("DELETE /subjects/part/versions/2", "E42206 schema 3")
	r.want("DELETE /subjects/part", "E42206")
	r.want("DELETE /subjects/whole", "[1,2]")
	r.want("DELETE /subjects/part", "[1,2]")
	r.want("DELETE /subjects/part?permanent=true", "E42206")
	r.want("POST /subjects/new/versions "+body(whole, refs("R", "part", 1)), "E42201 is deleted")
	r.register("part", v2, 3, 2) // its old version stays, because a served schema references it
	r.want("GET /schemas/ids/3/schema?format=resolved", expanded)
}

func TestCompatibilityLevels(t *testing.T) {
	for level, want := range map[string][3]bool{
		// Whether the level accepts a new required field, a removal, and a type that conflicts with
		// version 1.
		"BACKWARD": {false, true, true}, "BACKWARD_TRANSITIVE": {false, true, false},
		"FORWARD": {true, false, true}, "FORWARD_TRANSITIVE": {true, false, false},
		"FULL": {false, false, true}, "FULL_TRANSITIVE": {false, false, false}, "NONE": {true, true, true},
	} {
		for i, next := range []string{record("R", "k:int", "n:int"), record("R"), record("R", "k:int", `a:string=""`)} {
			r := newRegistry(t)
			r.want(`PUT /config {"compatibility":"`+strings.ToLower(level)+`"}`, `{"compatibility":"`+level+`"}`)
			r.register("s", body(record("R", "k:int", "a:int=0")), 1, 1)
			r.register("s", body(record("R", "k:int")), 2, 2)
			if want[i] {
				r.want("POST /compatibility/subjects/s/versions "+body(next), `{"is_compatible":true}`)
				r.register("s", body(next), 3, 3)
			} else {
				r.want("POST /compatibility/subjects/s/versions "+body(next), `{"is_compatible":false}`)
				r.want("POST /subjects/s/versions "+body(next), "E40901 "+level)
			}
		}
	}
}

func TestIncompatibilityErrorIncludesRuleFieldAndVersion(t *testing.T) {
	r := newRegistry(t)
	r.register("s", v1, 1, 1)
	r.register("s", v2, 2, 2)
	bad := body(record("R", "amount:int"))
	r.want("POST /subjects/s/versions "+bad, "E40901 READER_FIELD_MISSING_DEFAULT_VALUE…amount…version 2")
	r.want("POST /compatibility/subjects/s/versions/1?verbose=true "+bad, `{"is_compatible":false,…amount…version 1…`)
	r.want("POST /compatibility/subjects/s/versions/1?verbose=true "+v3, `{"is_compatible":true,"messages":[]}`)
	r.want("POST /compatibility/subjects/s/versions/3 "+bad, "E40402")
	r.want("POST /compatibility/subjects/other/versions/latest "+bad, `{"is_compatible":true}`)
	r.want("POST /subjects/s/versions "+body("{}", `"schemaType":"JSON"`), "E40901")
}

func TestMetadataAndRulesAreInherited(t *testing.T) {
	r := newRegistry(t)
	const metadata = `"metadata":{"tags":{"x":["Z","Y"]},"properties":{"major":"1"}}`
	const rules = `"ruleSet":{"domainRules":[{"name":"n","kind":"TRANSFORM","mode":"WRITEREAD","type":"ENCRYPT",` +
		`"tags":["Y"],"params":{"k":"v"},"disabled":false}]}`
	r.register("s", v1, 1, 1)
	r.register("s", body(record("R"), metadata, rules), 2, 2)
	guid := md5.Sum([]byte(record("R") + "\x01xYZmajor1\x01nTRANSFORMWRITEREADENCRYPTYkv"))
	r.want("GET /schemas/guids/"+schema.FormatGUID(guid), `…"id":2,…`)
	r.register("s", v1, 1, 1)
	r.register("s", v2, 3, 3)
	r.want("POST /subjects/s "+v2, `…"id":3,…`+metadata+","+rules+"…")
	r.want("GET /subjects/s/metadata?key=major&value=1", `…"version":3,…`)
	r.want("GET /subjects/s/metadata?key=major&value=2", "E40403")

	r.want(`PUT /config/s {"compatibilityGroup":"major"}`, "…")
	r.want("POST /subjects/s/versions "+body(`"int"`), "E40901")
	r.register("s", body(`"int"`, `"metadata":{"properties":{"major":"2"}}`, `"ruleSet":{}`), 4, 4)
	r.want("GET /schemas/ids/4", `…"metadata":{"properties":{"major":"2"}},"schema":…`)
}

func TestConfluentDefaultRulesAreNeverSilentlyDropped(t *testing.T) {
	r := newRegistry(t)
	r.register("s", v1, 1, 1)
	r.appendForeign(`{"keytype":"CONFIG","magic":0}`, `{"defaultRuleSet":{"domainRules":[]},"overrideRuleSet":null}`)
	r.want(`PUT /config {"compatibility":"NONE"}`, "…")
	r.want("GET /config", `{"compatibilityLevel":"NONE","defaultRuleSet":{"domainRules":[]}}`)
	r.register("s", v1, 1, 1)
	r.want("POST /subjects/s/versions "+v2, "E42205 does not support (defaultMetadata")
	r.want("DELETE /config", "…")
	r.register("s", v2, 2, 2)
}

func TestSettingsAreInheritedFieldByField(t *testing.T) {
	r := newRegistry(t)
	r.want("GET /config", `{"compatibilityLevel":"BACKWARD"}`)
	r.want("GET /config/s", "E40408")
	r.want("GET /mode/s", "E40409")
	r.want(`PUT /config/:.__GLOBAL: {"compatibility":"FULL","normalize":true}`, "…")
	r.want(`PUT /config {"compatibility":"NONE"}`, "…")
	r.want(`PUT /config/s {"compatibilityPolicy":"lenient"}`, "…")
	r.want(`PUT /config/s {"normalize":false}`, "…")
	r.want("GET /config/s", `{"normalize":false,"compatibilityPolicy":"LENIENT"}`)
	r.want("GET /config/s?defaultToGlobal=true",
		`{"normalize":false,"compatibilityLevel":"NONE","compatibilityPolicy":"LENIENT"}`)
	r.want("GET /contexts/.c/config", `{"normalize":true,"compatibilityLevel":"FULL"}`)
	r.want("DELETE /config/s", `{"normalize":false,"compatibilityPolicy":"LENIENT"}`)
	r.want("DELETE /config/s", "E40401")
	r.want("GET /subjects?deleted=true", "[]")
}

func TestAliasesAreNotResolvedRecursively(t *testing.T) {
	r := newRegistry(t)
	r.register("b", v1, 1, 1)
	r.register("c", v2, 1, 2)
	r.want(`PUT /config/a {"alias":"b"}`, `{"alias":"b"}`)
	r.want(`PUT /config/b {"alias":"c"}`, `{"alias":"c"}`)
	r.want("GET /subjects/a/versions/latest", `{"subject":"b",…`)
	r.want("POST /subjects/a/versions "+v2, `{"subject":"b","version":2,…`)
	r.want(`PUT /config/a {"alias":""}`, "…")
	r.want("GET /subjects/a/versions", "E40401")
}

func TestReadOnlyModeReturnsAlreadyRegisteredSchemas(t *testing.T) {
	r := newRegistry(t)
	r.register("s", v1, 1, 1)
	r.want(`PUT /mode {"mode":"readonly"}`, `{"mode":"READONLY"}`)
	for _, line := range []string{
		"POST /subjects/s/versions " + v2, "DELETE /subjects/s", "DELETE /subjects/s/versions/1",
		`PUT /config/s {"normalize":true}`, "DELETE /config",
	} {
		r.want(line, "E42205 READONLY")
	}
	r.register("s", v1, 1, 1)
	r.want("DELETE /mode", `{"mode":"READONLY"}`)
	r.register("s", v2, 2, 2)
}

func TestImportNeverChangesAnIDOrAVersion(t *testing.T) {
	r := newRegistry(t)
	r.register("used", v1, 1, 1)
	r.want(`PUT /mode {"mode":"IMPORT"}`, "E42205 force")
	r.want(`PUT /mode?force=true {"mode":"IMPORT"}`, "…")
	r.want("POST /subjects/s/versions "+v2, "E42205 schema id is required")
	const text = `{ "type": "int" }`
	for range 2 {
		r.register("s", body(text, `"id":100`, `"version":5`), 5, 100)
		r.register("s", body(`"string"`, `"id":50`), 6, 50)
	}
	r.want("GET /schemas/guids/"+schema.FormatGUID(md5.Sum([]byte(text)))+"?format=serialized", `…{ \"type\": \"int\" }"}`)
	r.register("s", body(`"string"`, `"id":51`, `"version":2`), 2, 51)
	r.want("POST /subjects/s/versions "+body(`"long"`, `"id":1`), "E42205 Id 1")
	r.want("POST /subjects/s/versions "+body(`"long"`, `"id":7`, `"version":5`), "E42205 Version 5")
	r.want("POST /subjects/s/versions "+body(`{`, `"id":7`), "E42201")
	r.want("DELETE /subjects/s/versions/5", "5")
	r.want("POST /subjects/s/versions "+body(`"long"`, `"id":7`, `"version":5`), "E42205 Version 5")
	r.register("s", body(text, `"id":100`, `"version":5`), 5, 100)
	r.register("s", body(`"null"`, `"id":3`, `"version":3`, `"deleted":true`), 3, 3)
	r.want("GET /subjects/s/versions", "[2,5,6]")

	// A schema that does not parse keeps its id, and is served as text.
	r.register("odd", proto("message M { Missing m = 1; }", `"id":8`), 1, 8)
	r.want("DELETE /mode", "…")
	r.want("GET /schemas/ids/8/schema", "…Missing…")
	r.register("odd", proto("message M { Missing m = 1; }"), 1, 8)
	r.want("POST /subjects/odd/versions "+proto("message M {}"), "E42201 Version 1…Missing")
	r.register("s", body(`"bytes"`), 7, 101)
}

func TestSoftAndPermanentDeletes(t *testing.T) {
	for _, twice := range []bool{false, true} {
		r := newRegistry(t)
		r.retryWrites = twice
		for i, b := range []string{v1, v2, v3} {
			r.register("s", b, i+1, i+1)
		}
		r.want(`PUT /config/s {"compatibility":"FULL"}`, "…")
		r.want("DELETE /subjects/s/versions/3?permanent=true", "E40407")
		r.want("DELETE /subjects/s/versions/latest", "3")
		r.want("DELETE /subjects/s/versions/3", "E40406")
		r.want("GET /subjects/s/versions", "[1,2]")
		r.want("GET /subjects/s/versions?deletedOnly=true", "[3]")
		r.want("GET /subjects/s/versions/3", "E40402")
		r.want("POST /subjects/s?deleted=true "+v3, `…"id":3,…"deleted":true}`)
		r.want("GET /schemas/ids/3", `…"deleted":true}`)
		r.want("DELETE /subjects/s?permanent=true", "E40405")
		r.want("DELETE /subjects/s", "[1,2]")
		r.want("DELETE /subjects/s", "E40404")
		r.want("GET /subjects", "[]")
		r.want("GET /subjects?deletedOnly=true", `["s"]`)
		r.register("s", v2, 4, 2)
		r.want("GET /subjects/s/versions?deleted=true", "[1,3,4]")
		r.want("DELETE /subjects/s/versions/3?permanent=true", "3")
		r.want("GET /schemas/ids/3", "E40403")
		r.want("DELETE /subjects/s", "[4]")
		r.want("GET /config/s", `{"compatibilityLevel":"FULL"}`)
		r.want("DELETE /subjects/s?permanent=true", "[1,4]")
		r.want("GET /config/s", "E40408")
		r.want("DELETE /subjects/s?permanent=true", "E40401")
	}
}

func TestContexts(t *testing.T) {
	r := newRegistry(t)
	r.register("part", v2, 1, 1)
	r.register(":.c:part", v1, 1, 1)
	r.want("POST /contexts/.c/subjects/whole/versions "+body(record("W", "r:R"), refs("R", "part", 1)),
		`{"subject":":.c:whole","version":1,"id":2,…`)
	r.want("GET /contexts/c/schemas/ids/2/schema?format=resolved", "…"+record("R")+"…")
	r.want("GET /schemas/ids/2", "E40403")
	r.want("GET /schemas/ids/2?subject=whole", `{"subject":":.c:whole",…`)
	r.want("GET /schemas/ids/2?subject=:.:whole", "E40403")
	r.want("GET /schemas/ids/1?subject=part", `{"subject":"part",…`)
	r.want("GET /contexts", `[".",".c"]`)
	r.want("GET /subjects", `[":.c:part",":.c:whole","part"]`)
	r.want("GET /subjects?subjectPrefix=p", `["part"]`)
	r.want("GET /subjects?subjectPrefix=:*:p", `[":.c:part","part"]`)
	r.want("GET /contexts/.c/subjects", `[":.c:part",":.c:whole"]`)
	r.want("DELETE /subjects/part", "[1]")
	r.want("DELETE /subjects/:.c:part", "E42206")
}

func TestServeHTTP(t *testing.T) {
	r := newRegistry(t)
	serve := func(method, uri, accept string, body io.Reader) *httptest.ResponseRecorder {
		w, request := httptest.NewRecorder(), httptest.NewRequest(method, "/registry"+uri, body)
		request.Header.Set("Accept", accept)
		api := func(w http.ResponseWriter, request *http.Request) { ServeHTTP(w, request, r, memory.NewPool("", 1)) }
		http.StripPrefix("/registry", http.HandlerFunc(api)).ServeHTTP(w, request)
		return w
	}
	w := serve("POST", "/subjects/..%2Fa+b/versions", "*/*", strings.NewReader("\ufeff"+v1))
	if !matches(w.Body.String(), `{"subject":"../a+b",…`) || w.Header().Get("Content-Type") != ContentType {
		t.Errorf("got %v %s", w.Header(), w.Body)
	}
	if w = serve("GET", "", "application/json", nil); w.Body.String() != "{}" ||
		w.Header().Get("Content-Type") != "application/json" {
		t.Errorf("got %v %s", w.Header(), w.Body)
	}
	w = serve("POST", "/subjects/s/versions", "", strings.NewReader(strings.Repeat(" ", MaxBodyBytes)+v1))
	if w.Code != 422 || !matches(w.Body.String(), "…42209…") {
		t.Errorf("got %d %s", w.Code, w.Body)
	}
}
