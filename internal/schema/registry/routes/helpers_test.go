package routes

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
)

// registry is a Backend whose topic is a slice.
type registry struct {
	t           testing.TB
	state       *state.State
	log         []state.Record
	may         func(state.Permission) bool
	retryWrites bool // each change is sent twice, as after a lost response

	warned []string
}

func newRegistry(t testing.TB) *registry {
	return &registry{t: t, state: state.New(schema.MaxCacheBytes)}
}

func (r *registry) ClusterID() string { return "cluster" }

func (r *registry) Admit(ctx context.Context, check func(state.UserView) error) error {
	return r.Read(ctx, false, check)
}

func (r *registry) EnforcesAllRegexPatterns() bool { return true }

func (r *registry) Warn(v state.Version) { r.warned = append(r.warned, v.Warnings...) }

func (r *registry) Reserve(context.Context, int) error { return nil }

func (r *registry) Read(_ context.Context, _ bool, query func(state.UserView) error) error {
	return query(state.UserView{State: r.state, Allowed: r.may})
}

func (r *registry) Write(_ context.Context, c state.Change) (state.ChangeResult, error) {
	c, _, err := state.UserView{State: r.state, Allowed: r.may}.Authorize(c)
	if err != nil {
		return state.ChangeResult{}, err
	}
	d, err := r.state.PlanChange(jsonRoundTrip(r.t, c))
	r.append(d.Records...)
	if c.MaybeWritten = r.retryWrites; c.MaybeWritten && err == nil {
		d, err = r.state.PlanChange(jsonRoundTrip(r.t, c))
		r.append(d.Records...)
	}
	return jsonRoundTrip(r.t, d.Result), err
}

// jsonRoundTrip encodes and decodes a value, as a call between brokers does.
func jsonRoundTrip[T any](t testing.TB, v T) (arrived T) {
	if err := json.Unmarshal(state.EncodeJSON(v), &arrived); err != nil {
		t.Fatal(err)
	}
	return arrived
}

func (r *registry) append(records ...state.Record) {
	r.log = append(r.log, records...)
	r.state.Apply(records...)
}

// appendForeign appends a record as another registry would. An empty value is a tombstone.
func (r *registry) appendForeign(key, value string) {
	record := state.Record{Key: []byte(key)}
	if value != "" {
		record.Value = []byte(value)
	}
	r.append(record)
}

// appendForeignSchema appends a version of an Avro schema, with the key encoded as Redpanda does.
func (r *registry) appendForeignSchema(subject string, version, id int, text string) {
	r.appendForeign(fmt.Sprintf(`{"keytype":"SCHEMA","seq":%d,"node":0,"subject":%q,"version":%d,"magic":1}`,
		len(r.log), subject, version),
		fmt.Sprintf(`{"subject":%q,"version":%d,"id":%d,"schema":%q,"deleted":false}`, subject, version, id, text))
}

// compact compacts the first n records, removing tombstones too, and then reloads the state.
func (r *registry) compact(n int) {
	var kept []state.Record
	seen := map[string]bool{}
	for _, record := range slices.Backward(r.log[:n]) {
		if !seen[string(record.Key)] && record.Value != nil {
			kept = append(kept, record)
		}
		seen[string(record.Key)] = true
	}
	slices.Reverse(kept)
	r.log, r.state = append(kept, r.log[n:]...), state.New(schema.MaxCacheBytes)
	r.state.Apply(r.log...)
}

// call makes a request, which is given as "METHOD URI BODY".
func (r *registry) call(line string) Response {
	method, rest, _ := strings.Cut(line, " ")
	uri, body, _ := strings.Cut(rest, " ")
	return Serve(context.Background(), r, Call{method, uri, []byte(body)})
}

// want makes a call and checks the response. The expectation is either an error code followed by
// words of its message, or the body of a response with status 200, in which "…" matches any text.
func (r *registry) want(line, want string) {
	r.t.Helper()
	a := r.call(line)
	got, pattern := string(a.Body), want
	if code, words, _ := strings.Cut(want, " "); strings.HasPrefix(code, "E") {
		pattern = `{"error_code":` + code[1:] + `,…` + words + "…"
		if strconv.Itoa(a.Status) != code[1:4] {
			pattern = "another status"
		}
	} else if a.Status != 200 {
		pattern = "the status 200"
	}
	if !matches(got, pattern) {
		r.t.Errorf("%.300s\n got %d %.600s\nwant %s", line, a.Status, got, want)
	}
}

func matches(text, pattern string) bool {
	parts := strings.Split(pattern, "…")
	text, ok := strings.CutPrefix(text, parts[0])
	if len(parts) == 1 {
		return ok && text == ""
	}
	for _, part := range parts[1 : len(parts)-1] {
		var found bool
		_, text, found = strings.Cut(text, part)
		ok = ok && found
	}
	return ok && strings.HasSuffix(text, parts[len(parts)-1])
}

// register registers a body, and checks the resulting version and id.
func (r *registry) register(subject, body string, version, id int) {
	r.t.Helper()
	path, query, _ := strings.Cut(subject, "?")
	r.want("POST /subjects/"+path+"/versions?"+query+" "+body, fmt.Sprintf(`…"version":%d,"id":%d,…`, version, id))
}

// body returns the body of a registration; more holds additional JSON members.
func body(text string, more ...string) string {
	return "{" + strings.Join(append([]string{`"schema":` + string(state.EncodeJSON(text))}, more...), ",") + "}"
}

// record returns an Avro record in its stored form. A field is "name:type" or "name:type=default".
func record(name string, fields ...string) string {
	var list []string
	for _, f := range fields {
		name, rest, _ := strings.Cut(f, ":")
		kind, value, optional := strings.Cut(rest, "=")
		if optional {
			value = `,"default":` + value
		}
		list = append(list, fmt.Sprintf(`{"name":%q,"type":%q%s}`, name, kind, value))
	}
	return fmt.Sprintf(`{"type":"record","name":%q,"fields":[%s]}`, name, strings.Join(list, ","))
}

func refs(name, subject string, version int) string {
	return fmt.Sprintf(`"references":[{"name":%q,"subject":%q,"version":%d}]`, name, subject, version)
}

func proto(text string, more ...string) string {
	return body(`syntax = "proto3"; package p; `+text, append(more, `"schemaType":"PROTOBUF"`)...)
}

// Three mutually compatible versions of a record.
var (
	v1 = body(record("R"))
	v2 = body(record("R", "a:int=0"))
	v3 = body(record("R", "a:int=0", "b:int=0"))
)
