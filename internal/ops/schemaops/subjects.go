package schemaops

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
)

// AllAndLiveVersions returns the numbers of all versions of a subject, and of those that are not
// deleted.
func (c *Client) AllAndLiveVersions(ctx context.Context, subject string) (all, live []int32, err error) {
	if all, err = c.Versions(ctx, subject, true); err != nil {
		return nil, nil, err
	}
	if live, err = c.Versions(ctx, subject, false); ErrorCode(err) == state.CodeNoSubject {
		err = nil
	}
	return all, live, err
}

// DeletionPlan describes the versions that Delete is to remove.
type DeletionPlan struct {
	Subject   string // an alias is replaced by the subject that it stands for
	Version   int32  // 0: the whole subject; never state.LatestVersion, which could change before the deletion
	Permanent bool
	Versions  []state.Version
}

// PlanDeletion returns what Delete would remove, or the error with which it would fail.
func (c *Client) PlanDeletion(ctx context.Context, subject string, version int32, permanent bool) (DeletionPlan, error) {
	d := DeletionPlan{Version: version, Permanent: permanent}
	all, live, err := c.AllAndLiveVersions(ctx, subject)
	if err != nil {
		return d, err
	}
	numbers := live
	if permanent || len(live) == 0 {
		numbers = all
	}
	if version != 0 && len(numbers) > 0 {
		if version == state.LatestVersion {
			d.Version = slices.Max(numbers)
		}
		numbers = []int32{d.Version}
	}
	for _, n := range numbers {
		v, err := c.Version(ctx, subject, n, true)
		if err != nil {
			return d, err
		}
		d.Subject, d.Versions = v.Subject, append(d.Versions, v)
		if slices.Contains(live, n) == permanent {
			return d, outOfOrder(v, permanent)
		}
	}
	if err := c.CheckWritable(ctx, d.Subject); err != nil {
		return d, err
	}
	return d, c.checkUnreferenced(ctx, d)
}

// CheckTopicOwned returns the error that any change would get while the registry does not own its
// topic, so that a dry run fails too. It returns nil if the topic cannot be inspected: in another
// registry, or without Describe on the cluster.
func (c *Client) CheckTopicOwned(ctx context.Context) error {
	if t, err := c.DescribeRegistryTopic(ctx); err == nil && t.Exists && !t.Owned {
		return &operr.Error{Kind: operr.KindPrecondition, Err: state.NewTopicNotOwnedError(t.Name)}
	}
	return nil
}

// CheckWritable is CheckTopicOwned, and also returns the error that the mode READONLY would cause.
func (c *Client) CheckWritable(ctx context.Context, subject string) error {
	if err := c.CheckTopicOwned(ctx); err != nil {
		return err
	}
	mode, _, err := c.EffectiveMode(ctx, subject)
	if err != nil || mode != state.ModeReadOnly {
		return err
	}
	return &operr.Error{
		Kind: operr.KindPrecondition, Text: cmp.Or(subject, "the registry") + " is in READONLY mode",
		Advice: "see `kctl schema mode --help` to change the mode",
	}
}

func outOfOrder(v state.Version, permanent bool) error {
	f := &operr.Error{Kind: operr.KindPrecondition, Text: fmt.Sprintf("version %d of %s is ", v.Version, v.Subject)}
	if permanent {
		f.Text += "not soft-deleted, and only a soft-deleted version can be deleted permanently"
		f.Advice = "run the command without --permanent first"
	} else {
		f.Text += "already deleted"
		f.Advice = "use --permanent to delete it permanently"
	}
	return f
}

