package state

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/formats"
)

func (s *State) register(c Change) (ChangePlan, error) {
	if isContext(c.Subject) {
		return ChangePlan{}, Errorf(CodeInvalidSubject, "Invalid subject %q: the name is empty", c.Subject)
	}
	if err := checkName(c.Subject); err != nil {
		return ChangePlan{}, err
	}
	if c.Version < LatestVersion {
		return ChangePlan{}, Errorf(CodeInvalidVersion, "Invalid version %d: it must be the next version number or -1", c.Version)
	}
	if known, ok := (UserView{State: s}).findRegistered(c); ok {
		return ChangePlan{Result: ChangeResult{Version: known}}, nil
	}
	var err error
	if c.Schema, err = (UserView{State: s}).checkSubmitted(c.Subject, s.submitted(c)); err != nil {
		return ChangePlan{}, err
	}
	switch mode := s.mode(c.Subject); {
	case c.ID > 0 && (mode == ModeImport || mode == ModeReadWrite && c.Force):
		return s.importVersion(c)
	case mode == ModeImport:
		return ChangePlan{}, Errorf(CodeNotPermitted, "Subject '%s' is in IMPORT mode, so a schema id is required", c.Subject)
	case mode != ModeReadWrite:
		return ChangePlan{}, s.checkWritable(c.Subject)
	case c.ID > 0:
		return ChangePlan{}, Errorf(CodeNotPermitted, "Subject '%s' accepts an id only in IMPORT mode", c.Subject)
	}
	return s.addVersion(c)
}

// amendsLatest reports whether a registration has no schema text and only sets metadata or rules
// for the latest schema.
func (c Change) amendsLatest() bool {
	s := c.Schema
	return strings.TrimSpace(s.Text) == "" && len(s.References) == 0 && c.ID <= 0 &&
		(s.Metadata != nil || s.RuleSet != nil)
}

// submitted returns the schema of a registration, completed from the version that it amends.
func (s *State) submitted(c Change) Schema {
	e, sch := find(s.versions(c.Subject, false), LatestVersion), c.Schema
	if c.amendsLatest() && e != nil && (sch.Type == "" || strings.EqualFold(string(sch.Type), string(e.Type))) {
		sch.Type, sch.Text, sch.References = e.Type, e.Text, e.References
	}
	return sch
}

func (s *State) addVersion(c Change) (ChangePlan, error) {
	all := s.versions(c.Subject, true)
	live := visibleVersions(all, false)
	next, err := nextVersion(all)
	if err != nil {
		return ChangePlan{}, err
	}
	sch := c.Schema.inherit(find(live, LatestVersion))
	if c.Version != 0 || sch.property(versionProperty) != "" {
		sch.Metadata = sch.Metadata.withVersionProperty(versionText(next))
	}
	cand := s.candidate(c.Subject, sch, c.Normalize)
	if err := cmp.Or(s.checkNoDefaults(c.Subject), cand.checkNew()); err != nil {
		return ChangePlan{}, err
	}
	compat, err := cand.compare(live, false)
	if err != nil {
		return ChangePlan{}, err
	}
	if len(compat.Reasons) > 0 {
		return ChangePlan{}, Errorf(CodeIncompatible, "The schema is incompatible with an earlier schema for subject '%s': %s",
			c.Subject, strings.Join(compat.Reasons, "; "))
	}
	v := Version{Subject: c.Subject, Version: next, Schema: cand.Schema}
	if c.Version > 0 && c.Version != v.Version {
		return ChangePlan{}, Errorf(CodeInvalidSchema, "The next version of subject '%s' is %d, not %d",
			c.Subject, v.Version, c.Version)
	}
	if e := cand.findReusableID(all, c.SimilarIDs); e != nil {
		v.ID, v.Schema = e.id, e.Schema
	} else if v.ID = get(s, s.mu.highestIDs, contextOf(c.Subject)) + 1; v.ID < 0 {
		return ChangePlan{}, Errorf(CodeNotPermitted, "Context '%s' has run out of schema ids: %d is already in use",
			contextOf(c.Subject), math.MaxInt32)
	}
	d := s.decideNewVersion(v, c.Principal)
	replaced := filter(all, func(e *entry) bool {
		return e.id == v.ID && e.deleted.Load() && len(get(s, s.mu.referrers, e.key())) == 0
	})
	if len(replaced) > 0 {
		d.Records = append(d.Records, s.hardDeleteRecords(replaced, false)...)
	}
	return d, nil
}

