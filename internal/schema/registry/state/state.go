// Package state implements the rules of the schema registry without any I/O. Apply builds a State
// from the records of the registry's topic, which use Confluent's format, and is the only way to
// modify it. A UserView runs queries and authorizes changes with one user's permissions.
// State.PlanChange computes the records that a Change requires, which the caller appends to the
// topic.
package state

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/util/fairshare"
)

// State is the content of the registry's topic. It is safe for concurrent use. Its lock is held
// only for lookups, so a slow parser or compatibility check blocks no other request: readers keep
// using the slices in its maps after unlocking, and Apply only appends to such a slice or replaces
// it.
type State struct {
	mu struct {
		sync.RWMutex
		tables
	}
	cache schema.Cache[*entry, *parsed]
}

type tables struct {
	subjects            map[string][]*entry   // by ascending version; never empty
	ids                 map[schemaID][]*entry // in log order; the first defines the id's schema
	guids               map[[16]byte][]*entry
	referrers           map[key][]*entry     // referencing versions, by the key of the referenced version
	settings            map[key]subjectValue // of CONFIG and MODE
	contexts            map[string]bool      // the contexts that have a CONTEXT record
	highestIDs          map[string]int32     // the highest id that each context has ever had
	keyEncodings        map[key][]string     // other encodings of a key that still have a value
	cleared             map[string][]int32   // versions that CLEAR_SUBJECT hides, and that have no tombstone
	counts              Counts
	space, contextSpace fairshare.Usage // see capacity.go
}

// Counts are the sizes of a State.
type Counts struct {
	Subjects, Versions int
	Bytes              int // of the versions' subjects, texts, references, metadata and rules
	Skipped            int // records that could not be read
}

type schemaID struct {
	context string
	id      int32
}

// entry is a stored version of a subject. It is immutable, except for the field deleted and the
// field keys, which is computed on demand.
type entry struct {
	Schema
	subject     string
	principal   string // the principal that is charged for the space
	version, id int32
	guid        [16]byte
	deleted     atomic.Bool
	keys        [keyForms]atomic.Pointer[[sha256.Size]byte]
}

func (e *entry) key() key { return key{Type: keySchema, Subject: e.subject, Version: e.version} }

func (e *entry) schemaID() schemaID { return schemaID{contextOf(e.subject), e.id} }

func (e *entry) sizeInBytes() int { return len(e.subject) + len(e.Text) + e.attachedBytes() }

func (e *entry) toVersion() Version {
	return Version{e.subject, e.version, e.id, schema.FormatGUID(e.guid), e.Schema, e.deleted.Load(), nil}
}

// referencedKey returns the key of the version that a subject's reference points to.
func referencedKey(subject string, r schema.Reference) key {
	return key{Type: keySchema, Subject: QualifySubject(contextOf(subject), r.Subject), Version: r.Version}
}

// New returns an empty registry that keeps about cacheBytes of parsed schemas.
func New(cacheBytes int) *State {
	s := &State{}
	s.cache.SetLimit(cacheBytes)
	s.mu.tables = tables{
		subjects: map[string][]*entry{}, ids: map[schemaID][]*entry{}, guids: map[[16]byte][]*entry{},
		referrers: map[key][]*entry{}, settings: map[key]subjectValue{}, contexts: map[string]bool{},
		highestIDs: map[string]int32{defaultContext: 0}, keyEncodings: map[key][]string{}, cleared: map[string][]int32{},
	}
	return s
}

// Apply applies the records to the state atomically. It retains none of their bytes and parses no
// schema. An unreadable record is counted and skipped.
func (s *State) Apply(records ...Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range records {
		if !s.mu.apply(r) {
			s.mu.counts.Skipped++
		}
	}
}

// Counts returns the current sizes.
func (s *State) Counts() Counts {
	s.mu.RLock()
	defer s.mu.RUnlock()
	c := s.mu.counts
	c.Subjects = len(s.mu.subjects)
	return c
}

