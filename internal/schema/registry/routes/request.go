package routes

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"net/url"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/util/textfile"
)

// request is an API call while its route handles it. The methods that parse its parameters store
// the first error, which read and write then return.
type request struct {
	ctx       context.Context
	backend   Backend
	context   string            // the schema context: from the prefix /contexts/NAME, or "."
	variables map[string]string // path parameters, by their names in braces
	query     url.Values
	readBody  func() ([]byte, error)
	err       error
}

// matchesPath reports whether the segments of a request's path match the path pattern of a route.
func matchesPath(path string, segments []string) bool {
	for _, segment := range segments {
		var want string
		if want, path, _ = strings.Cut(path, "/"); want != segment && !strings.HasPrefix(want, "{") {
			return false
		}
	}
	return path == ""
}

func (r *request) bindPathParams(path string, segments []string) {
	r.variables = map[string]string{}
	for i, name := range strings.Split(path, "/") {
		if strings.HasPrefix(name, "{") {
			r.variables[name] = segments[i]
		}
	}
}

func (r *request) fail(code int, format string, args ...any) {
	if r.err == nil {
		r.err = state.Errorf(code, format, args...)
	}
}

// subject returns the subject that the request's path names, or the context if it names none.
func (r *request) subject() string { return r.qualify(r.variables["{subject}"]) }

func (r *request) qualify(subject string) string {
	if r.context == "." {
		return subject
	}
	return state.QualifySubject(r.context, subject)
}

// version returns the version that the request's path names, or 0 if it names none.
func (r *request) version() int32 {
	text, ok := r.variables["{version}"]
	if !ok {
		return 0
	}
	if strings.EqualFold(text, "latest") {
		return state.LatestVersion
	}
	n, err := strconv.ParseInt(text, 10, 32)
	if err != nil || n < 1 && n != state.LatestVersion {
		r.fail(state.CodeInvalidVersion, `Invalid version %.100q: it must be from 1 to 2147483647, or "latest"`, text)
	}
	return int32(n)
}

func (r *request) id() int32 {
	n, err := strconv.ParseInt(r.variables["{id}"], 10, 32)
	if err != nil {
		r.fail(state.CodeNoSchema, "Schema %.100q not found: a schema id must be a number", r.variables["{id}"])
	}
	return int32(n)
}

// sourceMaxID parses a Karst-specific parameter; see state.Change.SourceMaxID.
func (r *request) sourceMaxID() int32 {
	text := r.query.Get("sourceMaxId")
	n, err := strconv.ParseInt(text, 10, 32)
	if err != nil && text != "" {
		r.fail(state.CodeBadRequest, "Invalid sourceMaxId %.100q: it must be a schema id", text)
	}
	return int32(n)
}

func (r *request) guid() [16]byte {
	b, err := hex.DecodeString(strings.ReplaceAll(r.variables["{guid}"], "-", ""))
	if err != nil || len(b) != 16 {
		r.fail(state.CodeNoSchema, "Schema %.100q not found: a GUID must have 32 hex digits", r.variables["{guid}"])
		return [16]byte{}
	}
	return [16]byte(b)
}

// flag parses a boolean parameter as Java does: "true", ignoring case, is true, and everything else
// is false.
func (r *request) flag(name string) bool { return strings.EqualFold(r.query.Get(name), "true") }

// rejectUnsupported rejects the parameters of Confluent's API that Karst does not implement.
// Unknown parameters are ignored, as in Confluent's registry.
func (r *request) rejectUnsupported() {
	for _, p := range [][3]string{ // the name, the value or "" for any, and the reason
		{"findTags", "", "read the tags from the schema text and metadata instead"},
		{"aliases", "true", "read the alias from each subject's config instead"},
		{"recursive", "true", "delete the mode of each subject individually"},
		{"format", "ignore_extensions", "use format=resolved or format=serialized"},
		{"resourceType", "", "associations are not implemented"},
		{"associationType", "", "associations are not implemented"},
		{"lifecycle", "", "associations are not implemented"},
	} {
		if value := r.query.Get(p[0]); value != "" && (p[1] == "" || strings.EqualFold(value, p[1])) {
			r.fail(state.CodeNotPermitted, "Karst does not support %s=%.100s: %s", p[0], value, p[2])
		}
	}
}

// filter reads the parameters of a list. prefix is the default for subjectPrefix.
func (r *request) filter(prefix string) state.Filter {
	if r.query.Has("subjectPrefix") {
		prefix = r.query.Get("subjectPrefix")
	}
	if r.context != "." {
		prefix = r.qualify(strings.TrimPrefix(prefix, state.AllContexts))
	}
	return state.Filter{
		Prefix: prefix, Deleted: r.flag("deleted"), DeletedOnly: r.flag("deletedOnly"), LatestOnly: r.flag("latestOnly"),
		RuleType: r.query.Get("ruleType"),
	}
}

