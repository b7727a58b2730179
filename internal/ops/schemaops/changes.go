package schemaops

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/util/humanize"
)

// RegisterResult is the outcome of a RegisterChange. New is false if the subject already had the
// schema.
type RegisterResult struct {
	Version state.Version
	New     bool
}

// RegisterChange returns the change that adds a version to a subject, and stores the outcome in
// made.
func (c *Client) RegisterChange(v state.Version, normalize bool, warn func(string, ...any), made *RegisterResult) ops.Change {
	return ops.ChangeWithDryRun(func(ctx context.Context, dry bool) (err error) {
		add := c.RegisterIfAbsent
		if dry {
			add = c.dryRunAdd
		}
		made.Version, made.New, err = add(ctx, v, normalize)
		for _, warning := range made.Version.Warnings {
			warn("%s", warning)
		}
		return err
	}, nil)
}

// dryRunAdd returns what RegisterIfAbsent would, except for the new id and version number.
func (c *Client) dryRunAdd(ctx context.Context, v state.Version, normalize bool) (state.Version, bool, error) {
	if found, ok, err := c.FindExistingVersion(ctx, v, normalize); err != nil || ok && (v.ID == 0 || v.ID == found.ID) {
		return found, false, err
	}
	if err := c.CheckTopicOwned(ctx); err != nil {
		return v, false, err
	}
	needed := state.ModeReadWrite
	if v.ID != 0 {
		needed = state.ModeImport
	}
	switch mode, _, err := c.EffectiveMode(ctx, v.Subject); {
	case err != nil:
		return v, false, err
	case mode != needed:
		return v, false, &operr.Error{
			Kind: operr.KindPrecondition, Text: fmt.Sprintf("%s is in %s mode, but this operation requires %s mode",
				v.Subject, mode, needed),
		}
	}
	result, err := c.CheckCompatibility(ctx, v.Subject, 0, v.Schema)
	if err == nil && result.Err() != nil && needed != state.ModeImport {
		err = fmt.Errorf("%w: %s", result.Err(), strings.Join(result.Reasons, "; "))
	}
	return v, true, err
}

// DeletionChange returns the change that executes a planned deletion. Afterwards d has the versions
// that were deleted.
func (c *Client) DeletionChange(d *DeletionPlan) ops.Change {
	planned := map[int32]state.Version{}
	for _, v := range d.Versions {
		planned[v.Version] = v
	}
	loss := fmt.Sprintf("%s will lose version %s", d.Subject, humanize.IDs(slices.Sorted(maps.Keys(planned))))
	return ops.Change{
		Losses: ops.KnownLosses(loss, strings.TrimSuffix(DeletionWarning(d.Permanent), ".")), ApprovalWord: d.Subject,
		Apply: func(ctx context.Context) error {
			numbers, err := c.Delete(ctx, d.Subject, d.Version, d.Permanent)
			d.Versions = nil
			for _, n := range numbers {
				v := planned[n]
				v.Subject, v.Version = d.Subject, n // it may have been registered after the plan
				d.Versions = append(d.Versions, v)
			}
			return err
		},
	}
}

// ConfigChange removes a subject's own settings if reset is true, and then stores those of set. The
// change keeps the effective settings in the parameter now up to date.
func (c *Client) ConfigChange(subject string, reset bool, set state.Config, now *Settings) ops.Change {
	ch := ops.Change{
		DryRun: func(ctx context.Context) error {
			*now = Settings{
				Own:   true,
				Level: cmp.Or(set.Level, now.Level), Policy: cmp.Or(set.Policy, now.Policy),
				Normalize: cmp.Or(set.Normalize, now.Normalize), Alias: cmp.Or(set.Alias, now.Alias),
				Group: cmp.Or(set.Group, now.Group), Validate: cmp.Or(set.Validate, now.Validate),
			}
			return c.CheckWritable(ctx, subject)
		},
		Confirm: func(ctx context.Context) (err error) {
			*now, err = c.Settings(ctx, subject)
			return err
		},
	}
	if reset && now.Own {
		ch.Apply = func(ctx context.Context) error { return c.DeleteConfig(ctx, subject) }
	}
	if set != (state.Config{}) {
		ch.Apply = ch.Apply.Then(func(ctx context.Context) error { return c.SetConfig(ctx, subject, set) })
	}
	return ch
}

// ModeChange sets a subject's mode, or removes it if mode is empty. The change keeps now and own,
// the results of EffectiveMode, up to date.
func (c *Client) ModeChange(subject string, mode state.Mode, force bool, now *state.Mode, own *bool) ops.Change {
	if mode == "" && !*own {
		return ops.Change{}
	}
	return ops.Change{
		DryRun: func(ctx context.Context) error {
			err := c.CheckTopicOwned(ctx)
			if err == nil && mode == state.ModeImport && *now != mode && !force {
				err = c.checkEmpty(ctx, subject)
			}
			*now, *own = cmp.Or(mode, *now), true
			return err
		},
		Apply: func(ctx context.Context) error { return c.SetMode(ctx, subject, mode, force) },
		Confirm: func(ctx context.Context) (err error) {
			*now, *own, err = c.EffectiveMode(ctx, subject)
			return err
		},
	}
}

// checkEmpty returns an error if the subject or context already has schemas. The registry then
// rejects the mode IMPORT, and a dry run must fail in the same way.
func (c *Client) checkEmpty(ctx context.Context, subject string) error {
	names, err := c.Subjects(ctx, state.Filter{Prefix: subject})
	isContext := subject == "" || strings.HasPrefix(subject, ":.") && strings.HasSuffix(subject, ":")
	if err != nil || len(names) == 0 || !isContext && !slices.Contains(names, subject) {
		return err
	}
	return &operr.Error{
		Kind: operr.KindPrecondition, Text: "cannot set IMPORT mode because schemas already exist", Advice: "add --force",
	}
}