func (t *tables) apply(r Record) bool {
	k, err := readKey(r.Key)
	if err != nil {
		return false
	}
	k.Subject = canonical(k.Subject)
	if k.Type != keySchema {
		k.Version = 0
	}
	var ok bool
	switch k.Type {
	case keySchema:
		ok = t.applySchema(k, r)
	case keyConfig, keyMode, keyDeleteSubject, keyClearSubject:
		ok = t.applySubject(k, r)
	case keyContext:
		if _, known := t.contexts[k.Context]; !known {
			t.contextSpace.Add(r.Principal, contextBytes(k.Context))
		}
		t.contexts[k.Context] = r.Value != nil
		return true
	case keyNoop:
		var v noopValue
		ok = r.Value == nil || json.Unmarshal(r.Value, &v) == nil
		for context, id := range v.HighestIDs {
			t.highestIDs[context] = max(t.highestIDs[context], id)
		}
		return ok
	}
	if ok && !k.isEncodedAs(r.Key) {
		remove(t.keyEncodings, k, string(r.Key))
		if r.Value != nil {
			t.keyEncodings[k] = append(t.keyEncodings[k], string(r.Key))
		}
	}
	return ok
}

func (t *tables) applySchema(k key, r Record) bool {
	if k.Version < 1 {
		return false
	}
	old := find(t.subjects[k.Subject], k.Version)
	if r.Value == nil {
		t.drop(old)
		remove(t.cleared, k.Subject, k.Version)
		return true
	}
	v, err := readSchemaValue(r.Value)
	if err != nil || v.ID < 0 || v.Text == "" {
		return false
	}
	v.Type = cmp.Or(v.Type, schema.Avro)
	remove(t.cleared, k.Subject, k.Version)
	e := &entry{Schema: v.Schema, subject: k.Subject, version: k.Version, id: v.ID, guid: v.guid()}
	e.principal = r.Principal
	if old != nil && old.id == e.id && old.guid == e.guid && old.equal(e.Schema) {
		old.deleted.Store(v.Deleted)
		return true
	}
	// Redpanda's keys have a "seq" field. When two Redpanda writers race for a version, the loser
	// leaves a record that must be ignored.
	if old != nil && bytes.Contains(r.Key, []byte(`"seq":`)) {
		return true
	}
	e.deleted.Store(v.Deleted)
	t.drop(old)
	t.add(e)
	return true
}

func (t *tables) applySubject(k key, r Record) bool {
	if r.Value == nil {
		t.dropSetting(k)
		return true
	}
	var v subjectValue
	if json.Unmarshal(r.Value, &v) != nil {
		return false
	}
	switch k.Type {
	case keyDeleteSubject:
		for _, e := range t.subjects[k.Subject] {
			if e.version <= v.Version || v.Version == 0 { // without a version, it means all
				e.deleted.Store(true)
			}
		}
	case keyClearSubject:
		for _, e := range t.versionsInScope(k.Subject) {
			if e.deleted.Load() {
				t.drop(e)
				t.cleared[e.subject] = append(t.cleared[e.subject], e.version)
			}
		}
	default:
		t.dropSetting(k)
		v.charge = charge{r.Principal, settingBytes(r)}
		t.space.Add(v.charge.principal, v.charge.bytes)
		t.settings[k] = v
	}
	return true
}

func (t *tables) dropSetting(k key) {
	old := t.settings[k].charge
	t.space.Add(old.principal, -old.bytes)
	delete(t.settings, k)
}

// versionsInScope returns the versions of a subject or, in no order, those of a context.
func (t *tables) versionsInScope(scope string) []*entry {
	if !isContext(scope) {
		return t.subjects[scope]
	}
	var found []*entry
	for subject, versions := range t.subjects {
		if context := contextOf(scope); context == globalContext || context == contextOf(subject) {
			found = append(found, versions...)
		}
	}
	return found
}

