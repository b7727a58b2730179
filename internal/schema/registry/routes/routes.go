// Package routes implements the REST API of Confluent's Schema Registry on top of a Backend. It
// converts calls into queries and changes, and their results into JSON. The registry's rules,
// including authorization, are in package state.
package routes

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/karstlog/karst/internal/schema/registry/state"
)

const (
	// MaxBodyBytes limits the size of a request body. The largest allowed schema fits even after
	// JSON escaping.
	MaxBodyBytes = 4 << 20
	// maxBodyValues limits the values of the body's JSON: references, tags, properties and rules.
	// The schema's text is one value.
	maxBodyValues = 1 << 15
	// maxSchemaValues limits the number of JSON values in a submitted schema. Each becomes a node
	// of a few hundred bytes. The parsers have no such limit, because they must also read stored
	// schemas.
	maxSchemaValues = 1 << 17
)

// Backend gives the routes access to the registry on behalf of one user.
type Backend interface {
	// Admit runs a permission check before the request body is read, and returns its error. The
	// check may pass on a stale state, because Read and Write check again.
	Admit(ctx context.Context, check func(state.UserView) error) error
	// Reserve reserves the memory to decode a body, and to parse and compare its schema.
	Reserve(ctx context.Context, bytes int) error
	// Read calls query on a state that has every write acknowledged so far, and returns the query's
	// error. immutable marks a lookup by id or GUID. If there is no leader, such a query may get a
	// stale state, and a status of 404 must then become CodeNoLeader.
	Read(ctx context.Context, immutable bool, query func(state.UserView) error) error
	// Write authorizes a change, and returns once it is committed.
	Write(ctx context.Context, c state.Change) (state.ChangeResult, error)
	// ClusterID is the id of the Kafka cluster.
	ClusterID() string
	// EnforcesAllRegexPatterns reports whether patterns that need backtracking are enforced.
	EnforcesAllRegexPatterns() bool
	// Warn logs the warnings of a new version, because serializers do not show them.
	Warn(state.Version)
}

// Call is a request of the API. It arrives over HTTP, or from kctl inside a Kafka request.
type Call struct {
	Method string
	URI    string // the escaped path from the API's root, and the query
	Body   []byte
}

// Response is the response to a Call.
type Response struct {
	Status int
	Body   []byte
	Err    *state.Error // the error that Body encodes, or nil
}

// route is one HTTP method and path pattern of the API. A segment in braces matches any segment.
type route struct {
	method, path string
	serve        func(*request) ([]byte, error)
}

func routeTable() []route {
	const get, post, put, del = http.MethodGet, http.MethodPost, http.MethodPut, http.MethodDelete
	return []route{
		{get, "", constantHandler("{}")},
		{post, "", constantHandler("{}")},
		{get, "schemas/ids/{id}", byID},
		{get, "schemas/ids/{id}/schema", textByID},
		{get, "schemas/ids/{id}/subjects", subjectsOfID},
		{get, "schemas/ids/{id}/versions", versionsOfID},
		{get, "schemas/guids/{guid}", byGUID},
		{get, "schemas/guids/{guid}/ids", idsOfGUID},
		{get, "schemas/types", constantHandler(`["JSON","PROTOBUF","AVRO"]`)},
		{get, "schemas", listSchemas},
		{get, "subjects", listSubjects},
		{post, "subjects/{subject}", lookup},
		{del, "subjects/{subject}", deleteSubject},
		{get, "subjects/{subject}/metadata", byMetadata},
		{get, "subjects/{subject}/versions", listVersions},
		{post, "subjects/{subject}/versions", register},
		{get, "subjects/{subject}/versions/{version}", byVersion},
		{del, "subjects/{subject}/versions/{version}", deleteVersion},
		{get, "subjects/{subject}/versions/{version}/schema", textByVersion},
		{get, "subjects/{subject}/versions/{version}/referencedby", referencedBy},
		{post, "compatibility/subjects/{subject}/versions", checkCompatibility},
		{post, "compatibility/subjects/{subject}/versions/{version}", checkCompatibility},
		{get, "config", getConfig},
		{put, "config", setConfig},
		{del, "config", deleteConfig},
		{get, "config/{subject}", getConfig},
		{put, "config/{subject}", setConfig},
		{del, "config/{subject}", deleteConfig},
		{get, "mode", getMode},
		{put, "mode", setMode},
		{del, "mode", deleteMode},
		{get, "mode/{subject}", getMode},
		{put, "mode/{subject}", setMode},
		{del, "mode/{subject}", deleteMode},
		{get, "contexts", listContexts},
		{get, "v1/metadata/id", clusterID},
		// Confluent's serializers ask for associations before their first record. Karst has no
		// associations.
		{get, "associations/resources/{resource}", constantHandler("[]")},
		{get, "associations/resources/{namespace}/{resource}", constantHandler("[]")},
	}
}

