package groupops

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
)

// Delete deletes groups with their offsets, and returns the outcome of each.
func Delete(ctx context.Context, c ops.Client, names ...string) map[string]error {
	resp, err := ops.RequestInChunks(ctx, c.Admin.DeleteGroups, names)
	out := map[string]error{}
	for _, name := range names {
		r, found := resp[name]
		out[name] = operr.ItemError(found, r.Err, err)
	}
	return out
}

// DeleteGroupsChange returns the change that deletes groups. The callback accepted receives each
// group whose deletion is not rejected, and with ifExists also the groups that do not exist.
func DeleteGroupsChange(c ops.Client, names []string, ifExists bool, accepted func(name string, exists bool)) ops.Change {
	var listed kadm.ListedGroups // once, because each DescribeGroups lists all groups
	predict := func(ctx context.Context, name string) error {
		if listed == nil && len(names) > 1 {
			listed, _ = ListGroups(ctx, c) // DescribeGroups reports any failure
		}
		var groups []ConsumerGroup
		var err error
		if g, ok := listed[name]; ok {
			groups, err = describeListed(ctx, c, []kadm.ListedGroup{g})
		}
		if groups == nil {
			groups, err = DescribeGroups(ctx, c, []string{name})
		}
		if err == nil && len(groups[0].Members) > 0 {
			return operr.Wrap("group "+name, operr.WithMessage(kerr.NonEmptyGroup,
				"a group with members cannot be deleted; stop its consumers first"))
		}
		return err
	}
	collect := func(outcome func(name string) error) error {
		n := 0
		err := operr.ForEachJoinErrors(names, func(name string) error {
			err := outcome(name)
			switch missing := errors.Is(err, kerr.GroupIDNotFound); {
			case missing && !ifExists:
				return GroupNotFoundError(name)
			case missing || err == nil:
				n++
				accepted(name, !missing)
				return nil
			}
			return err
		})
		return ops.PartialFailure(n, err)
	}
	return ops.Change{
		ApprovalWord: names[0],
		Losses: func(ctx context.Context) (lines []string, _ error) {
			for _, name := range names {
				offsets, err := CommittedOffsets(ctx, c, name)
				if err != nil {
					return nil, err
				}
				if ifExists || len(offsets) > 0 || !errors.Is(predict(ctx, name), kerr.GroupIDNotFound) {
					lines = append(lines, name+": the committed offsets for "+humanize.Count(len(offsets), "partition")+
						" will be deleted")
				}
			}
			if len(lines) == 0 {
				return nil, operr.ForEachJoinErrors(names, GroupNotFoundError)
			}
			return lines, nil
		},
		Precheck: func(ctx context.Context) error {
			var rejections []error
			forbidden := ops.ForbiddenResources(ctx, c.Kafka, acl.Delete, acl.Group, names...)
			for _, name := range names {
				if forbidden[name] {
					rejections = append(rejections, operr.Wrap("group "+name, ops.MissingPermissionError(acl.Delete, acl.Group)))
				} else if err := predict(ctx, name); errors.Is(err, kerr.NonEmptyGroup) {
					rejections = append(rejections, err)
				}
			}
			return c.PrecheckResult(len(names), rejections)
		},
		DryRun: func(ctx context.Context) error {
			return collect(func(name string) error { return predict(ctx, name) })
		},
		Apply: func(ctx context.Context) error {
			outcomes := Delete(ctx, c, names...)
			return collect(func(name string) error { return operr.Wrap("group "+name, outcomes[name]) })
		},
	}
}
