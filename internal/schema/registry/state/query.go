package state

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/schema"
)

// Filter selects versions for a list.
type Filter struct {
	// Prefix is what the subjects must begin with. It matches in the default context, unless it
	// names another context or begins with AllContexts.
	Prefix      string
	Deleted     bool // also soft-deleted versions
	DeletedOnly bool
	LatestOnly  bool
	RuleType    string // only versions with a rule of this type
}

func (f Filter) apply(versions []*entry) []*entry {
	versions = visibleVersions(versions, f.Deleted || f.DeletedOnly)
	if f.DeletedOnly {
		versions = filter(versions, func(e *entry) bool { return e.deleted.Load() })
	}
	if f.LatestOnly && len(versions) > 0 {
		versions = versions[len(versions)-1:]
	}
	if f.RuleType != "" {
		versions = filter(versions, func(e *entry) bool { return e.RuleSet.hasType(f.RuleType) })
	}
	return versions
}

func byName(a, b *entry) int {
	return cmp.Or(cmp.Compare(a.subject, b.subject), cmp.Compare(a.version, b.version))
}

func toVersions(entries []*entry) []Version {
	list := make([]Version, len(entries))
	for i, e := range entries {
		list[i] = e.toVersion()
	}
	return list
}

func versionNumbers(entries []*entry) []int32 {
	list := make([]int32, len(entries))
	for i, e := range entries {
		list[i] = e.version
	}
	return list
}

// Subjects returns the sorted subjects that the user may describe. With DeletedOnly, they are those
// without a live version.
func (v UserView) Subjects(f Filter) []string {
	prefix, anywhere := strings.CutPrefix(f.Prefix, AllContexts)
	context, prefix := splitContext(prefix)
	list := []string{}
	for subject, versions := range cloneMap(v.State, v.State.mu.subjects) {
		c, name := splitContext(subject)
		if !strings.HasPrefix(name, prefix) || !anywhere && c != context {
			continue
		}
		live := slices.ContainsFunc(versions, func(e *entry) bool { return !e.deleted.Load() })
		if (f.DeletedOnly && !live || !f.DeletedOnly && (live || f.Deleted)) && v.mayDescribe(subject) {
			list = append(list, subject)
		}
	}
	slices.Sort(list)
	return list
}

// Schemas returns the versions of the subjects that the user may describe, sorted.
func (v UserView) Schemas(f Filter) []Version {
	var entries []*entry
	for _, subject := range v.Subjects(Filter{Prefix: f.Prefix, Deleted: true}) {
		entries = append(entries, f.apply(v.State.versions(subject, true))...)
	}
	return toVersions(entries)
}

// Contexts returns the default context and the others, sorted. It leaves out a context that has
// subjects if the user may describe none of them.
func (v UserView) Contexts() []string {
	shown := cloneMap(v.State, v.State.mu.contexts)
	subjects := cloneMap(v.State, v.State.mu.subjects)
	for subject := range subjects {
		shown[contextOf(subject)] = false
	}
	shown[defaultContext] = true
	for subject := range subjects {
		shown[contextOf(subject)] = shown[contextOf(subject)] || v.mayDescribe(subject)
	}
	maps.DeleteFunc(shown, func(_ string, show bool) bool { return !show })
	return slices.Sorted(maps.Keys(shown))
}

// subject returns the versions of a subject or its alias, if the user may describe it.
func (v UserView) subject(subject string, deleted bool) ([]*entry, error) {
	v, subject = v.followAlias(subject)
	if err := v.require(permissionFor(OperationDescribe, subject)); err != nil {
		return nil, err
	}
	if versions := v.State.versions(subject, deleted); len(versions) > 0 {
		return versions, nil
	}
	return nil, noSubject(subject)
}

// Versions returns the numbers of a subject's versions.
func (v UserView) Versions(subject string, f Filter) ([]int32, error) {
	versions, err := v.subject(subject, f.Deleted || f.DeletedOnly)
	return versionNumbers(f.apply(versions)), err
}

