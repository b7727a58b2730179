package state

import (
	"crypto/sha256"
	"errors"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/formats"
)

// parsed is the outcome of parsing a stored version.
type parsed struct {
	schema schema.Schema
	err    error
	bytes  int
}

// Parse returns the parsed schema of a stored version, with its references resolved, and an
// estimate of its memory use. It uses the cache if possible. The subject must come from a Version
// or from FindByFrame.
func (s *State) Parse(subject string, version int32) (_ schema.Schema, bytes int, _ error) {
	e := find(s.versions(subject, true), version)
	if e == nil {
		return nil, 0, noVersion(subject, version)
	}
	p := s.load(e)
	return p.schema, p.bytes, p.err
}

// FormatSchema returns the text of a version in the given form.
func (s *State) FormatSchema(v Version, form schema.TextForm) (string, error) {
	// The version may have been deleted since the query returned it.
	e := find(s.versions(v.Subject, true), v.Version)
	if e == nil || !e.equal(v.Schema) {
		e = &entry{Schema: v.Schema, subject: v.Subject, version: v.Version}
	}
	p, err := s.parse(e)
	if err != nil {
		return "", err
	}
	return p.Text(form), nil
}

func (s *State) parse(e *entry) (schema.Schema, error) {
	p := s.load(e)
	return p.schema, p.err
}

func (s *State) load(e *entry) *parsed {
	if p, ok := s.cache.Get(e); ok {
		return p
	}
	unusable := func(err error) error {
		return Errorf(CodeInvalidSchema, "Version %d of subject '%s' cannot be parsed: %v", e.version, e.subject, err)
	}
	source, err := s.source(e.subject, e.Schema)
	if err != nil {
		return &parsed{err: unusable(err)} // not cached: the reference may yet arrive
	}
	p := &parsed{bytes: source.EstimateParsedSize()}
	if p.schema, err = formats.Parse(source); err != nil {
		p.err = unusable(err)
	}
	s.cache.Put(e, p, p.bytes)
	return p
}

// source collects what the parser needs for a schema of a subject.
func (s *State) source(subject string, sch Schema) (schema.Source, error) {
	imports, err := schema.ResolveReferences(qualified(subject, sch.References),
		func(r schema.Reference) (string, []schema.Reference, error) {
			e := find(s.versions(r.Subject, true), r.Version)
			if e == nil {
				return "", nil, errors.New("the version does not exist")
			}
			return e.Text, qualified(e.subject, e.References), nil
		})
	return schema.Source{Type: sch.Type, Text: sch.Text, Imports: imports}, err
}

// qualified returns the references of a subject's schema with their contexts.
func qualified(subject string, references []schema.Reference) []schema.Reference {
	list := make([]schema.Reference, len(references))
	for i, r := range references {
		r.Subject = referencedKey(subject, r).Subject
		list[i] = r
	}
	return list
}

// keyForm selects the printed form of a schema from which a comparison key (schema.Schema.Key) is
// computed.
type keyForm int

const (
	plainKey keyForm = iota
	normalizedKey
	expandedKey           // Avro with its references inlined
	expandedNormalizedKey // the same, normalized
	keyForms
)

func digest(p schema.Schema, normalize bool) [sha256.Size]byte {
	return sha256.Sum256([]byte(p.Key(normalize)))
}

// hasKey reports whether the comparison key of a stored version has the digest want. The version
// caches its digest, so a search among many versions parses each only once. A version that cannot
// be parsed matches nothing.
func (s *State) hasKey(e *entry, form keyForm, want [sha256.Size]byte) bool {
	if d := e.keys[form].Load(); d != nil {
		return *d == want
	}
	p, err := s.parse(e)
	if err == nil && form >= expandedKey {
		p, err = formats.Parse(schema.Source{Type: e.Type, Text: p.Text(schema.TextFormResolved)})
	}
	if err != nil {
		return false
	}
	d := digest(p, form == normalizedKey || form == expandedNormalizedKey)
	e.keys[form].Store(&d)
	return d == want
}
