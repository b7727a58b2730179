package state

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/formats"
)

// checkSubmitted runs the checks on a submitted schema that need no parser. It returns the schema
// with its type set, and with references to the latest version resolved to version numbers.
func (v UserView) checkSubmitted(subject string, s Schema) (Schema, error) {
	var err error
	if s.Type, err = schema.ParseType(string(s.Type)); err != nil {
		return s, invalidSchemaError(err)
	}
	if strings.TrimSpace(s.Text) == "" {
		return s, invalidSchemaError(errors.New(`the field "schema" is empty or missing`))
	}
	if err := schema.CheckSize(s.Text); err != nil {
		return s, invalidSchemaError(err)
	}
	if len(s.References) > schema.MaxReferences {
		return s, Errorf(CodeInvalidSchema, "Invalid schema: more than %d references", schema.MaxReferences)
	}
	if s.attachedBytes() > schema.MaxBytes {
		return s, Errorf(CodeTooLarge, "Invalid schema: its references, metadata and rules are larger than %d bytes",
			schema.MaxBytes)
	}
	s.References = slices.Clone(s.References)
	for i, r := range s.References {
		e, err := v.version(referencedKey(subject, r).Subject, r.Version, true)
		if err != nil && AsError(err).Code == CodeDenied {
			return s, err
		} else if err != nil {
			return s, Errorf(CodeInvalidSchema, "Invalid schema: reference %.200q: %v", r.Name, err)
		}
		s.References[i].Version = e.version
	}
	return s, nil
}

// candidate is a submitted schema that is being compared with stored ones. It is parsed on demand.
type candidate struct {
	Schema
	state     *State
	subject   string
	normalize bool
	parsed    schema.Schema
	// metadata and rules are the candidate's canonical forms, computed once because many versions
	// are compared with them.
	metadata, rules string
}

func (s *State) candidate(subject string, sch Schema, normalize bool) *candidate {
	if configured := s.config(subject).Normalize; configured != nil && *configured {
		normalize = true
	}
	return &candidate{
		Schema: sch, state: s, subject: subject, normalize: normalize,
		metadata: sch.Metadata.canonical(), rules: sch.RuleSet.canonical(),
	}
}

// parse parses the schema and sets Text to the text to store. With isNew it also rejects errors
// that are tolerated in stored schemas.
func (c *candidate) parse(isNew bool) error {
	if c.parsed != nil {
		return nil
	}
	source, err := c.state.source(c.subject, c.Schema)
	if err != nil {
		return invalidSchemaError(err)
	}
	parse := formats.Parse
	if isNew {
		parse = c.parseNew
	}
	parsed, err := parse(source)
	if err != nil {
		return invalidSchemaError(err)
	}
	form := schema.TextFormStored
	if c.normalize {
		form = schema.TextFormNormalized
	}
	c.parsed, c.Text = parsed, parsed.Text(form)
	return nil
}

// findMatch returns the version in the list that has the same schema as the candidate, or nil. It
// prefers an identical text, and then the newest version. A serializer sends no metadata and no
// rules, so if no version is exactly equal, absent metadata and rules act as wildcards.
func (c *candidate) findMatch(versions []*entry) (*entry, error) {
	versions = filter(versions, func(e *entry) bool {
		return e.Type == c.Type && (c.Metadata == nil || c.matchesMetadata(e)) &&
			(c.RuleSet == nil || c.rules == e.RuleSet.canonical())
	})
	slices.Reverse(versions)
	sameText := func() *entry {
		same := filter(versions, func(e *entry) bool { return e.Text == c.Text && c.sameReferences(e) })
		if i := slices.IndexFunc(same, c.sameMetadataAndRules); i >= 0 {
			return same[i]
		}
		return first(same)
	}
	if e := sameText(); e != nil && !c.normalize {
		return e, nil
	}
	if err := c.parse(false); err != nil {
		return nil, err
	}
	if e := sameText(); e != nil {
		return e, nil
	}
	form, expanded := plainKey, expandedKey
	if c.normalize {
		form, expanded = normalizedKey, expandedNormalizedKey
	}
	if finder, ok := c.parsed.(schema.EquivalenceFinder); ok {
		return c.closestMatch(finder, filter(versions, c.sameReferences), form), nil
	}
	want := digest(c.parsed, c.normalize)
	for _, e := range versions {
		if c.sameReferences(e) && c.state.hasKey(e, form, want) {
			return e, nil
		}
		// Java's serializer sends the schema of a generated class with its references inlined.
		if c.Type == schema.Avro && len(c.References) == 0 && len(e.References) > 0 && c.state.hasKey(e, expanded, want) {
			return e, nil
		}
	}
	return nil, nil
}