// VersionsDeletedAsNegative returns the numbers of all versions of a subject, the soft-deleted ones negated.
func (v UserView) VersionsDeletedAsNegative(subject string) ([]int32, error) {
	versions, err := v.subject(subject, true)
	numbers := versionNumbers(versions)
	for i, e := range versions {
		if e.deleted.Load() {
			numbers[i] = -e.version
		}
	}
	return numbers, err
}

// Version returns one version of a subject; with deleted, also a soft-deleted one.
func (v UserView) Version(subject string, version int32, deleted bool) (Version, error) {
	return v.inAnyContext(subject, func(v UserView, subject string) (Version, error) {
		e, err := v.version(subject, version, deleted)
		if err != nil {
			return Version{}, err
		}
		return e.toVersion(), nil
	})
}

// inAnyContext runs a query on a subject or its alias. If the name has no context and the subject
// does not exist in the default context, it returns the result from the first other context in
// which the query succeeds. A subject in the default context hides the others, because locateID
// could mistake their ids for its own.
func (v UserView) inAnyContext(name string, query func(UserView, string) (Version, error)) (Version, error) {
	v, subject := v.followAlias(name)
	found, err := query(v, subject)
	if err == nil || strings.HasPrefix(name, ":.") || len(v.State.versions(subject, true)) > 0 {
		return found, err
	}
	for _, context := range slices.Sorted(maps.Keys(cloneMap(v.State, v.State.mu.highestIDs))) {
		if other := QualifySubject(context, subject); len(v.State.versions(other, true)) > 0 {
			if found, err := query(v, other); err == nil {
				return found, nil
			}
		}
	}
	return found, err
}

func (v UserView) version(subject string, version int32, deleted bool) (*entry, error) {
	versions := v.State.versions(subject, deleted)
	// A soft-deleted version is the latest only if there is no live one.
	if live := visibleVersions(versions, !deleted); version == LatestVersion && len(live) > 0 {
		versions = live
	}
	switch e := find(versions, version); {
	case e != nil && v.mayRead(e):
		return e, nil
	case e != nil || !v.mayDescribe(subject):
		return nil, v.deniedError(permissionFor(OperationDescribe, subject))
	case len(versions) == 0:
		return nil, noSubject(subject)
	}
	return nil, noVersion(subject, version)
}

// LatestWithProperties returns the latest version whose metadata has all the properties.
func (v UserView) LatestWithProperties(subject string, properties map[string]string, deleted bool) (Version, error) {
	versions, err := v.subject(subject, deleted)
	if err != nil {
		return Version{}, err
	}
	for name, value := range properties {
		versions = filter(versions, func(e *entry) bool { return e.Metadata != nil && e.property(name) == value })
	}
	if len(versions) == 0 {
		return Version{}, Errorf(CodeNoSchema,
			"Schema not found: no version of '%s' has the requested metadata properties", subject)
	}
	return find(versions, LatestVersion).toVersion(), nil
}

func (s Schema) property(name string) string {
	if s.Metadata == nil {
		return ""
	}
	return s.Metadata.Properties[name]
}