// authorizedBody returns the request body. It first checks that the user may send one, and then
// reserves the memory needed to process it.
func (r *request) authorizedBody(may func(v state.UserView, subject string) error) ([]byte, error) {
	// About this much is allocated for each byte of a schema, and for each value of the JSON.
	const perByte, perValue = 32, 512
	if err := r.backend.Admit(r.ctx, func(v state.UserView) error { return may(v, r.subject()) }); err != nil {
		return nil, err
	}
	body, err := r.readBody()
	if err != nil {
		return nil, err
	}
	body = textfile.ToUTF8(body)
	values := min(textfile.CountJSONValues(body), maxBodyValues)
	return body, r.backend.Reserve(r.ctx, max(perByte*len(body), perValue*values))
}

// decodeVersion is decode for a body with a schema.
func decodeVersion(r *request, may func(v state.UserView, subject string) error) state.Version {
	body := decode[struct {
		state.Version
		Add       []json.RawMessage `json:"schemaTagsToAdd"`
		Remove    []json.RawMessage `json:"schemaTagsToRemove"`
		Propagate bool              `json:"propagateSchemaTags"`
	}](r, may)
	if len(body.Add)+len(body.Remove) > 0 || body.Propagate {
		r.fail(state.CodeNotPermitted, "Karst does not support schemaTagsToAdd, schemaTagsToRemove and "+
			"propagateSchemaTags: put the tags in the schema text or in metadata.tags")
	}
	v := body.Version
	if v.Type != schema.Protobuf && textfile.CheckJSONValueCount([]byte(v.Text), maxSchemaValues) != nil {
		r.fail(state.CodeTooLarge, "The schema is too large: it has more than %d JSON values, counting every "+
			"string, number, array and object", maxSchemaValues)
	}
	return v
}

// decode decodes the body into a struct. may checks the permission that is required regardless of
// the body's content.
func decode[T any](r *request, may func(v state.UserView, subject string) error) (v T) {
	var body []byte
	if r.err == nil {
		body, r.err = r.authorizedBody(may)
	}
	if r.err != nil {
		return v
	}
	if !utf8.Valid(body) {
		r.fail(state.CodeBadRequest, "The body is not valid UTF-8")
	}
	err := textfile.DecodeJSONWithLimit(body, maxBodyValues, &v)
	if _, ok := errors.AsType[*textfile.TooManyValuesError](err); ok {
		r.fail(state.CodeTooLarge, "The request is too large: it has more than %d JSON values, such as references, "+
			"tags and rules", maxBodyValues)
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		field := wrong.Field
		for _, embedded := range []string{"Version.", "Schema.", "Config."} {
			field = strings.TrimPrefix(field, embedded)
		}
		switch field {
		case "":
			r.fail(state.CodeBadRequest, "The body must be a JSON object")
		case "schema":
			r.fail(state.CodeBadRequest, `The field "schema" must be a string that contains the schema text`)
		default:
			r.fail(state.CodeBadRequest, "The field %q cannot be a JSON %.100s", field, wrong.Value)
		}
	} else if err != nil {
		r.fail(state.CodeBadRequest, "The body is not valid JSON: %v", err)
	}
	return v
}

// read runs a query, unless a parameter was invalid.
func read[T any](r *request, immutable bool, query func(state.UserView) (T, error)) (result T, err error) {
	if r.err != nil {
		return result, r.err
	}
	err = r.backend.Read(r.ctx, immutable, func(v state.UserView) (err error) {
		result, err = query(v)
		return err
	})
	return result, err
}

// write makes a change, unless a parameter was invalid.
func (r *request) write(c state.Change) (state.ChangeResult, error) {
	if r.err != nil {
		return state.ChangeResult{}, r.err
	}
	c.Subject = r.subject()
	return r.backend.Write(r.ctx, c)
}

func jsonResponse[T any](v T, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	return state.EncodeJSON(v), nil
}

// pagedList runs a query and returns the part of its result that the parameters offset and limit
// select.
func pagedList[T any](r *request, query func(state.UserView) ([]T, error)) ([]byte, error) {
	number := func(name string) int {
		n, err := strconv.Atoi(r.query.Get(name))
		if err != nil && r.query.Get(name) != "" {
			r.fail(state.CodeBadRequest, "The parameter %s must be a number", name)
		}
		return n
	}
	offset, limit := number("offset"), number("limit")
	all, err := read(r, false, query)
	all = all[min(max(offset, 0), len(all)):]
	if limit > 0 {
		all = all[:min(limit, len(all))]
	}
	return jsonResponse(append([]T{}, all...), err)
}
