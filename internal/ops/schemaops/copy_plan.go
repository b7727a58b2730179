package schemaops

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/schema/registry/state"
)

// write is one change that a copy makes.
type write struct {
	subject string // or context
	what    string
	send    func(context.Context, *Client) error
	onlyGap bool // see addGaps
}

// copyPlan has the writes that give a registry the contents of another.
type copyPlan struct {
	CopyStats
	source, dest *contents
	trial        *Client // an in-memory registry with the destination's versions and the writes so far

	writes              []write
	conflicts, replaced []string
	notes               map[string][]string // the names that each warning is about
}

func planCopy(ctx context.Context, source, dest *contents) *copyPlan {
	trial := newMemRegistry(dest.versions)
	p := &copyPlan{
		Subjects: len(source.subjects), Versions: len(source.versions),
		source: source, dest: dest, trial: NewWithTransport(trial.send), notes: map[string][]string{},
	}
	maps.Copy(p.notes, source.notes)
	order := importOrder(source.versions)
	for _, v := range order {
		p.addVersion(ctx, v)
		_, _, err := trial.view.State.Parse(v.Subject, v.Version)
		if ErrorCode(err) == state.CodeInvalidSchema {
			p.note("Karst cannot parse these schemas; it serves them, but looks them up only by their exact text, "+
				"and does not validate records or new versions against them", err.Error())
		}
	}
	p.addGaps(ctx)
	for _, v := range slices.Backward(order) { // a version cannot be deleted before its referrers
		p.addDeletion(ctx, v)
	}
	for _, name := range slices.Sorted(maps.Keys(source.settings)) { // last: an alias diverts writes
		p.addSettings(ctx, name)
	}
	for setting, value := range settingValues(source.global) {
		if !slices.Equal(value, settingValues(dest.global)[setting]) {
			p.note("the settings of the global context ("+globalContext+") are not copied; set them with "+
				"`kctl schema config` if new contexts should inherit them", setting+"="+string(value))
		}
	}
	for at, v := range dest.versions {
		if _, shared := source.settings[at.subject]; shared && !v.Deleted && source.versions[at].ID == 0 {
			p.note("these versions do not exist in the source registry, and are kept", at.String())
		}
	}
	return p
}

// importOrder puts each version after those that it references. Otherwise the highest ids come
// first, so that a schema which is registered during an unfinished copy gets an id above them.
func importOrder(versions map[versionKey]state.Version) (order []state.Version) {
	waiting := maps.Clone(versions)
	var visit func(versionKey)
	visit = func(at versionKey) {
		v, ok := waiting[at]
		if !ok {
			return
		}
		delete(waiting, at)
		for _, r := range v.QualifiedReferences() {
			visit(versionKey{r.Subject, r.Version})
		}
		order = append(order, v)
	}
	for _, v := range slices.SortedFunc(maps.Values(versions), func(a, b state.Version) int {
		return cmp.Or(cmp.Compare(b.ID, a.ID), cmp.Compare(a.Subject, b.Subject), cmp.Compare(b.Version, a.Version))
	}) {
		visit(versionKeyOf(v))
	}
	return order
}

func (p *copyPlan) note(warning, name string) { p.notes[warning] = append(p.notes[warning], name) }

// try applies a write to the trial registry, and reports whether that has succeeded.
func (p *copyPlan) try(ctx context.Context, w write) bool {
	err := w.send(ctx, p.trial)
	if err != nil {
		p.conflicts = append(p.conflicts, fmt.Sprintf("%s: %v", w.what, err))
	}
	return err == nil
}

// add plans a write and counts it, unless the trial registry rejects it.
func (p *copyPlan) add(ctx context.Context, count *int, w write) {
	if p.try(ctx, w) {
		p.writes = append(p.writes, w)
		*count++
	}
}

func (p *copyPlan) addVersion(ctx context.Context, v state.Version) {
	at := versionKeyOf(v)
	w := p.importOf(v)
	switch old, exists := p.dest.versions[at]; {
	case v.ID < 1 || v.Version < 1: // the registry would choose a number itself
		p.conflicts = append(p.conflicts, fmt.Sprintf("%s has id %d, but ids and versions must be at least 1", at, v.ID))
	case !exists && v.Deleted && p.skipUnimportable(ctx, v):
		return
	case !exists:
		p.add(ctx, &p.Added, w)
	case old.Deleted && !v.Deleted:
		p.replaced = append(p.replaced, at.String()+" will be undeleted to match the source")
		p.add(ctx, &p.Added, w)
	case old.ID != v.ID || !reflect.DeepEqual(old.Schema, v.Schema):
		p.try(ctx, w) // it passes if the two only spell one schema differently
	}
	if got, err := p.trial.Version(ctx, v.Subject, v.Version, true); err == nil && v.GUID != "" && got.GUID != v.GUID {
		p.note("records that refer to these schemas by GUID cannot be decoded, because the GUID is different in this "+
			"cluster", at.String())
	}
	encrypts := func(r state.Rule) bool { return strings.HasPrefix(r.Type, "ENCRYPT") }
	if rs := v.RuleSet; rs != nil && slices.ContainsFunc(slices.Concat(rs.Domain, rs.Encoding), encrypts) {
		p.note("Karst has no encryption key (DEK) registry, so keep the source registry for clients that use schemas "+
			"with encryption rules",
			strconv.Quote(v.Subject))
	}
}

