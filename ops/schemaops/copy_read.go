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

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/internal/tasks"
	"github.com/karstlog/karst/schema/registry/routes"
	"github.com/karstlog/karst/schema/registry/state"
)

const (
	// readers is how many subjects are read at once. Hosted registries limit the rate of calls.
	readers = 4
	// maxCopyBytes bounds a registry's contents, and each of its lists. No broker holds more.
	maxCopyBytes  = 1 << 30
	entryOverhead = 1 << 10
)

var errTooLarge = fmt.Errorf("it has more than %s of schemas", humanize.Size(maxCopyBytes))

// place names one version of a subject.
type place struct {
	subject string
	version int32
}

func placeOf(v state.Version) place { return place{v.Subject, v.Version} }

func (p place) String() string { return fmt.Sprintf("version %d of %q", p.version, p.subject) }

// contents is what a registry shows through its API.
type contents struct {
	subjects []string
	versions map[place]state.Version
	// settings has each subject's own settings. For a context it has those in force, because
	// registries differ in what a context inherits. The default context is "".
	settings map[string]state.Config
	global   state.Config // the own settings of globalContext
}

// globalContext has the settings that all contexts inherit.
const globalContext = ":.__GLOBAL:"

// absentIDs counts the ids below the highest of each context that no version has.
func (c *contents) absentIDs() (n int) {
	const hostedBase = 100000 // Confluent Cloud's ids begin above it
	byContext := map[string][]int{}
	for at, v := range c.versions {
		name := Beside(at.subject, "")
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

func isContext(name string) bool { return name == Beside(name, "") }

// readContents reads a registry subject by subject, since not all have a complete list of schemas.
// It also reads the settings of the subjects in more, which need not have a version.
func (c *Client) readContents(ctx context.Context, more []string) (*contents, error) {
	subjects, err := c.allSubjects(ctx)
	if err != nil {
		return nil, err
	}
	names := []string{""}
	for _, subject := range slices.Concat(subjects, more) {
		names = append(names, subject, Beside(subject, ""))
	}
	names = sortedSet(names)
	global, err := c.readSettings(ctx, globalContext)
	if err != nil && Code(err) == 0 { // registries without that context refuse its name in many ways
		return nil, err
	}
	found := &contents{subjects, map[place]state.Version{}, map[string]state.Config{}, global}
	var mu sync.Mutex
	var size int
	keep := func(bytes int, add func()) error {
		mu.Lock()
		defer mu.Unlock()
		size += bytes
		if size > maxCopyBytes {
			return errTooLarge
		}
		add()
		return nil
	}
	return found, tasks.UntilError(readers, len(names), func(i int) error {
		name, read := names[i], c.readVersions
		settings, err := c.readSettings(ctx, name)
		if err == nil {
			err = keep(len(state.JSON(settings)), func() { found.settings[name] = settings })
		}
		if _, listed := slices.BinarySearch(subjects, name); err != nil || !listed {
			return err
		}
		if settings.Alias != nil {
			read = c.readBehindAlias
		}
		return read(ctx, name, func(v state.Version) error {
			return keep(len(state.JSON(v))+entryOverhead, func() { found.versions[placeOf(v)] = v })
		})
	})
}

func sortedSet[T cmp.Ordered](list []T) []T {
	return slices.Compact(slices.Sorted(slices.Values(list)))
}

// allSubjects asks in two ways: some registries list other contexts only for the prefix
// state.AllContexts, and those without contexts take that prefix literally.
func (c *Client) allSubjects(ctx context.Context) ([]string, error) {
	const uri = "/subjects?deleted=true"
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
		all[i] = Beside("", all[i])
	}
	return sortedSet(all), nil
}

func isUnknownQuery(err error) bool {
	status := statusOf(err)
	return status == http.StatusBadRequest || status == http.StatusNotFound || status == http.StatusUnprocessableEntity
}

// allPages reads a list until a page has nothing new. A registry does not say that it has cut a
// list short, and one without pages answers each offset with the whole list.
func allPages[T any](ctx context.Context, c *Client, uri string) (all []T, _ error) {
	seen, size := map[string]bool{}, 0
	for next := uri; ; next = uri + "&offset=" + strconv.Itoa(len(all)) {
		page, err := call[[]T](ctx, c, http.MethodGet, next, nil)
		if err != nil && (next == uri || !isUnknownQuery(err)) {
			return nil, err
		}
		had := len(all)
		for _, item := range page {
			if text := string(state.JSON(item)); !seen[text] {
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

func (c *Client) readSettings(ctx context.Context, name string) (state.Config, error) {
	uri := settingPath("/config", name) + flag("defaultToGlobal", isContext(name) && name != globalContext)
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

// readVersions tells the soft-deleted versions by the lists, since few registries mark them.
func (c *Client) readVersions(ctx context.Context, subject string, keep func(state.Version) error) error {
	uri := subjectPath(subject) + "/versions"
	all, err := allPages[int32](ctx, c, uri+flag("deleted", true))
	if err != nil {
		return err
	}
	live, err := allPages[int32](ctx, c, uri+flag("deleted", false))
	if err != nil && Code(err) != state.CodeNoSubject && Code(err) != state.CodeSubjectDeleted {
		return err
	}
	for _, n := range sortedSet(append(all, live...)) {
		v, err := c.Version(ctx, subject, n, true)
		if err != nil {
			return err
		}
		if v.Version != n || v.Subject != "" && Beside(subject, v.Subject) != subject {
			return fmt.Errorf("it answers with %s when asked for %s", placeOf(v), place{subject, n})
		}
		v.Subject, v.Deleted = subject, !slices.Contains(live, n)
		if err := keep(v); err != nil {
			return err
		}
	}
	return nil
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