// inherit returns s with the metadata and the rules of the latest version, if s has none of its
// own. Explicitly empty metadata or rules are not replaced.
func (s Schema) inherit(latest *entry) Schema {
	if latest != nil {
		s.Metadata, s.RuleSet = cmp.Or(s.Metadata, latest.Metadata), cmp.Or(s.RuleSet, latest.RuleSet)
	}
	if s.Metadata.canonical() == "{}" {
		s.Metadata = nil
	}
	if s.RuleSet.canonical() == "{}" {
		s.RuleSet = nil
	}
	return s
}

// checkNoDefaults rejects a new version if Confluent's registry would add default or override
// metadata or rules to it. Without them, clients might stop encrypting a field.
func (s *State) checkNoDefaults(subject string) error {
	if c := s.config(subject); cmp.Or(c.DefaultMetadata, c.OverrideMetadata, c.DefaultRuleSet, c.OverrideRuleSet) != nil {
		return Errorf(CodeNotPermitted, "Cannot register the schema: subject '%s' or its context has a setting that "+
			"Karst does not support (defaultMetadata, overrideMetadata, defaultRuleSet or overrideRuleSet). Move the "+
			"metadata and rules into the schema, then delete the setting", subject)
	}
	return nil
}

// checkNew parses a schema that is to become a new version.
func (c *candidate) checkNew() error {
	for _, r := range qualified(c.subject, c.References) {
		if find(c.state.versions(r.Subject, false), r.Version) == nil {
			return Errorf(CodeInvalidSchema, "Invalid schema: reference %.200q: version %d of subject '%s' is deleted",
				r.Name, r.Version, r.Subject)
		}
	}
	return c.parse(true)
}

// parseNew parses the source of a new version as strictly as the setting validateNewSchemas
// requires. If that is unset, the new version may keep the invalid defaults of the latest version.
func (c *candidate) parseNew(source schema.Source) (schema.Schema, error) {
	source.IsNew = true
	if source.Type != schema.Avro {
		return formats.Parse(source)
	}
	if validate := c.state.config(c.subject).Validate; validate != nil {
		source.Lax = !*validate
	} else if latest := find(c.state.versions(c.subject, false), LatestVersion); latest != nil {
		source.Previous = c.state.load(latest).schema
	}
	parsed, err := formats.Parse(source)
	if err != nil && !source.Lax {
		source.Lax = true
		if _, still := formats.Parse(source); still == nil {
			err = fmt.Errorf("%w; to accept this schema anyway, set validateNewSchemas to false "+
				"(`kctl schema config SUBJECT --validate-new-schemas=false`)", err)
		}
	}
	return parsed, err
}

func nextVersion(all []*entry) (int32, error) {
	latest := find(all, LatestVersion)
	switch {
	case latest == nil:
		return 1, nil
	case latest.version == math.MaxInt32:
		return 0, Errorf(CodeNotPermitted, "Subject '%s' has run out of version numbers: %d is already in use",
			latest.subject, latest.version)
	}
	return latest.version + 1, nil
}

// maxSimilarIDs bounds the schemas of other subjects that one registration parses.
const maxSimilarIDs = 100

// maybeEquivalentIDs returns the newest ids whose schemas may be equivalent to the schema being
// registered. Avro and JSON Schema are stored in a canonical form, so their GUID finds them.
// Protobuf is stored as given, so it is looked up by the name of its message. A subject that reuses
// an id also gets that id's text, comments included, so only ids that the user may already read
// count.
func (v UserView) maybeEquivalentIDs(c Change) (ids []int32) {
	if c.Schema.Type != schema.Protobuf {
		return nil
	}
	cand := v.State.candidate(c.Subject, c.Schema, false)
	if cand.parse(false) != nil { // PlanChange reports the error
		return nil
	}
	parts := strings.Split(cand.parsed.RecordName([]int{0}), ".")
	slices.Reverse(parts) // the message's own name is the most selective part
	for _, e := range v.State.versionsInScope(QualifySubject(contextOf(c.Subject), "")) {
		isMissing := func(part string) bool { return !strings.Contains(e.Text, part) }
		if e.Type == cand.Type && !slices.ContainsFunc(parts, isMissing) && cand.sameReferences(e) && v.mayRead(e) {
			ids = append(ids, e.id)
		}
	}
	ids = slices.Compact(slices.Sorted(slices.Values(ids)))
	return ids[max(0, len(ids)-maxSimilarIDs):]
}

