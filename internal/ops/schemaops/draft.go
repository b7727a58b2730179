package schemaops

import (
	"cmp"
	"context"
	"encoding/json"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/formats"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/util/textfile"
)

// SchemaDraft is a schema as a user submits it.
type SchemaDraft struct {
	Subject string
	// Text is the schema, or a saved response of the API or of `kctl schema get -o json`.
	Text string
	File string // the name of the file that Text came from, if any
	// Type may be empty. It is then inferred from the file name, the text or the latest version, in
	// that order.
	Type       string
	References []string // NAME=SUBJECT[:VERSION]
}

// ParseVersion reads a version's number, or "latest". Empty text gives 0.
func ParseVersion(text string) (int32, error) {
	if text == "latest" {
		return state.LatestVersion, nil
	}
	n, err := strconv.ParseUint(text, 10, 31)
	if text != "" && (err != nil || n == 0) {
		return 0, operr.Invalidf("invalid version %.40q: expected a positive number or latest", text)
	}
	return int32(n), nil
}

// FormatReference formats a reference for SchemaDraft.References.
func FormatReference(r schema.Reference) string {
	return r.Name + "=" + r.Subject + ":" + strconv.Itoa(int(r.Version))
}

func parseReference(text string) (schema.Reference, error) {
	name, subject, _ := strings.Cut(strings.TrimSpace(text), "=")
	r := schema.Reference{Name: name, Subject: subject, Version: state.LatestVersion}
	if colon := strings.LastIndexByte(subject, ':'); colon >= 0 {
		if n, err := ParseVersion(subject[colon+1:]); err == nil && n != 0 {
			r.Subject, r.Version = subject[:colon], n
		}
	}
	if r.Name == "" || r.Subject == "" {
		return r, operr.Invalidf("invalid reference %.100q: expected NAME=SUBJECT or NAME=SUBJECT:VERSION", text)
	}
	return r, nil
}

// unwrapSavedResponse returns the schema inside a saved response of the API, or else the text
// itself. If such a response were mistaken for a JSON Schema, it would accept every record.
func unwrapSavedResponse(text string) state.Schema {
	var saved struct {
		state.Schema
		KctlType    schema.Type     `json:"schema_type"`
		KctlRuleSet *state.RuleSet  `json:"rule_set"`
		OwnType     json.RawMessage `json:"type"`
	}
	if json.Unmarshal([]byte(text), &saved) != nil || saved.Text == "" || saved.OwnType != nil ||
		formats.DetectType(text) != "" {
		return state.Schema{Text: text}
	}
	saved.Type, saved.RuleSet = cmp.Or(saved.Type, saved.KctlType, schema.Avro), cmp.Or(saved.RuleSet, saved.KctlRuleSet)
	return saved.Schema
}

// ResolveDraft returns the schema of a draft, with its type and references.
func (c *Client) ResolveDraft(ctx context.Context, d SchemaDraft) (s state.Schema, err error) {
	if !utf8.ValidString(d.Text) { // JSON encoding would replace the invalid bytes
		return s, operr.Invalidf("%v", textfile.ErrNotUTF8)
	}
	if s = unwrapSavedResponse(strings.ReplaceAll(d.Text, "\r\n", "\n")); strings.TrimSpace(s.Text) == "" {
		return s, operr.Invalidf("the schema is empty")
	}
	if err := schema.CheckSize(s.Text); err != nil {
		return s, operr.Invalidf("%v", err)
	}
	for _, text := range d.References {
		r, err := parseReference(text)
		if err != nil {
			return s, err
		}
		others := slices.DeleteFunc(s.References, func(saved schema.Reference) bool { return saved.Name == r.Name })
		s.References = append(others, r)
	}
	byName := map[string]schema.Type{".avsc": schema.Avro, ".proto": schema.Protobuf}[strings.ToLower(path.Ext(d.File))]
	if known := cmp.Or(schema.Type(d.Type), s.Type, byName, formats.DetectType(s.Text)); known != "" {
		if s.Type, err = schema.ParseType(string(known)); err != nil {
			return s, operr.Invalidf("%v", err)
		}
		return s, nil
	}
	latest, err := c.Version(ctx, d.Subject, state.LatestVersion, false)
	s.Type = latest.Type
	if ErrorCode(err) == state.CodeNoSubject {
		err = &operr.Error{
			Kind: operr.KindInvalid, Text: "cannot detect the schema type",
			Advice: "add --type avro, --type protobuf or --type json",
		}
	}
	return s, err
}

