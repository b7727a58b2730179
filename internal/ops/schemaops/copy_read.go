package schemaops

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"

	"github.com/karstlog/karst/internal/schema/registry/routes"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/tasks"
)

const (
	// readConcurrency is how many subjects are read concurrently. Hosted registries limit the rate
	// of calls.
	readConcurrency = 4
	// maxCopyBytes bounds a registry's contents, and each of its lists. No broker holds more.
	maxCopyBytes  = 1 << 30
	entryOverhead = 1 << 10
)

var errTooLarge = fmt.Errorf("the registry contains more than %s of schemas", humanize.Size(maxCopyBytes))

// versionKey names one version of a subject.
type versionKey struct {
	subject string
	version int32
}

func versionKeyOf(v state.Version) versionKey { return versionKey{v.Subject, v.Version} }

func (p versionKey) String() string { return fmt.Sprintf("version %d of %q", p.version, p.subject) }

// contents is what a registry shows through its API.
type contents struct {
	subjects []string
	versions map[versionKey]state.Version
	// settings has each subject's own settings. For a context it has the effective settings,
	// because registries differ in what a context inherits. The default context is "".
	settings map[string]state.Config
	global   state.Config        // the own settings of globalContext
	highest  map[string]int32    // see readHighestIDs
	notes    map[string][]string // what is listed but cannot be read, as in copyPlan
}

const skippedSuffix = " and are skipped, so records that use them may not be decodable in this cluster"

// globalContext has the settings that all contexts inherit.
const globalContext = ":.__GLOBAL:"

// absentIDs counts the ids below the highest of each context that no version has.
func (c *contents) absentIDs() (n int) {
	const hostedBase = 100000 // Confluent Cloud's ids begin above it
	byContext := map[string][]int{}
	for at, v := range c.versions {
		name := QualifySubject(at.subject, "")
		byContext[name] = append(byContext[name], int(v.ID))
	}
	for _, ids := range byContext {
		ids = sortedSet(ids)
		n += max(0, ids[len(ids)-1]-len(ids))
		if ids[0] > hostedBase {
			n -= hostedBase
		}
	}
	return n
}

func isContext(name string) bool { return name == QualifySubject(name, "") }

// readContents reads a registry subject by subject, since not all have a complete list of schemas.
// It also reads the settings of the subjects in more, which need not have a version.
func (c *Client) readContents(ctx context.Context, more []string) (*contents, error) {
	subjects, err := c.allSubjects(ctx, true)
	if err != nil {
		return nil, err
	}
	names := []string{""}
	for _, subject := range slices.Concat(subjects, more) {
		names = append(names, subject, QualifySubject(subject, ""))
	}
	names = sortedSet(names)
	global, err := c.readSettings(ctx, globalContext)
	if err != nil && ErrorCode(err) == 0 { // registries without that context reject its name in many ways
		return nil, err
	}
	r := &contentsReader{Client: c}
	r.liveSubjects = sync.OnceValues(func() ([]string, error) { return c.allSubjects(ctx, false) })
	r.found = &contents{
		subjects: subjects, global: global,
		versions: map[versionKey]state.Version{}, settings: map[string]state.Config{}, notes: map[string][]string{},
	}
	if err := tasks.RunParallelUntilError(readConcurrency, len(names), func(i int) error { return r.readName(ctx, names[i]) }); err != nil {
		return nil, err
	}
	r.found.highest, err = c.readHighestIDs(ctx, r.found.versions)
	return r.found, err
}

// contentsReader collects a registry's contents from several goroutines.
type contentsReader struct {
	*Client
	liveSubjects func() ([]string, error)

	mu    sync.Mutex // guards size, and the maps of found
	size  int
	found *contents
}

func (r *contentsReader) readName(ctx context.Context, name string) error {
	settings, err := r.readSettings(ctx, name)
	if err == nil {
		err = r.keep(len(state.EncodeJSON(settings)), func() { r.found.settings[name] = settings })
	}
	if _, listed := slices.BinarySearch(r.found.subjects, name); err != nil || !listed {
		return err
	}
	if settings.Alias != nil {
		return r.readBehindAlias(ctx, name, r.keepVersion)
	}
	return r.readVersions(ctx, name)
}

func (r *contentsReader) keep(bytes int, add func()) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.size += bytes
	if r.size > maxCopyBytes {
		return errTooLarge
	}
	add()
	return nil
}

func (r *contentsReader) keepVersion(v state.Version) error {
	return r.keep(len(state.EncodeJSON(v))+entryOverhead, func() { r.found.versions[versionKeyOf(v)] = v })
}

func (r *contentsReader) note(warning, name string) error {
	return r.keep(len(name)+entryOverhead, func() { r.found.notes[warning] = append(r.found.notes[warning], name) })
}

func sortedSet[T cmp.Ordered](list []T) []T {
	return slices.Compact(slices.Sorted(slices.Values(list)))
}

// allSubjects asks in two ways: some registries list other contexts only for the prefix
// state.AllContexts, and those without contexts take that prefix literally.
func (c *Client) allSubjects(ctx context.Context, deleted bool) ([]string, error) {
	uri := "/subjects" + flag("deleted", deleted)
	plain, err := allPages[string](ctx, c, uri)
	if err != nil {
		return nil, err
	}
	others, err := allPages[string](ctx, c, uri+"&subjectPrefix="+url.QueryEscape(state.AllContexts))
	if err != nil && !isUnknownQuery(err) {
		return nil, err
	}
	all := append(plain, others...)
	for i := range all {
		all[i] = QualifySubject("", all[i])
	}
	return sortedSet(all), nil
}

