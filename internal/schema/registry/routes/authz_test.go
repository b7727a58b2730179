package routes

import (
	"crypto/md5"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
)

func (r *registry) grant(needs ...state.Permission) {
	r.may = func(n state.Permission) bool { return slices.Contains(needs, n) }
}

func on(op state.Operation, topic string) state.Permission {
	return state.Permission{Operation: op, Topic: topic}
}

// Every route has a row. The row's permission alone is sufficient, and all other permissions
// together are not.
func TestEveryRouteChecksItsPermission(t *testing.T) {
	describe, configure, alter := on(state.OperationDescribe, "t"), on(state.OperationAlterConfigs, "t"), on(state.OperationAlter, "")
	const level, readOnly = `{"compatibility":"NONE"}`, `{"mode":"READONLY"}`
	type row struct {
		need    state.Permission // zero: every user may call it
		body    string
		without string // a list's response without the permission
	}
	rows := map[string]row{
		"GET ": {}, "POST ": {}, "GET schemas/types": {}, "GET v1/metadata/id": {}, "GET config": {}, "GET mode": {},
		"GET associations/resources/{resource}": {}, "GET associations/resources/{namespace}/{resource}": {},

		"GET schemas":  {need: describe, without: "[]"},
		"GET subjects": {need: describe, without: "[]"},
		"GET contexts": {need: describe, without: `["."]`},

		"GET schemas/ids/{id}":                                     {need: describe},
		"GET schemas/ids/{id}/schema":                              {need: describe},
		"GET schemas/ids/{id}/subjects":                            {need: describe},
		"GET schemas/ids/{id}/versions":                            {need: describe},
		"GET schemas/guids/{guid}":                                 {need: describe},
		"GET schemas/guids/{guid}/ids":                             {need: describe},
		"POST subjects/{subject}":                                  {need: describe, body: v1},
		"GET subjects/{subject}/metadata":                          {need: describe},
		"GET subjects/{subject}/versions":                          {need: describe},
		"GET subjects/{subject}/versions/{version}":                {need: describe},
		"GET subjects/{subject}/versions/{version}/schema":         {need: describe},
		"GET subjects/{subject}/versions/{version}/referencedby":   {need: describe},
		"POST compatibility/subjects/{subject}/versions":           {need: describe, body: v2},
		"POST compatibility/subjects/{subject}/versions/{version}": {need: describe, body: v2},
		"GET config/{subject}":                                     {need: describe},
		"GET mode/{subject}":                                       {need: describe},

		"POST subjects/{subject}/versions":             {need: on(state.OperationWrite, "t"), body: v2},
		"DELETE subjects/{subject}":                    {need: on(state.OperationDelete, "t")},
		"DELETE subjects/{subject}/versions/{version}": {need: on(state.OperationDelete, "t")},
		"PUT config/{subject}":                         {need: configure, body: level},
		"DELETE config/{subject}":                      {need: configure},
		"PUT mode/{subject}":                           {need: configure, body: readOnly},
		"DELETE mode/{subject}":                        {need: configure},
		"PUT config":                                   {need: alter, body: level},
		"DELETE config":                                {need: alter},
		"PUT mode":                                     {need: alter, body: readOnly},
		"DELETE mode":                                  {need: alter},
	}
	fill := strings.NewReplacer("{subject}", "t-value", "{version}", "1", "{id}", "1",
		"{guid}", schema.FormatGUID(md5.Sum([]byte(record("R")))))
	for _, route := range routeTable() {
		row, ok := rows[route.method+" "+route.path]
		if !ok {
			t.Errorf("%s /%s has no row", route.method, route.path)
			continue
		}
		for _, context := range []string{"", "/contexts/.c"} {
			r := newRegistry(t)
			r.register(":.c:t-value", v1, 1, 1)
			r.want("POST "+context+"/subjects/t-value/versions "+v1, "…")
			for _, scope := range []string{"", "/t-value"} {
				r.want("PUT "+context+"/config"+scope+" "+level, "…")
				r.want("PUT "+context+"/mode"+scope+` {"mode":"READWRITE"}`, "…")
			}
			line, records := route.method+" "+context+"/"+fill.Replace(route.path)+" "+row.body, len(r.log)
			r.may = func(n state.Permission) bool { return n != row.need }
			if row.without != "" {
				r.want(line, row.without)
			} else if row.need != (state.Permission{}) {
				r.want(line, "E40301 "+string(row.need.Operation))
			}
			if len(r.log) != records {
				t.Errorf("%s wrote without its right", line)
			}
			r.grant(row.need)
			r.want(line, "…")
			if row.without != "" && string(r.call(line).Body) == row.without {
				t.Errorf("%s lists nothing", line)
			}
		}
	}
}