// closestMatch returns the version that matches one of the finder's lookup keys, or nil. Another
// registry may have assigned separate ids to several equivalent texts, and their producers must
// keep those ids. The closest text therefore wins, and then the newest version.
func (c *candidate) closestMatch(finder schema.EquivalenceFinder, versions []*entry, form keyForm) *entry {
	wanted := c.digests()
	versions = filter(versions, func(e *entry) bool {
		return slices.ContainsFunc(wanted, func(d [sha256.Size]byte) bool { return c.state.hasKey(e, form, d) })
	})
	if len(versions) < 2 {
		return first(versions)
	}
	var texts []string
	for _, e := range versions {
		texts = append(texts, e.Text)
	}
	return versions[finder.ClosestText(texts, c.normalize)]
}

// digests returns the digests of the candidate's lookup keys, starting with the key of its own
// text.
func (c *candidate) digests() (list [][sha256.Size]byte) {
	finder, ok := c.parsed.(schema.EquivalenceFinder)
	if !ok {
		return append(list, digest(c.parsed, c.normalize))
	}
	for _, key := range finder.LookupKeys(c.normalize) {
		list = append(list, sha256.Sum256([]byte(key)))
	}
	return list
}

func first(entries []*entry) *entry {
	if len(entries) == 0 {
		return nil
	}
	return entries[0]
}

func (c *candidate) sameMetadataAndRules(e *entry) bool {
	return c.metadata == e.Metadata.canonical() && c.rules == e.RuleSet.canonical()
}

// sameReferences reports whether the candidate and e have the same references, in any order.
func (c *candidate) sameReferences(e *entry) bool {
	sorted := func(subject string, references []schema.Reference) []schema.Reference {
		list := qualified(subject, references)
		slices.SortFunc(list, func(a, b schema.Reference) int { return cmp.Compare(a.Name, b.Name) })
		return list
	}
	return len(c.References) == len(e.References) &&
		slices.Equal(sorted(c.subject, c.References), sorted(e.subject, e.References))
}

// Lookup returns the version of a subject that is the same schema as s.
func (v UserView) Lookup(subject string, s Schema, normalize, deleted bool) (Version, error) {
	return v.inAnyContext(subject, func(v UserView, subject string) (Version, error) {
		return v.lookup(subject, v.State.versions(subject, deleted), s, normalize)
	})
}

func (v UserView) lookup(subject string, versions []*entry, s Schema, normalize bool) (Version, error) {
	none, missing := noSubject(subject), Errorf(CodeNoSchema, "Schema not found in subject '%s'", subject)
	if err := v.require(permissionFor(OperationDescribe, subject)); err != nil {
		versions, none, missing = filter(versions, v.mayRead), err, err
	}
	if len(versions) == 0 {
		return Version{}, none
	}
	s, err := v.checkSubmitted(subject, s)
	if err != nil {
		return Version{}, err
	}
	c := v.State.candidate(subject, s, normalize)
	e, err := c.findMatch(versions)
	if e == nil && err == nil && c.normalize && c.Type == schema.Avro {
		// Only the submitted schema is converted to the lossy form, so two stored schemas that
		// differ in a default remain distinct.
		s.Text = c.parsed.Text(schema.TextFormLossy)
		e, _ = v.State.candidate(subject, s, true).findMatch(versions) // the lossy form may be invalid
	}
	if e == nil {
		return Version{}, cmp.Or(err, missing)
	}
	return e.toVersion(), nil
}

// FindRegistered returns the live version that satisfies a registration without any change. That
// needs only the permission to read the subject, so producers that register their schema at startup
// work with a read-only registry.
func (v UserView) FindRegistered(c Change) (Version, bool) {
	v, c.Subject = v.followAlias(c.Subject)
	found, ok := v.findRegistered(c)
	return found, ok && v.State.gapRecords(c) == nil
}

func (v UserView) findRegistered(c Change) (Version, bool) {
	live, s := v.State.versions(c.Subject, false), v.State.submitted(c)
	if c.Version == 0 && c.amendsLatest() {
		c.Version = LatestVersion
	}
	lookUpIn := func(version int32) (Version, bool) {
		asked := find(live, version)
		versions := filter(live, func(e *entry) bool { return version == 0 || e == asked })
		found, err := v.lookup(c.Subject, versions, s, c.Normalize)
		return found, err == nil && (c.ID <= 0 || c.ID == found.ID)
	}
	found, ok := lookUpIn(c.Version)
	number := s.property(versionProperty)
	if next, _ := nextVersion(v.State.versions(c.Subject, true)); ok || number == "" || number == versionText(next) {
		return found, ok
	}
	// A wrong version number in the metadata is replaced when the schema is stored, and a retried
	// request must not add a version.
	s.Metadata = s.Metadata.withVersionProperty("")
	return lookUpIn(cmp.Or(c.Version, LatestVersion))
}