// CompatibilityResult is the result of a compatibility check.
type CompatibilityResult struct {
	Reasons []string // why the schema is not compatible; empty if it is
	// Text states the result in a sentence. It also mentions if there was nothing to compare with,
	// because a misspelt subject would otherwise pass unnoticed.
	Text string
	// Warnings describe the changes that are compatible, but may still alter or reject data.
	Warnings []string
}

// Err is nil for a compatible schema.
func (v CompatibilityResult) Err() error {
	if len(v.Reasons) == 0 {
		return nil
	}
	return &operr.Error{Kind: operr.KindPrecondition, Text: v.Text}
}

// CheckCompatibility tests a schema's compatibility with one version of a subject. For version 0,
// it makes the same tests as a registration would.
func (c *Client) CheckCompatibility(ctx context.Context, subject string, version int32, s state.Schema) (CompatibilityResult, error) {
	resp, err := c.TestCompatibility(ctx, subject, version, s)
	if err != nil {
		return CompatibilityResult{}, err
	}
	config, err := c.Config(ctx, subject, true)
	if err != nil {
		return CompatibilityResult{}, err
	}
	under := subject + " (compatibility level " + string(config.Level) + ")"
	if version > 0 {
		under = "version " + strconv.Itoa(int(version)) + " of " + under
	}
	if !resp.IsCompatible {
		if len(resp.Messages) == 0 {
			resp.Messages = []string{"the registry did not give a reason"}
		}
		return CompatibilityResult{Reasons: resp.Messages, Text: "the schema is not compatible with " + under}, nil
	}
	switch _, err := c.Versions(ctx, subject, false); {
	case ErrorCode(err) == state.CodeNoSubject:
		return CompatibilityResult{Text: "the schema is valid; " + subject + " has no versions to compare it with"}, nil
	case err != nil:
		return CompatibilityResult{}, err
	case config.Level == "NONE":
		return CompatibilityResult{Text: "the schema is valid; compatibility is not checked for " + under}, nil
	}
	return CompatibilityResult{Text: "the schema is compatible with " + under, Warnings: resp.Warnings}, nil
}

// FindExistingVersion returns the version under which a subject has the given schema, if there is
// one that is not deleted.
func (c *Client) FindExistingVersion(ctx context.Context, v state.Version, normalize bool) (state.Version, bool, error) {
	found, err := c.Lookup(ctx, v.Subject, v.Schema, normalize)
	if code := ErrorCode(err); code == state.CodeNoSubject || code == state.CodeNoSchema {
		return found, false, nil
	}
	return found, err == nil, err
}

// RegisterIfAbsent registers a schema as Register does. It also reports whether the version is new,
// and always returns the version's number.
func (c *Client) RegisterIfAbsent(ctx context.Context, v state.Version, normalize bool) (_ state.Version, isNew bool, _ error) {
	before, existed, err := c.FindExistingVersion(ctx, v, normalize)
	if err != nil {
		return v, false, err
	}
	made, err := c.Register(ctx, v, normalize)
	if err == nil && made.Version == 0 {
		made, err = c.Lookup(ctx, v.Subject, v.Schema, normalize)
	}
	made.Subject, made.Type = cmp.Or(made.Subject, v.Subject), v.Type
	return made, !existed || made.ID != before.ID || made.Version != before.Version, err
}
