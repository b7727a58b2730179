// Package schemaops is a client of the schema registry's REST API, for kctl, the console and the
// HTTP API. It accesses the brokers' built-in registry or any other, always with the permissions of
// one user.
//
// A Transport sends each call either over HTTP, or to the brokers inside one of kctl's own Kafka
// requests, so one Client serves both kinds of registry. Client.PlanRegistryCopy migrates the
// contents of another registry into the built-in one.
package schemaops

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/routes"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Client is a schema registry client that is safe for concurrent use. An error from the registry is
// an *operr.Error of the right kind, or matches operr.ErrDenied; ErrorCode returns its API error
// code.
//
// The subject "" stands for the whole registry in settings, and ":.name:" for a context.
type Client struct {
	send   Transport
	parsed schema.Cache[cacheKey, *ParsedSchema]

	allPatterns atomic.Bool
}

// EnforcesAllRegexPatterns reports whether the last response came from a broker that also enforces
// the JSON Schema patterns which need backtracking.
func (c *Client) EnforcesAllRegexPatterns() bool { return c.allPatterns.Load() }

// NewWithTransport returns a client that reaches the registry through the given transport.
func NewWithTransport(send Transport) *Client {
	return (&Client{send: send}).WithCacheLimit(schema.MaxCacheBytes)
}

// ErrorCode returns the API's error code in err, such as state.CodeNoSubject, or 0.
func ErrorCode(err error) int {
	if e, ok := errors.AsType[*state.Error](err); ok {
		return e.Code
	}
	return 0
}

// call sends one call with a body, which may be nil, and decodes the response.
func call[A any](ctx context.Context, c *Client, method, uri string, body []byte) (resp A, err error) {
	a, err := c.send(ctx, kctlmsg.SchemaRegistryRequest{Method: method, URI: uri, Body: body})
	if err != nil {
		return resp, err
	}
	c.allPatterns.Store(a.AllPatterns)
	if a.Status/100 != 2 {
		return resp, rejectionError(a)
	}
	if err := json.Unmarshal(a.Body, &resp); err != nil {
		return resp, fmt.Errorf("the response is not from a schema registry: %w", err)
	}
	return resp, nil
}

func rejectionError(a kctlmsg.SchemaRegistryResponse) error {
	e := &state.Error{}
	if json.Unmarshal(a.Body, e) != nil || e.Code == 0 || e.Message == "" {
		e.Code, e.Message = a.Status, fmt.Sprintf("the registry returned %d %s", a.Status, http.StatusText(a.Status))
	}
	f := &operr.Error{Err: e}
	switch {
	case a.Status == http.StatusUnauthorized || a.Status == http.StatusForbidden:
		f.Err = deniedError{e}
	case e.Code == state.CodeSubjectNotDeleted || e.Code == state.CodeVersionNotDeleted ||
		e.Code == state.CodeNotPermitted || e.Code == state.CodeReferenced || e.Code == state.CodeIncompatible:
		f.Kind = operr.KindPrecondition
	case a.Status == http.StatusNotFound:
		f.Kind = operr.KindNotFound
	case a.Status/100 == 4:
		f.Kind = operr.KindInvalid
	case e.Code == state.CodeNoLeader:
		f.Kind = operr.KindTimeout
	}
	return f
}

// deniedError is a registry error that matches operr.ErrDenied.
type deniedError struct{ cause *state.Error }

func (d deniedError) Error() string   { return d.cause.Message }
func (d deniedError) Unwrap() []error { return []error{d.cause, operr.ErrDenied} }

// escape encodes a subject for a URL's path. Proxies must not take a subject such as ".." for a
// relative path.
func escape(subject string) string {
	if strings.Trim(subject, ".") == "" {
		return strings.ReplaceAll(subject, ".", "%2E")
	}
	return url.PathEscape(subject)
}

func subjectPath(subject string) string { return "/subjects/" + escape(subject) }

func versionPath(subject string, version int32) string {
	if version == state.LatestVersion {
		return subjectPath(subject) + "/versions/latest"
	}
	return subjectPath(subject) + "/versions/" + strconv.Itoa(int(version))
}

func settingPath(root, subject string) string {
	return strings.TrimSuffix(root+"/"+escape(subject), "/")
}

