package schemaops

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// CopyStats counts the contents of the source registry, and the changes that a copy makes in the
// destination.
type CopyStats struct {
	Subjects, Versions int // of the source, with the soft-deleted ones
	Added, Deleted     int // versions
	Settings           int // subjects and contexts whose settings change
}

// PlanRegistryCopy plans to copy the versions and settings of another registry into Karst's. The
// timeout applies to each call.
//
// A copy keeps no state: it writes the difference between the two registries, and is confirmed when
// none is left. So it can be repeated at any time. It marks each registration as an import instead
// of setting IMPORT mode: that mode would reject the registrations of the destination's producers,
// and after a kill nobody would know which mode to restore.
func (c *Client) PlanRegistryCopy(ctx context.Context, from SourceRegistry, timeout time.Duration, warn func(string),
) (ops.Change, CopyStats, error) {
	c = c.withTimeout(timeout)
	source, err := from.read(ctx, timeout, warn)
	if err != nil {
		return ops.Change{}, CopyStats{}, err
	}
	if len(source.subjects) == 0 {
		warn("the source registry lists no subjects; if it should have some, check the URL and the user's permissions")
	}
	if n := source.absentIDs(); n > 0 {
		warn("the source registry returned no schema for " + humanize.Count(n, "id") + " below its highest id: " +
			"the missing schemas were permanently deleted or are hidden from this user. Hidden schemas are not " +
			"copied, so make sure that the user can read all subjects")
	}
	p, err := c.compareWith(ctx, source, warn)
	if err != nil {
		return ops.Change{}, CopyStats{}, err
	}
	for _, warning := range slices.Sorted(maps.Keys(p.notes)) {
		warn(warning + ": " + strings.Join(sortedSet(p.notes[warning]), ", "))
	}
	if len(p.writes) == 0 {
		return ops.Change{}, p.CopyStats, nil
	}
	return ops.Change{
		Losses: ops.KnownLosses(sortedSet(p.replaced)...), ApprovalWord: "copy", Explicit: true, NoTimeout: true,
		Apply: func(ctx context.Context) error { return c.writeAll(ctx, p.writes) },
		Confirm: func(ctx context.Context) error {
			left, err := c.compareWith(ctx, source, warn)
			if err == nil {
				err = confirmCopy(left.writes, warn)
			}
			return operr.Wrap("the schemas were copied, but could not be verified", err)
		},
	}, p.CopyStats, c.checkWrites(ctx, p.writes)
}

const rerunAdvice = "run the command again; it writes only what is missing"

// confirmCopy checks the writes that are still needed after a copy. A remaining difference is an
// error, and a missing id gap only a warning.
func confirmCopy(left []write, warn func(string)) error {
	if differences := withoutGaps(left); len(differences) > 0 {
		return &operr.Error{Text: "the registries differ in " + differences[0].what, Advice: rerunAdvice}
	}
	if len(left) > 0 {
		warn("the two registries may assign the same id to different schemas, because a broker runs an older " +
			"version that does not reserve a range of ids for the source registry; before you register a schema in " +
			"this cluster, finish the upgrade and run the command again")
	}
	return nil
}

// withTimeout returns a client whose calls each have a time limit.
func (c *Client) withTimeout(timeout time.Duration) *Client {
	return NewWithTransport(func(ctx context.Context, q kctlmsg.SchemaRegistryRequest) (kctlmsg.SchemaRegistryResponse, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return c.send(ctx, q)
	})
}

// compareWith reads the destination registry, and plans the copy. It fails if there are conflicts,
// and reports them all.
func (c *Client) compareWith(ctx context.Context, source *contents, warn func(string)) (*copyPlan, error) {
	topic, err := c.DescribeRegistryTopic(ctx)
	if err != nil {
		return nil, err
	}
	dest, err := c.readContents(ctx, source.subjects)
	if err != nil {
		return nil, err
	}
	if hidden := topic.Subjects - len(dest.subjects); hidden > 0 {
		return nil, &operr.Error{
			Text: "cannot check for conflicts, because you cannot see " + humanize.Count(hidden, "subject") +
				" in this cluster",
			Err:    operr.ErrDenied,
			Advice: "authenticate as a user with Describe permission on all topics",
		}
	}
	p := planCopy(ctx, source, dest)
	if topic.Exists && !topic.Owned { // such a registry assigns no ids, and the end of a mirror reserves the gap
		p.writes = withoutGaps(p.writes)
	}
	if len(p.conflicts) == 0 {
		return p, nil
	}
	for _, conflict := range p.conflicts[1:] {
		warn(conflict)
	}
	return nil, &operr.Error{
		Kind: operr.KindConflict,
		Text: fmt.Sprintf("cannot copy the schemas because of %s: %s",
			humanize.Count(len(p.conflicts), "conflict"), p.conflicts[0]),
		Advice: "if no record uses a conflicting version, permanently delete that version from one of the " +
			"registries: run `kctl schema delete`, and then repeat it with --permanent",
	}
}

// checkWrites returns the errors that depend on the brokers, such as permissions and modes, and not
// on the registry's contents.
func (c *Client) checkWrites(ctx context.Context, writes []write) error {
	// An import has no dry run. Taking ownership of the topic has one, and needs the same
	// permission.
	if _, err := c.SetTopicOwned(ctx, true, true); errors.Is(err, operr.ErrDenied) {
		return err
	}
	var subjects []string
	for _, w := range withoutGaps(writes) { // a gap can be reserved in any mode
		subjects = append(subjects, w.subject)
	}
	subjects = sortedSet(subjects)
	return tasks.RunParallelUntilError(readConcurrency, len(subjects), func(i int) error { return c.CheckWritable(ctx, subjects[i]) })
}

func (c *Client) writeAll(ctx context.Context, writes []write) error {
	for i, w := range writes {
		err, advice := w.send(ctx, c), rerunAdvice
		if err != nil {
			return &operr.Error{
				Text: fmt.Sprintf("copying stopped after %d of %d changes, at %s", i, len(writes), w.what),
				Err:  err, Advice: advice,
			}
		}
	}
	return nil
}