func isUnknownQuery(err error) bool {
	status := statusOf(err)
	return status == http.StatusBadRequest || status == http.StatusNotFound || status == http.StatusUnprocessableEntity
}

// allPages reads a list until a page has nothing new. A registry does not indicate that it has
// truncated a list, and one without pagination responds to each offset with the whole list.
func allPages[T any](ctx context.Context, c *Client, uri string) (all []T, _ error) {
	seen, size := map[string]bool{}, 0
	for next := uri; ; next = uri + "&offset=" + strconv.Itoa(len(all)) {
		page, err := call[[]T](ctx, c, http.MethodGet, next, nil)
		if err != nil && (next == uri || !isUnknownQuery(err)) {
			return nil, err
		}
		had := len(all)
		for _, item := range page {
			if text := string(state.EncodeJSON(item)); !seen[text] {
				seen[text], all, size = true, append(all, item), size+len(text)+entryOverhead
			}
			if size > maxCopyBytes {
				return nil, errTooLarge
			}
		}
		if len(all) == had {
			return all, nil
		}
	}
}

// readSettings keeps a subject's compatibility level only if it is the effective one. Apicurio
// returns NONE for a subject that inherits its level.
func (c *Client) readSettings(ctx context.Context, name string) (state.Config, error) {
	inherited := isContext(name) && name != globalContext
	settings, err := c.askSettings(ctx, name, inherited)
	if err != nil || inherited || settings.Level == "" {
		return settings, err
	}
	effective, err := c.askSettings(ctx, name, true)
	if effective.Level != "" && effective.Level != settings.Level {
		settings.Level = ""
	}
	return settings, err
}

func (c *Client) askSettings(ctx context.Context, name string, inherited bool) (state.Config, error) {
	uri := settingPath("/config", name) + flag("defaultToGlobal", inherited)
	a, err := call[routes.ConfigUpdate](ctx, c, http.MethodGet, uri, nil)
	if statusOf(err) == http.StatusNotFound {
		err = nil
	}
	a.Level = cmp.Or(a.Level, a.Compatibility)
	if a.Alias != nil && *a.Alias == "" {
		a.Alias = nil
	}
	return a.Config, err
}

// readVersions identifies the soft-deleted versions by comparing the lists with and without them,
// since few registries mark them.
func (r *contentsReader) readVersions(ctx context.Context, subject string) error {
	all, err := r.listVersions(ctx, subject, true)
	if err != nil {
		return err
	}
	live, err := r.listVersions(ctx, subject, false)
	if err != nil {
		return err
	}
	if len(all)+len(live) == 0 { // Karapace lists a subject that has only settings
		return r.note("the source registry lists no versions for these subjects, so only their settings are copied",
			strconv.Quote(subject))
	}
	for _, n := range sortedSet(append(all, live...)) {
		if err := r.readVersion(ctx, versionKey{subject, n}, !slices.Contains(live, n)); err != nil {
			return err
		}
	}
	return nil
}

func (c *Client) listVersions(ctx context.Context, subject string, deleted bool) ([]int32, error) {
	list, err := allPages[int32](ctx, c, subjectPath(subject)+"/versions"+flag("deleted", deleted))
	if ErrorCode(err) == state.CodeNoSubject || ErrorCode(err) == state.CodeSubjectDeleted {
		return nil, nil
	}
	return list, err
}

func (r *contentsReader) readVersion(ctx context.Context, at versionKey, deleted bool) error {
	v, err := r.Version(ctx, at.subject, at.version, true)
	switch {
	case isUnknownQuery(err) && (deleted || r.isDeleted(at.subject)):
		return r.note("these soft-deleted versions cannot be read from the source registry"+skippedSuffix, at.String())
	case err != nil:
		return err
	case v.Version != at.version || v.Subject != "" && QualifySubject(at.subject, v.Subject) != at.subject:
		return fmt.Errorf("the registry returned %s instead of %s", versionKeyOf(v), at)
	}
	v.Subject, v.Deleted = at.subject, deleted
	return r.keepVersion(v)
}

// isDeleted reports whether a subject is known to be soft-deleted. In some releases of Apicurio,
// the list of its versions does not show that.
func (r *contentsReader) isDeleted(subject string) bool {
	live, err := r.liveSubjects()
	return err == nil && !slices.Contains(live, subject)
}

// readBehindAlias reads the versions that a subject had before it became an alias. Its own paths
// now lead to another subject, but records still carry its ids.
func (c *Client) readBehindAlias(ctx context.Context, subject string, keep func(state.Version) error) error {
	for _, deleted := range []bool{true, false} { // the second list corrects the live ones
		uri := "/schemas" + filterQuery(state.Filter{Prefix: subject, Deleted: deleted})
		list, err := allPages[state.Version](ctx, c, uri)
		for _, v := range list {
			if v.Subject == subject && err == nil {
				v, _ = withDefaultType(v, nil) // it returns the error that it gets
				v.Deleted = deleted
				err = keep(v)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}