func flag(name string, on bool) string { return "?" + name + "=" + strconv.FormatBool(on) }

func filterQuery(f state.Filter) string {
	return flag("deleted", f.Deleted) + "&deletedOnly=" + strconv.FormatBool(f.DeletedOnly) +
		"&latestOnly=" + strconv.FormatBool(f.LatestOnly) + "&subjectPrefix=" + url.QueryEscape(f.Prefix)
}

// withDefaultType fills in the type, which other registries leave out for Avro.
func withDefaultType(v state.Version, err error) (state.Version, error) {
	if v.Type == "" && v.Text != "" {
		v.Type = schema.Avro
	}
	return v, err
}

// Subjects lists the subjects that the user may describe. The prefix state.AllContexts gives all.
func (c *Client) Subjects(ctx context.Context, f state.Filter) ([]string, error) {
	return call[[]string](ctx, c, http.MethodGet, "/subjects"+filterQuery(f), nil)
}

// Schemas lists the versions of those subjects, with their texts.
func (c *Client) Schemas(ctx context.Context, f state.Filter) ([]state.Version, error) {
	all, err := call[[]state.Version](ctx, c, http.MethodGet, "/schemas"+filterQuery(f), nil)
	for i := range all {
		all[i], _ = withDefaultType(all[i], nil) // it returns the error that it gets
	}
	return all, err
}

// Versions lists the numbers of a subject's versions.
func (c *Client) Versions(ctx context.Context, subject string, deleted bool) ([]int32, error) {
	return call[[]int32](ctx, c, http.MethodGet, subjectPath(subject)+"/versions"+flag("deleted", deleted), nil)
}

// Version returns a version of a subject, or with state.LatestVersion its last one.
func (c *Client) Version(ctx context.Context, subject string, n int32, deleted bool) (state.Version, error) {
	v, err := call[state.Version](ctx, c, http.MethodGet, versionPath(subject, n)+flag("deleted", deleted), nil)
	if err != nil {
		return v, err
	}
	return c.rejectOtherContext(ctx, subject, v, deleted)
}

// rejectOtherContext rejects a version that the registry has found by searching other contexts, but
// accepts one to which an alias or the registry's URL leads. It distinguishes the two by listing
// the subject's versions, a request that never searches other contexts.
func (c *Client) rejectOtherContext(ctx context.Context, subject string, v state.Version,
	deleted bool,
) (state.Version, error) {
	if ContextOf(v.Subject) != ContextOf(subject) {
		if _, err := c.Versions(ctx, subject, deleted); err != nil {
			return state.Version{}, err
		}
	}
	return withDefaultType(v, nil)
}

// SchemaByID returns the schema with an id. hint is the subject under which the schema is expected,
// or "". Other registries may leave out the subject and the version.
func (c *Client) SchemaByID(ctx context.Context, id int32, hint string) (state.Version, error) {
	uri := "/schemas/ids/" + strconv.Itoa(int(id))
	if hint != "" {
		uri += "?subject=" + url.QueryEscape(hint)
	}
	v, err := withDefaultType(call[state.Version](ctx, c, http.MethodGet, uri, nil))
	v.ID = id
	return v, err
}

// SchemaByGUID returns the schema of a GUID, as schema.FormatGUID prints it.
func (c *Client) SchemaByGUID(ctx context.Context, guid string) (state.Version, error) {
	return withDefaultType(call[state.Version](ctx, c, http.MethodGet, "/schemas/guids/"+escape(guid), nil))
}

// Register adds v.Schema to v.Subject, unless the subject already has that schema. v.ID and
// v.Version are for IMPORT mode. Other registries may respond with the id alone.
func (c *Client) Register(ctx context.Context, v state.Version, normalize bool) (state.Version, error) {
	body := state.EncodeJSON(state.Version{ID: v.ID, Version: v.Version, Schema: v.Schema})
	uri := subjectPath(v.Subject) + "/versions" + normalizeQuery(normalize)
	return withDefaultType(call[state.Version](ctx, c, http.MethodPost, uri, body))
}

// Lookup returns the version under which a subject has the given schema. It ignores deleted
// versions.
func (c *Client) Lookup(ctx context.Context, subject string, s state.Schema, normalize bool) (state.Version, error) {
	uri := subjectPath(subject) + normalizeQuery(normalize)
	v, err := call[state.Version](ctx, c, http.MethodPost, uri, state.EncodeJSON(s))
	if err != nil {
		return v, err
	}
	return c.rejectOtherContext(ctx, subject, v, false)
}