func TestReferenceGrantsAccessOnlyToReferencedVersion(t *testing.T) {
	r := newRegistry(t)
	r.register("shared", v1, 1, 1)
	r.register("shared", v2, 2, 2)
	r.register("middle", body(record("M", "r:R"), refs("R", "shared", 1)), 1, 3)
	r.register("t-key", body(record("T", "m:M"), refs("M", "middle", 1)), 1, 4)
	r.register("secret-value", body(record("S", "r:R"), refs("R", "shared", 1)), 1, 5)
	r.register("secret-key", v1, 1, 1)

	r.grant()
	r.want("GET /subjects/shared/versions/1", "E40301")
	r.want("GET /subjects/missing/versions/1", "E40301")
	if a := r.call("GET /schemas/ids/5"); strings.Contains(string(a.Body), "secret") {
		t.Errorf("a refusal names the subject: %s", a.Body)
	}
	r.grant(on(state.OperationDescribe, "t"), on(state.OperationWrite, "t"))
	r.want("GET /subjects/shared/versions/1", `…"id":1,…`)
	r.want("GET /schemas/ids/1?subject=secret-key", `{"subject":"shared",…`)
	r.want("GET /schemas/ids/1/subjects", `["shared"]`)
	r.want("GET /subjects/shared/versions/1/referencedby", "[3]")
	r.want("GET /subjects", `["t-key"]`)
	r.register("shared", v1, 1, 1) // as a serializer does for each import
	r.register("t-value", body(record("V", "r:R"), refs("R", "shared", 1)), 1, 6)
	other := body(record("V", "r:R"), refs("R", "shared", 2))
	for _, line := range []string{
		"GET /subjects/shared/versions/2", "GET /subjects/shared/versions/3", "GET /subjects/shared/versions",
		"GET /schemas/ids/2", "POST /subjects/shared " + v2, "POST /subjects/shared/versions " + v2,
		"POST /subjects/t-value/versions " + other, "POST /subjects/t-value " + other,
		"POST /compatibility/subjects/t-value/versions " + other,
	} {
		r.want(line, "E40301")
	}
}

func TestAliasGrantsNoPermission(t *testing.T) {
	r := newRegistry(t)
	r.register("secret", v1, 1, 1)
	r.want(`PUT /config/t-key {"alias":"secret"}`, "…")
	r.may = func(n state.Permission) bool { return n.Topic == "t" }
	for _, line := range []string{
		`PUT /config/t-value {"alias":"secret"}`, "GET /subjects/t-key/versions", "GET /subjects/t-key/versions/1",
		"POST /subjects/t-key " + v1, "POST /subjects/t-key/versions " + v2, "DELETE /subjects/t-key",
		"POST /compatibility/subjects/t-key/versions " + v2,
	} {
		r.want(line, "E40301 secret")
	}
}

func TestAccessDeniedErrorDoesNotLeakAliasTarget(t *testing.T) {
	r := newRegistry(t)
	r.register("secret", v1, 1, 1)
	r.may = func(state.Permission) bool { return false }
	before := map[string]string{}
	for _, route := range []string{
		"GET @/versions", "GET @/versions/1", "GET @/versions/2/schema", "GET @/versions/1/referencedby",
		"GET @/metadata", "POST @ " + v1, "POST @/versions " + v2, "DELETE @", "DELETE @/versions/1",
		"POST /compatibility@/versions " + v2, "GET /config/t-key", "GET /schemas/ids/1?subject=t-key",
	} {
		line := strings.Replace(route, "@", "/subjects/t-key", 1)
		r.want(line, "E40301")
		before[line] = string(r.call(line).Body)
	}
	r.appendForeign(`{"keytype":"CONFIG","subject":"t-key","magic":0}`, `{"subject":"t-key","alias":"secret"}`)
	for line, want := range before {
		if got := string(r.call(line).Body); got != want {
			t.Errorf("%s: %s, and without the alias %s", line, got, want)
		}
	}
}

func TestIDReuseDoesNotLeakCommentsOfUnreadableSchema(t *testing.T) {
	r := newRegistry(t)
	const message = "message M { int32 a = 1; }"
	r.register("secret", proto("/* for the merger */ "+message), 1, 1)
	r.register("admin", proto(message+" "), 1, 1)
	r.may = func(n state.Permission) bool { return n.Topic == "t" }
	r.register("t-value", proto(message), 1, 2)
	r.want("GET /subjects/t-value/versions/1/schema", "…package p; "+message)
	r.want("GET /schemas/ids/1", "E40301")
	r.register("t-key", proto("/* mine */ "+message), 1, 2)
}

func TestImportNeedsAlterOnTheCluster(t *testing.T) {
	r := newRegistry(t)
	r.may = func(n state.Permission) bool { return n.Topic != "" }
	r.want(`PUT /mode/t-value {"mode":"import"}`, "E40301 cluster")
	r.grant(on(state.OperationAlter, ""))
	r.want(`PUT /mode/t-value {"mode":"IMPORT"}`, "…")
	r.register("t-value", body(`"int"`, `"id":9`), 1, 9)
	r.may = func(n state.Permission) bool { return n.Topic != "" }
	r.want("POST /subjects/t-value/versions "+body(`"long"`, `"id":2147483647`), "E40301 cluster")

	importOne := "POST /subjects/u-value/versions?import=true " + body(`"long"`, `"id":10`)
	r.want(importOne, "E40301 cluster")
	r.may = nil
	r.want(`PUT /mode/u-value {"mode":"READONLY"}`, "…")
	r.want(importOne, "E42205 READONLY")
	r.want("DELETE /mode/u-value", "…")
	r.want(importOne, `…"id":10,…`)

	const withGap = "POST /subjects/u-value/versions?import=true&sourceMaxId=99 "
	r.may = func(n state.Permission) bool { return n.Topic != "" }
	r.want(withGap+body(`"long"`, `"id":10`), "E40301 cluster")
	r.want(withGap+body(`"double"`), `…"id":11,…`)
	r.want("GET /schemas/ids/11?fetchMaxId=true", `…"maxId":11}`)
}
