package routes

import (
	"fmt"
	"strings"
	"testing"
)

func numbered(version int) string {
	return fmt.Sprintf(`"metadata":{"properties":{"confluent:version":"%d"}}`, version)
}

func TestVersionMinusOneMakesASchemaTheLatest(t *testing.T) {
	r := newRegistry(t)
	r.retryWrites = true
	r.register("s", v1, 1, 1)
	r.register("s", v2, 2, 2)
	for range 2 {
		r.register("s", body(record("R"), `"version":-1`), 3, 3)
	}
	r.want("GET /subjects/s/versions/latest", `…"version":3,…`+numbered(3)+"…")
	r.register("s", v1, 1, 1)
	r.register("s", body(record("R"), `"version":4`), 4, 4)
	r.want("POST /subjects/s/versions "+body(`"int"`, `"version":-1`), "E40901")
	r.want("POST /subjects/s/versions "+body(record("R"), `"version":-2`), "E42202")
}

func TestVersionPropertyTracksVersionNumber(t *testing.T) {
	r := newRegistry(t)
	r.retryWrites = true
	r.register("s", body(record("R"), numbered(1)), 1, 1)
	r.register("s", v2, 2, 2)
	r.register("s", body(record("R", "b:int=0"), numbered(1)), 3, 3)
	r.register("s", body(record("R", "b:int=0"), numbered(4)), 4, 4)
	for n := 1; n <= 4; n++ {
		r.want(fmt.Sprint("GET /subjects/s/metadata?key=confluent:version&value=", n), fmt.Sprintf(`…"version":%d,…`, n))
	}
	const owner = `"metadata":{"properties":{"owner":"a"}}`
	r.register("s", body(record("R"), owner, `"version":-1`), 5, 5)
	r.want("POST /subjects/s "+body(record("R"), owner), `…"version":5,…`)
	r.register("plain", v1, 1, 6)
	r.want("POST /subjects/plain "+body(record("R"), numbered(1)), `…"id":6,…`)
	r.want("POST /subjects/plain "+body(record("R"), numbered(2)), "E40403")
}

func TestRulesOrMetadataWithoutSchemaAmendLatestVersion(t *testing.T) {
	const rules = `"ruleSet":{"domainRules":[{"name":"n","kind":"TRANSFORM","mode":"WRITEREAD","type":"CEL",` +
		`"disabled":false}]}`
	r := newRegistry(t)
	r.retryWrites = true
	r.want("POST /subjects/s/versions {"+rules+"}", "E42201 missing")
	r.register("part", proto("message P {}"), 1, 1)
	r.register("s", proto(`import "p"; message M { P p = 1; }`, refs("p", "part", 1)), 1, 2)
	r.register("s", "{"+rules+"}", 2, 3)
	r.register("s", strings.Replace("{"+rules+"}", `"kind":"TRANSFORM","mode":"WRITEREAD",`, "", 1), 2, 3)
	r.register("s", `{"metadata":{"sensitive":["x"]}}`, 3, 4)
	r.want("GET /schemas/ids/4", `…"PROTOBUF",`+refs("p", "part", 1)+`,"metadata":{"sensitive":["x"]},`+rules+"…M {…")
	r.want("GET /schemas?ruleType=CEL&limit=1", `[{"subject":"s","version":2,…`)
	r.want("GET /schemas?ruleType=ENCRYPT", `[]`)
	r.register("s", `{"ruleSet":{},"metadata":{}}`, 4, 2)
	for _, more := range []string{`"schemaType":"JSON"`, refs("q", "part", 1), `"id":9`} {
		r.want("POST /subjects/s/versions {"+rules+","+more+"}", "E42201 missing")
	}
}