// skipUnimportable reports whether a soft-deleted version cannot be imported, and if so adds a
// warning. It is still a conflict if the id is in use in the destination, since its records would
// then be decoded with another schema.
func (p *copyPlan) skipUnimportable(ctx context.Context, v state.Version) bool {
	err := p.importOf(v).send(ctx, p.trial)
	if err == nil || ErrorCode(err) == state.CodeNotPermitted {
		return false
	}
	for at, own := range p.dest.versions {
		if own.ID == v.ID && ContextOf(at.subject) == ContextOf(v.Subject) && p.source.versions[at].ID != v.ID {
			p.conflicts = append(p.conflicts, fmt.Sprintf("%s has id %d, which is already used by %s in this cluster",
				versionKeyOf(v), v.ID, at))
		}
	}
	p.note("these soft-deleted versions cannot be imported"+skippedSuffix, fmt.Sprintf("%s (%v)", versionKeyOf(v), err))
	return true
}

func (p *copyPlan) importOf(v state.Version) write {
	uri := fmt.Sprintf("%s/versions?import=true&sourceMaxId=%d",
		subjectPath(v.Subject), p.source.highest[ContextOf(v.Subject)])
	return write{subject: v.Subject, what: versionKeyOf(v).String(), send: func(ctx context.Context, c *Client) error {
		body := state.EncodeJSON(state.Version{ID: v.ID, Version: v.Version, Schema: v.Schema, Deleted: v.Deleted})
		_, err := call[json.RawMessage](ctx, c, http.MethodPost, uri, body)
		return err
	}}
}

func (p *copyPlan) addDeletion(ctx context.Context, v state.Version) {
	at := versionKeyOf(v)
	if old, exists := p.dest.versions[at]; !exists || old.Deleted || !v.Deleted {
		return
	}
	p.replaced = append(p.replaced, at.String()+" will be soft-deleted to match the source")
	send := func(ctx context.Context, c *Client) error {
		_, err := c.Delete(ctx, v.Subject, v.Version, false)
		return err
	}
	p.add(ctx, &p.Deleted, write{subject: v.Subject, what: "deleting " + at.String(), send: send})
}

func (p *copyPlan) addSettings(ctx context.Context, name string) {
	want, have, label := p.source.settings[name], p.dest.settings[name], strconv.Quote(name)
	if name == "" {
		label = "the registry"
	}
	if have.Alias != nil && slices.ContainsFunc(p.writes, func(w write) bool { return w.subject == name }) {
		p.conflicts = append(p.conflicts, fmt.Sprintf("%s is an alias of %q in this cluster", label, *have.Alias))
	}
	for setting, value := range settingValues(want.ConfluentOnlyConfig) {
		if string(value) != "false" {
			p.note("Karst does not support the setting "+setting+", so it is not copied for", label)
		}
	}
	if isContext(name) && want.Level == "" {
		p.note("the source registry reports no compatibility level, so use `kctl schema config` to set one for", label)
	}
	want.ConfluentOnlyConfig, have.ConfluentOnlyConfig = state.ConfluentOnlyConfig{}, state.ConfluentOnlyConfig{}
	update := settingValues(want)
	for setting, old := range settingValues(have) {
		if update[setting] == nil && !isContext(name) {
			update[setting] = json.RawMessage("null") // removes it
		}
		switch value := update[setting]; {
		case value == nil || slices.Equal(value, old):
			delete(update, setting)
		case !isContext(name) || len(p.dest.versions) > 0:
			p.replaced = append(p.replaced, fmt.Sprintf("%s of %s will change from %s to %s to match the source",
				setting, label, old, value))
		}
	}
	if len(update) > 0 {
		send := func(ctx context.Context, c *Client) error {
			_, err := call[json.RawMessage](ctx, c, http.MethodPut, settingPath("/config", name), state.EncodeJSON(update))
			return err
		}
		p.add(ctx, &p.Settings, write{subject: name, what: "the settings of " + label, send: send})
	}
}

// settingValues returns the settings that are set, by their names in the API.
func settingValues[T state.Config | state.ConfluentOnlyConfig](settings T) (set map[string]json.RawMessage) {
	_ = json.Unmarshal(state.EncodeJSON(settings), &set) // the JSON was just generated, so it is valid
	return set
}