func (c *Client) checkUnreferenced(ctx context.Context, d DeletionPlan) error {
	own := map[int32]bool{}
	for _, v := range d.Versions {
		own[v.ID] = true
	}
	for _, v := range d.Versions {
		ids, err := c.ReferencedBy(ctx, v, d.Permanent)
		if err != nil {
			return err
		}
		if ids = slices.DeleteFunc(ids, func(id int32) bool { return own[id] }); len(ids) > 0 {
			return &operr.Error{Kind: operr.KindPrecondition, Text: fmt.Sprintf(
				"version %d of %s is referenced by the schema with id %d; delete that schema first",
				v.Version, v.Subject, ids[0])}
		}
	}
	return nil
}

// ReferencedBy returns the ids of the schemas that reference a version.
func (c *Client) ReferencedBy(ctx context.Context, v state.Version, deleted bool) ([]int32, error) {
	uri := versionPath(v.Subject, v.Version) + "/referencedby" + flag("deleted", deleted)
	ids, err := call[[]int32](ctx, c, http.MethodGet, uri, nil)
	if code := ErrorCode(err); code == state.CodeNoSubject || code == state.CodeNoVersion {
		return nil, nil // other registries return an error for a deleted version
	}
	return ids, err
}

// QualifySubject returns the full name of a subject, including its schema context, as a reference
// from the subject referrer would resolve it.
func QualifySubject(referrer, subject string) string {
	v := state.Version{Subject: referrer, References: []schema.Reference{{Subject: subject}}}
	return v.QualifiedReferences()[0].Subject
}

// ContextOf returns the context of a subject as ":.name:". The default context is ":.:".
func ContextOf(subject string) string { return cmp.Or(QualifySubject(subject, ""), ":.:") }

// DeletionWarning describes what a deletion means for the records that were written with its
// schemas.
func DeletionWarning(permanent bool) string {
	if permanent {
		return "Records written with this schema can never be decoded again, unless another subject uses the same schema id."
	}
	return "Records written with this schema remain readable, but producers can no longer look it up under this subject."
}

// Settings are the effective settings of a subject, a context or the registry.
type Settings struct {
	state.Config
	Own bool // the subject has its own settings; always true for the registry
}

// Settings returns the effective settings, and whether they are all inherited.
func (c *Client) Settings(ctx context.Context, subject string) (s Settings, err error) {
	if s.Config, err = c.Config(ctx, subject, true); err != nil {
		return s, err
	}
	if s.Policy == "" {
		s.Policy = schema.PolicyStrict
	}
	_, err = c.Config(ctx, subject, false)
	s.Own = err == nil
	if ErrorCode(err) == state.CodeNoConfig || ErrorCode(err) == state.CodeNoSubject {
		err = nil
	}
	return s, err
}

// EffectiveMode returns the mode, and whether it is the subject's own.
func (c *Client) EffectiveMode(ctx context.Context, subject string) (mode state.Mode, own bool, err error) {
	if mode, err = c.Mode(ctx, subject, false); ErrorCode(err) != state.CodeNoMode && ErrorCode(err) != state.CodeNoSubject {
		return mode, true, err
	}
	mode, err = c.Mode(ctx, subject, true)
	return mode, false, err
}

// Modes returns the modes, the default first.
func Modes() []state.Mode {
	return []state.Mode{state.ModeReadWrite, state.ModeReadOnly, state.ModeImport}
}

// CompatibilityPolicies returns the compatibility policies, the default first.
func CompatibilityPolicies() []schema.CompatibilityPolicy {
	return []schema.CompatibilityPolicy{schema.PolicyStrict, schema.PolicyLenient}
}

// EnumNames returns levels, modes or policies as plain texts.
func EnumNames[T ~string](values []T) (names []string) {
	for _, v := range values {
		names = append(names, string(v))
	}
	return names
}

// ParseEnum reads a level, a mode or a policy in any letter case.
func ParseEnum[T ~string](what, text string, values []T) (T, error) {
	value := T(strings.ToUpper(strings.ReplaceAll(text, "-", "_")))
	if !slices.Contains(values, value) {
		return "", operr.Invalidf("the %s must be one of %s, not %.40q", what, strings.Join(EnumNames(values), ", "), text)
	}
	return value, nil
}