func TestUnsupportedParametersAreRejected(t *testing.T) {
	r := newRegistry(t)
	r.register("s", body(record("R"), `"schemaTagsToAdd":[],"schemaTagsToRemove":null,"propagateSchemaTags":false`), 1, 1)
	const tags = `[{"schemaEntity":{"entityPath":"R","entityType":"sr_record"},"tags":["PII"]}]`
	for name, value := range map[string]string{
		"schemaTagsToAdd": tags, "schemaTagsToRemove": tags, "propagateSchemaTags": "true",
	} {
		for _, path := range []string{"/subjects/s/versions", "/subjects/s", "/compatibility/subjects/s/versions"} {
			r.want("POST "+path+" "+body(record("R"), `"`+name+`":`+value), "E42205 "+name)
		}
	}
	for _, line := range []string{
		"GET /schemas/ids/1?findTags=PII", "GET /subjects/s/versions/1?findTags=*", "GET /schemas?aliases=True",
		"GET /schemas?resourceType=topic", "GET /schemas?associationType=key", "GET /schemas?lifecycle=WEAK",
		"GET /schemas/ids/1?format=ignore_extensions", "DELETE /mode?recursive=true",
	} {
		_, parameter, _ := strings.Cut(line, "?")
		r.want(line, "E42205 "+parameter)
	}
	r.want("GET /schemas?aliases=false&lifecycle=", `[{"subject":"s",…`)
	r.want("GET /associations/resources/-/t?resourceType=topic&associationType=value", "[]")
	if len(r.log) != 1 {
		t.Errorf("the log has %d records", len(r.log))
	}
}

func TestLessCommonQueryParameters(t *testing.T) {
	r := newRegistry(t)
	r.register(":.c:part", v1, 1, 1)
	r.register(":.c:whole", body(record("W", "r:R"), refs("R", "part", 1)), 1, 2)
	r.register(":.c:part", v2, 2, 3)
	r.want("DELETE /subjects/:.c:part/versions/2", "2")
	r.want("GET /subjects/:.c:part/versions?deletedAsNegative=true", "[1,-2]")
	r.want("GET /contexts/.c/schemas/ids/1?fetchMaxId=true", `…"maxId":3}`)
	r.want("GET /contexts/.c/schemas/ids/2?referenceFormat=qualified", "…"+refs("R", ":.c:part", 1)+"…")
	r.want("GET /contexts/.c/schemas/ids/2", "…"+refs("R", "part", 1)+"…")
	r.want("GET /contexts?contextPrefix=.c", `[".c"]`)
}

func TestNullRemovesASetting(t *testing.T) {
	r := newRegistry(t)
	r.retryWrites = true
	r.want(`PUT /config/s {"compatibility":"NONE","alias":"t","normalize":true,"defaultRuleSet":null}`, "…")
	r.want(`PUT /config/s {"alias":null,"normalize":false}`, "…")
	r.want(`PUT /config/s {"compatibility":null}`, "{}")
	r.want(`PUT /config/s {"compatability":null}`, "E42203 must set at least one")
	r.want("GET /config/s", `{"normalize":false}`)
}

func TestASubjectIsFoundInAnotherContext(t *testing.T) {
	r := newRegistry(t)
	r.register(":.b:s", v2, 1, 1)
	r.register(":.c:s", v1, 1, 1)
	r.want("GET /subjects/s/versions/latest", `{"subject":":.b:s",…`)
	r.want("POST /subjects/s "+v1, `{"subject":":.c:s",…`)
	for _, line := range []string{
		"GET /subjects/:.:s/versions/1", "GET /subjects/:.d:s/versions/1", "DELETE /subjects/s/versions/1",
		"POST /subjects/s " + v3,
	} {
		r.want(line, "E40401")
	}
	r.want("POST /subjects/s/versions "+v1, `{"subject":"s",…`)
	r.want("POST /subjects/s "+v2, "E40403") // its id 1 would now be read as v1
}

func TestValidateNewSchemasControlsInvalidDefaults(t *testing.T) {
	r := newRegistry(t)
	r.appendForeignSchema("s", 1, 1, record("R", "a:string=null", "n:int=0"))
	next := body(record("R", "a:string=null", "n:int=0", "b:int=0"))
	r.want("POST /compatibility/subjects/s/versions "+next, `{"is_compatible":true}`)
	r.register("s", next, 2, 2)
	for _, field := range []string{"a:string=1", "c:string=null", "n:string=0"} {
		r.want("POST /subjects/s/versions "+body(record("R", field)), "E42201 validateNewSchemas")
	}
	r.want("POST /subjects/new/versions "+next, "E42201 validateNewSchemas")
	r.want(`PUT /config {"validateNewSchemas":false}`, `{"validateNewSchemas":false}`)
	r.register("new", next, 1, 2)
	for _, unreadable := range []string{
		record("R", `f:float="x"`), `{"type":"enum","name":"E","symbols":["A"],"default":"B"}`,
	} {
		r.want("POST /subjects/java/versions "+body(unreadable), "E42201 default")
	}
	r.want(`PUT /config/s {"validateNewSchemas":true}`, "…")
	r.want("POST /subjects/s/versions "+body(record("R", "a:string=null")), "E42201 validateNewSchemas")
}