// findReusableID returns a version in the context whose id the candidate can share, or nil. own
// holds the versions of the candidate's subject.
func (c *candidate) findReusableID(own []*entry, similarIDs []int32) *entry {
	s, context := c.state, contextOf(c.subject)
	usable := func(e *entry) bool {
		return contextOf(e.subject) == context && e.Type == c.Type && c.sameReferences(e) && c.sameMetadataAndRules(e) &&
			get(s, s.mu.ids, e.schemaID())[0].guid == e.guid
	}
	newestFirst := func(entries []*entry, keep func(*entry) bool) []*entry {
		entries = filter(entries, func(e *entry) bool { return keep(e) && usable(e) })
		slices.SortFunc(entries, func(a, b *entry) int { return cmp.Or(cmp.Compare(b.id, a.id), byName(a, b)) })
		return slices.CompactFunc(entries, func(a, b *entry) bool { return a.id == b.id })
	}
	sameText := func(e *entry) bool { return e.Text == c.Text }
	if same := append(newestFirst(own, sameText), newestFirst(get(s, s.mu.guids, c.guid()), sameText)...); len(same) > 0 {
		return same[0]
	}
	alike := newestFirst(own, func(e *entry) bool { return e.deleted.Load() })
	for _, id := range slices.Backward(similarIDs) {
		if e := first(filter(s.versionsWithID(schemaID{context, id}), usable)); e != nil {
			alike = append(alike, e)
		}
	}
	want := c.digests()[0]
	if i := slices.IndexFunc(alike, func(e *entry) bool { return s.hasKey(e, plainKey, want) }); i >= 0 {
		return alike[i]
	}
	return nil
}

// importVersion stores a schema under a given id. The text is stored unchanged, which preserves the
// GUID. It need not parse, because other registries have accepted schemas that Karst cannot read.
func (s *State) importVersion(c Change) (ChangePlan, error) {
	if c.Schema.Type != schema.Protobuf && !json.Valid([]byte(c.Schema.Text)) {
		return ChangePlan{}, invalidSchemaError(errors.New("cannot import the schema: it is not valid JSON"))
	}
	if e := first(s.versionsWithID(schemaID{contextOf(c.Subject), c.ID})); e != nil && !e.equal(c.Schema) {
		return ChangePlan{}, Errorf(CodeNotPermitted, "Id %d already belongs to another schema", c.ID)
	}
	all := s.versions(c.Subject, true)
	v := Version{Subject: c.Subject, Version: c.Version, ID: c.ID, Schema: c.Schema, Deleted: c.Deleted}
	if v.Version <= 0 {
		var err error
		if e := find(filter(visibleVersions(all, c.Deleted), func(e *entry) bool { return e.id == c.ID }), LatestVersion); e != nil {
			v.Version = e.version
		} else if v.Version, err = nextVersion(all); err != nil {
			return ChangePlan{}, err
		}
	}
	e := find(all, v.Version)
	switch {
	case e == nil:
		return s.decideNewVersion(v, c.Principal), nil
	case e.id != c.ID || !e.equal(c.Schema):
		return ChangePlan{}, Errorf(CodeNotPermitted, "Version %d of subject '%s' cannot be imported: it "+
			"already exists and contains the schema with id %d", e.version, c.Subject, e.id)
	}
	d := ChangePlan{Result: ChangeResult{Version: e.toVersion()}}
	if d.Result.Version.Deleted && !c.Deleted {
		d.Result.Version.Deleted = false
		d.Records = s.softDeleteRecords(e, false)
	}
	return d, nil
}

// decideNewVersion returns the records that store a new version.
func (s *State) decideNewVersion(v Version, principal string) ChangePlan {
	var d ChangePlan
	if context := contextOf(v.Subject); context != defaultContext && !get(s, s.mu.contexts, context) {
		k := key{Type: keyContext, Context: context}
		d.Records = []Record{{k.bytes(), EncodeJSON(contextValue{"default", context}), principal}}
	}
	if slices.Contains(get(s, s.mu.cleared, v.Subject), v.Version) {
		d.Records = append(d.Records, s.highestIDsRecord()) // the new record replaces one with another id
	}
	d.Records = append(d.Records, v.record(principal))
	v.GUID = schema.FormatGUID(v.guid())
	d.Result.Version = v
	return d
}