func (t *tables) add(e *entry) {
	versions := t.subjects[e.subject]
	if i, _ := search(versions, e.version); i < len(versions) {
		t.subjects[e.subject] = slices.Insert(slices.Clone(versions), i, e)
	} else {
		t.subjects[e.subject] = append(versions, e)
	}
	id := e.schemaID()
	if holders := t.ids[id]; len(holders) > 0 && holders[0].Text == e.Text {
		e.Text = holders[0].Text // all subjects share one copy of the text
	}
	t.ids[id] = append(t.ids[id], e)
	t.highestIDs[id.context] = max(t.highestIDs[id.context], e.id)
	t.guids[e.guid] = append(t.guids[e.guid], e)
	for _, r := range e.References {
		k := referencedKey(e.subject, r)
		t.referrers[k] = append(t.referrers[k], e)
	}
	t.counts.Versions++
	size := e.sizeInBytes()
	t.counts.Bytes += size
	t.space.Add(e.principal, size+versionOverhead)
}

func (t *tables) drop(e *entry) {
	if e == nil {
		return
	}
	remove(t.subjects, e.subject, e)
	remove(t.ids, e.schemaID(), e)
	remove(t.guids, e.guid, e)
	for _, r := range e.References {
		remove(t.referrers, referencedKey(e.subject, r), e)
	}
	t.counts.Versions--
	size := e.sizeInBytes()
	t.counts.Bytes -= size
	t.space.Add(e.principal, -size-versionOverhead)
}

// remove replaces the list m[k] by a copy without the element v.
func remove[K, V comparable](m map[K][]V, k K, v V) {
	switch i := slices.Index(m[k], v); {
	case i < 0:
	case len(m[k]) == 1:
		delete(m, k)
	default:
		m[k] = slices.Concat(m[k][:i], m[k][i+1:])
	}
}

func search(versions []*entry, version int32) (int, bool) {
	return slices.BinarySearchFunc(versions, version, func(e *entry, v int32) int { return cmp.Compare(e.version, v) })
}

// find returns a version among those of one subject, or nil.
func find(versions []*entry, version int32) *entry {
	if version == LatestVersion && len(versions) > 0 {
		return versions[len(versions)-1]
	}
	if i, ok := search(versions, version); ok {
		return versions[i]
	}
	return nil
}

// get looks up a key in one of the state's maps. The maps themselves are never replaced.
func get[K comparable, V any](s *State, m map[K]V, k K) V {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return m[k]
}

// cloneMap returns a copy of one of the state's maps.
func cloneMap[K comparable, V any](s *State, m map[K]V) map[K]V {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return maps.Clone(m)
}

func (s *State) versionsInScope(scope string) []*entry {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.versionsInScope(scope)
}

// versions returns the live versions of a subject, or with deleted all of them.
func (s *State) versions(subject string, deleted bool) []*entry {
	return visibleVersions(get(s, s.mu.subjects, subject), deleted)
}

func visibleVersions(entries []*entry, deleted bool) []*entry {
	if deleted {
		return entries
	}
	return filter(entries, func(e *entry) bool { return !e.deleted.Load() })
}

func filter(entries []*entry, keep func(*entry) bool) []*entry {
	return slices.DeleteFunc(slices.Clone(entries), func(e *entry) bool { return !keep(e) })
}

// versionsWithID returns the versions that have a schema id. Registries with an unfenced writer
// have given one id to two schemas. In that case only the versions with the first schema in the log
// are returned.
func (s *State) versionsWithID(id schemaID) []*entry {
	all := get(s, s.mu.ids, id)
	conflicting := func(e *entry) bool { return e.guid != all[0].guid }
	if slices.ContainsFunc(all, conflicting) {
		return slices.DeleteFunc(slices.Clone(all), conflicting)
	}
	return all
}