// normalizeQuery returns the query that asks for normalization if on is true. Otherwise the
// subject's settings decide.
func normalizeQuery(on bool) string {
	if on {
		return flag("normalize", true)
	}
	return ""
}

// TestCompatibility tests a schema's compatibility with one version of a subject. For version 0, it
// makes the same tests as a registration would.
func (c *Client) TestCompatibility(ctx context.Context, subject string, n int32, s state.Schema) (routes.CompatibilityResponse, error) {
	path := subjectPath(subject) + "/versions"
	if n != 0 {
		path = versionPath(subject, n)
	}
	return call[routes.CompatibilityResponse](ctx, c, http.MethodPost, "/compatibility"+path+flag("verbose", true), state.EncodeJSON(s))
}

// Delete deletes one version, or for version 0 the subject. It returns the deleted versions.
func (c *Client) Delete(ctx context.Context, subject string, n int32, permanent bool) ([]int32, error) {
	if n == 0 {
		return call[[]int32](ctx, c, http.MethodDelete, subjectPath(subject)+flag("permanent", permanent), nil)
	}
	n, err := call[int32](ctx, c, http.MethodDelete, versionPath(subject, n)+flag("permanent", permanent), nil)
	if err != nil {
		return nil, err
	}
	return []int32{n}, nil
}

// Config returns a subject's own settings or, if the parameter inherited is true, its effective
// settings.
func (c *Client) Config(ctx context.Context, subject string, inherited bool) (state.Config, error) {
	uri := settingPath("/config", subject) + flag("defaultToGlobal", inherited)
	return call[state.Config](ctx, c, http.MethodGet, uri, nil)
}

// SetConfig sets the fields that are not zero.
func (c *Client) SetConfig(ctx context.Context, subject string, set state.Config) error {
	update := routes.ConfigUpdate{Compatibility: set.Level, Config: set}
	update.Level = ""
	_, err := call[json.RawMessage](ctx, c, http.MethodPut, settingPath("/config", subject), state.EncodeJSON(update))
	return err
}

// DeleteConfig removes a subject's own settings.
func (c *Client) DeleteConfig(ctx context.Context, subject string) error {
	_, err := call[json.RawMessage](ctx, c, http.MethodDelete, settingPath("/config", subject), nil)
	return err
}

// Mode returns a subject's own mode or, if the parameter inherited is true, its effective mode.
func (c *Client) Mode(ctx context.Context, subject string, inherited bool) (state.Mode, error) {
	uri := settingPath("/mode", subject) + flag("defaultToGlobal", inherited)
	a, err := call[routes.ModeBody](ctx, c, http.MethodGet, uri, nil)
	return a.Mode, err
}

// SetMode sets a subject's mode, or removes it if the mode is "". The parameter force allows IMPORT
// although the subject has versions that are not deleted.
func (c *Client) SetMode(ctx context.Context, subject string, mode state.Mode, force bool) error {
	method, body := http.MethodPut, state.EncodeJSON(routes.ModeBody{Mode: mode})
	if mode == "" {
		method, body = http.MethodDelete, nil
	}
	_, err := call[json.RawMessage](ctx, c, method, settingPath("/mode", subject)+flag("force", force), body)
	return err
}

// DescribeRegistryTopic describes the registry's topic. Only Karst's registry supports this method
// and SetTopicOwned.
func (c *Client) DescribeRegistryTopic(ctx context.Context) (kctlmsg.RegistryTopic, error) {
	return call[kctlmsg.RegistryTopic](ctx, c, http.MethodGet, kctlmsg.RegistryTopicPath, nil)
}

// SetTopicOwned makes the built-in registry the owner of its topic, or releases the topic if owned
// is false.
func (c *Client) SetTopicOwned(ctx context.Context, owned, dryRun bool) (kctlmsg.RegistryTopic, error) {
	method := http.MethodDelete
	if owned {
		method = http.MethodPost
	}
	return call[kctlmsg.RegistryTopic](ctx, c, method, kctlmsg.RegistryTopicPath+flag("dryRun", dryRun), nil)
}