// ReferencedBy returns the sorted ids of the readable schemas that reference a version.
func (v UserView) ReferencedBy(subject string, version int32, deleted bool) ([]int32, error) {
	v, subject = v.followAlias(subject)
	e, err := v.version(subject, version, true)
	if err != nil {
		return nil, err
	}
	ids := []int32{}
	for _, r := range filter(visibleVersions(get(v.State, v.State.mu.referrers, e.key()), deleted), v.mayRead) {
		ids = append(ids, r.id)
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil
}

// SchemaByID returns a live or soft-deleted version with the given id. hint is a subject, a context
// or "". It selects the context, and the subject among those that have the id.
func (v UserView) SchemaByID(id int32, hint string) (Version, error) {
	holders, hinted := v.State.locateID(id, hint)
	if len(holders) == 0 {
		return Version{}, Errorf(CodeNoSchema, "Schema %d not found", id)
	}
	if hinted != nil && v.mayRead(hinted) {
		return hinted.toVersion(), nil
	}
	e, err := v.firstReadable(holders)
	if err != nil {
		return Version{}, err
	}
	return e.toVersion(), nil
}

// HighestID returns the highest id that the context of a subject has assigned.
func (s *State) HighestID(subject string) int32 { return get(s, s.mu.highestIDs, contextOf(subject)) }

// locateID returns the versions that have a schema id and, separately, the one among them that
// belongs to the subject hint. Deserializers are unaware of contexts, so a subject without a
// context is also looked up in the other contexts.
func (s *State) locateID(id int32, hint string) (holders []*entry, hinted *entry) {
	under := func(subject string) ([]*entry, *entry) {
		holders := s.versionsWithID(schemaID{contextOf(subject), id})
		var newest *entry
		for _, e := range holders {
			if e.subject == subject && (newest == nil || e.version > newest.version) {
				newest = e
			}
		}
		return holders, newest
	}
	subject := s.resolveAlias(hint)
	holders, hinted = under(subject)
	if hinted != nil || subject == "" || strings.HasPrefix(hint, ":.") || contextOf(subject) != defaultContext {
		return holders, hinted
	}
	for _, context := range slices.Sorted(maps.Keys(cloneMap(s, s.mu.highestIDs))) {
		if others, e := under(QualifySubject(context, subject)); e != nil {
			return others, e
		}
	}
	return holders, nil
}

// VersionsByID returns the readable versions that have an id, sorted. hint is as for SchemaByID.
func (v UserView) VersionsByID(id int32, hint string, deleted bool) ([]Version, error) {
	if _, err := v.SchemaByID(id, hint); err != nil {
		return nil, err
	}
	holders, _ := v.State.locateID(id, hint)
	holders = filter(visibleVersions(holders, deleted), v.mayRead)
	slices.SortFunc(holders, byName)
	return toVersions(holders), nil
}

// SchemaByGUID returns a version, live or soft-deleted, that has a GUID.
func (v UserView) SchemaByGUID(guid [16]byte) (Version, error) {
	holders := get(v.State, v.State.mu.guids, guid)
	if len(holders) == 0 {
		return Version{}, Errorf(CodeNoSchema, "Schema %s not found", schema.FormatGUID(guid))
	}
	e, err := v.firstReadable(holders)
	if err != nil {
		return Version{}, err
	}
	return e.toVersion(), nil
}

// ContextID is a schema id together with the context that it belongs to.
type ContextID struct {
	Context string `json:"context"`
	ID      int32  `json:"id"`
}

// IDsByGUID returns the sorted ids of the readable versions that have a GUID.
func (v UserView) IDsByGUID(guid [16]byte) ([]ContextID, error) {
	if _, err := v.SchemaByGUID(guid); err != nil {
		return nil, err
	}
	var ids []ContextID
	for _, e := range filter(get(v.State, v.State.mu.guids, guid), v.mayRead) {
		ids = append(ids, ContextID{contextOf(e.subject), e.id})
	}
	slices.SortFunc(ids, func(a, b ContextID) int {
		return cmp.Or(cmp.Compare(a.Context, b.Context), cmp.Compare(a.ID, b.ID))
	})
	return slices.Compact(ids), nil
}

// FindByFrame finds the version of a subject, or of its alias target, that has the frame's id or
// GUID. It returns the resolved subject and the version number, which is 0 if there is none. It
// prefers a live version, and does not allocate.
func (s *State) FindByFrame(subject string, f schema.Frame) (resolved string, version int32, deleted bool) {
	resolved = s.resolveAlias(subject)
	for _, e := range slices.Backward(s.versions(resolved, true)) {
		if f.ByGUID && e.guid == f.GUID || !f.ByGUID && e.id == f.ID {
			version, deleted = e.version, e.deleted.Load()
			if !deleted {
				break
			}
		}
	}
	return resolved, version, deleted
}
