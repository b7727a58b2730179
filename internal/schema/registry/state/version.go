package state

import (
	"cmp"
	"crypto/md5"
	"encoding/binary"
	"maps"
	"slices"
	"strconv"

	"github.com/karstlog/karst/internal/schema"
)

// LatestVersion is the version number that selects a subject's highest version.
const LatestVersion = -1

// Version is one version of a subject, as the API returns it. It is also the body of a
// registration, which has an ID only in IMPORT mode. Its slices and maps are shared and must not be
// modified.
type Version struct {
	Subject string `json:"subject,omitempty"`
	Version int32  `json:"version,omitempty"`
	ID      int32  `json:"id,omitempty"`
	GUID    string `json:"guid,omitempty"`
	Schema
	Deleted bool `json:"deleted,omitempty"`
	// Warnings is set in the response to a registration. It lists unenforced rules and message
	// index mismatches.
	Warnings []string `json:"warnings,omitempty"`
}

// QualifiedReferences returns the references with the contexts of their subjects.
func (v Version) QualifiedReferences() []schema.Reference { return qualified(v.Subject, v.References) }

// Schema is the content that a schema id identifies. The fields are in the order of the stored
// record.
type Schema struct {
	Type       schema.Type        `json:"schemaType,omitempty"`
	References []schema.Reference `json:"references,omitempty"`
	Metadata   *Metadata          `json:"metadata,omitempty"`
	RuleSet    *RuleSet           `json:"ruleSet,omitempty"`
	Text       string             `json:"schema"`
}

// Metadata is what users attach to a schema.
type Metadata struct {
	Tags       map[string][]string `json:"tags,omitempty"`
	Properties map[string]string   `json:"properties,omitempty"`
	Sensitive  []string            `json:"sensitive,omitempty"`
}

// RuleSet holds the rules of a data contract. The registry stores them, and clients run them.
type RuleSet struct {
	Migration []Rule `json:"migrationRules,omitempty"`
	Domain    []Rule `json:"domainRules,omitempty"`
	Encoding  []Rule `json:"encodingRules,omitempty"`
	EnableAt  string `json:"enableAt,omitempty"`
}

func (rs *RuleSet) hasType(name string) bool {
	return rs != nil &&
		slices.ContainsFunc(slices.Concat(rs.Migration, rs.Domain, rs.Encoding), func(r Rule) bool { return r.Type == name })
}

// Rule is one rule of a RuleSet.
type Rule struct {
	Name      string            `json:"name,omitempty"`
	Doc       string            `json:"doc,omitempty"`
	Kind      string            `json:"kind,omitempty"`
	Mode      string            `json:"mode,omitempty"`
	Type      string            `json:"type,omitempty"`
	Tags      []string          `json:"tags,omitempty"`
	Params    map[string]string `json:"params,omitempty"`
	Expr      string            `json:"expr,omitempty"`
	OnSuccess string            `json:"onSuccess,omitempty"`
	OnFailure string            `json:"onFailure,omitempty"`
	Disabled  bool              `json:"disabled"`
}

// guid returns the MD5 sum that Confluent's registry computes for a schema. Records carry it in
// headers, so it must be the same in every registry. Its input has no separators and omits the
// type, so two schemas with the same GUID need not be equal.
func (s Schema) guid() [16]byte {
	b := append(make([]byte, 0, 4<<10), s.Text...) // on the stack, if it fits
	for _, r := range s.References {
		b = binary.BigEndian.AppendUint32(appendAll(b, r.Name, r.Subject), uint32(r.Version))
	}
	if m := s.Metadata; m != nil {
		b = append(b, 1)
		for _, path := range slices.Sorted(maps.Keys(m.Tags)) {
			b = appendSet(append(b, path...), m.Tags[path])
		}
		b = appendSet(appendMap(b, m.Properties), m.Sensitive)
	}
	if rs := s.RuleSet; rs != nil {
		b = append(b, 1)
		for _, r := range slices.Concat(rs.Migration, rs.Domain, rs.Encoding) {
			b = appendSet(appendAll(b, r.Name, r.Doc, r.Kind, r.Mode, r.Type), r.Tags)
			b = appendAll(appendMap(b, r.Params), r.Expr, r.OnSuccess, r.OnFailure)
			if r.Disabled {
				b = append(b, 1)
			}
		}
	}
	return md5.Sum(b)
}

// attachedBytes is the size of the references, the metadata and the rules.
func (s Schema) attachedBytes() int {
	s.Type, s.Text = "", ""
	if s.References == nil && s.Metadata == nil && s.RuleSet == nil {
		return 0
	}
	return len(EncodeJSON(s))
}

// equal reports whether two schemas would be stored identically.
func (s Schema) equal(o Schema) bool {
	return s.Type == o.Type && s.Text == o.Text && slices.Equal(s.References, o.References) &&
		s.Metadata.canonical() == o.Metadata.canonical() && s.RuleSet.canonical() == o.RuleSet.canonical()
}

// canonical returns a text that is equal for equal metadata, treating tags as sets. It is "{}" if
// there is no metadata.
func (m *Metadata) canonical() string {
	if m == nil {
		return "{}"
	}
	c := Metadata{Tags: map[string][]string{}, Properties: m.Properties, Sensitive: sortedUnique(m.Sensitive)}
	for path, tags := range m.Tags {
		c.Tags[path] = sortedUnique(tags)
	}
	return string(EncodeJSON(c))
}

// canonical returns a text that is equal for equal rule sets. It is "{}" if there is no rule set.
func (rs *RuleSet) canonical() string {
	if rs == nil {
		return "{}"
	}
	c := *rs
	for _, rules := range []*[]Rule{&c.Migration, &c.Domain, &c.Encoding} {
		*rules = slices.Clone(*rules)
		for i, r := range *rules {
			(*rules)[i].Tags = sortedUnique(r.Tags)
			(*rules)[i].Kind, (*rules)[i].Mode = cmp.Or(r.Kind, "TRANSFORM"), cmp.Or(r.Mode, "WRITEREAD")
		}
	}
	return string(EncodeJSON(c))
}

func sortedUnique(texts []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(texts)))
}

func appendSet(b []byte, texts []string) []byte { return appendAll(b, sortedUnique(texts)...) }

func appendMap(b []byte, m map[string]string) []byte {
	for _, k := range slices.Sorted(maps.Keys(m)) {
		b = appendAll(b, k, m[k])
	}
	return b
}

func appendAll(b []byte, texts ...string) []byte {
	for _, t := range texts {
		b = append(b, t...)
	}
	return b
}

// versionProperty is the metadata property that holds a version's own number, as in Confluent's
// registry. It makes a schema that is registered again get a new id.
const versionProperty = "confluent:version"

func versionText(version int32) string { return strconv.Itoa(int(version)) }

// withVersionProperty returns a copy of m, which may be nil, with versionProperty set to version.
// "" removes the property.
func (m *Metadata) withVersionProperty(version string) *Metadata {
	c, properties := *cmp.Or(m, &Metadata{}), map[string]string{}
	maps.Copy(properties, c.Properties)
	properties[versionProperty] = version
	if version == "" {
		delete(properties, versionProperty)
	}
	c.Properties = properties
	return &c
}

// matchesMetadata reports whether e has the candidate's metadata. versionProperty may be missing
// from either.
func (c *candidate) matchesMetadata(e *entry) bool {
	number := ""
	if c.property(versionProperty) != "" {
		number = cmp.Or(e.property(versionProperty), versionText(e.version))
	}
	return c.metadata == e.Metadata.canonical() || c.metadata == e.Metadata.withVersionProperty(number).canonical()
}