// Patterns lists the routes as "METHOD PATH", for tests that must cover all of them.
func Patterns() (all []string) {
	for _, rt := range routeTable() {
		all = append(all, rt.method+" /"+rt.path)
	}
	return all
}

// Serve handles a call.
func Serve(ctx context.Context, b Backend, c Call) Response {
	return serveBody(ctx, b, c, func() ([]byte, error) {
		if len(c.Body) > MaxBodyBytes {
			return nil, tooLarge()
		}
		return c.Body, nil
	})
}

// serveBody is Serve with a body that is read only if the route needs it.
func serveBody(ctx context.Context, b Backend, c Call, readBody func() ([]byte, error)) Response {
	body, err := serve(&request{ctx: ctx, backend: b, readBody: readBody, context: "."}, c)
	if err != nil {
		return ErrorResponse(err)
	}
	return Response{Status: http.StatusOK, Body: body}
}

// ErrorResponse returns the response for an error. An error that is not a *state.Error becomes an
// internal error.
func ErrorResponse(err error) Response {
	e := state.AsError(err)
	return Response{Status: e.Status(), Body: state.EncodeJSON(e), Err: e}
}

// serve dispatches a call to its route. It splits the path before unescaping it, because subjects
// can contain slashes and dots.
func serve(r *request, c Call) ([]byte, error) {
	path, query, _ := strings.Cut(c.URI, "?")
	segments := strings.FieldsFunc(path, func(r rune) bool { return r == '/' })
	var err error
	for i := range segments {
		if segments[i], err = url.PathUnescape(segments[i]); err != nil {
			return nil, state.Errorf(state.CodeBadRequest, "The path is malformed: %v", err)
		}
	}
	// An empty segment may be a variable that a script did not set. Dropping it would turn the
	// deletion of one resource into the deletion of another.
	if strings.Contains(strings.TrimLeft(path, "/"), "//") {
		return nil, state.Errorf(state.CodeNoRoute, "The path has an empty segment")
	}
	if r.query, err = url.ParseQuery(strings.ReplaceAll(query, ";", "%3B")); err != nil {
		return nil, state.Errorf(state.CodeBadRequest, "The query is malformed: %v", err)
	}
	if len(segments) > 1 && segments[0] == "contexts" {
		r.context = "." + strings.TrimPrefix(strings.Trim(segments[1], ":"), ".")
		segments = segments[2:]
	}
	var other error
	for _, route := range routeTable() {
		if !matchesPath(route.path, segments) {
			continue
		}
		if route.method == c.Method {
			r.bindPathParams(route.path, segments)
			r.rejectUnsupported()
			return route.serve(r)
		}
		other = state.Errorf(state.CodeNoMethod, "Method %.20s is not allowed for this path", c.Method)
	}
	return nil, cmp.Or(other, state.Errorf(state.CodeNoRoute, "The schema registry has no such path"))
}

func tooLarge() error {
	return state.Errorf(state.CodeTooLarge, "The request is larger than %d bytes", MaxBodyBytes)
}

func constantHandler(body string) func(*request) ([]byte, error) {
	return func(*request) ([]byte, error) { return []byte(body), nil }
}

func clusterID(r *request) ([]byte, error) {
	return []byte(`{"scope":{"path":[],"clusters":{"kafka-cluster":` + string(state.EncodeJSON(r.backend.ClusterID())) +
		`,"schema-registry-cluster":"schema-registry"}},"id":""}`), nil
}
