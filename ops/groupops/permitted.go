package groupops

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/ops"
)

// DescribePermitted is DescribeGroups for all groups that the user may describe. It also returns
// the names of the others that are listed: Describe on the cluster lists all groups. It is for
// showing groups; a check of all groups must fail if it cannot see one.
func DescribePermitted(ctx context.Context, c ops.Client) (groups []ConsumerGroup, denied []string, err error) {
	groups, err = describeChosen(ctx, c, func(listed kadm.ListedGroups) error {
		denied = c.DropHiddenGroups(ctx, listed)
		return nil
	})
	if !errors.Is(err, kerr.GroupAuthorizationFailed) {
		return groups, denied, err
	}
	denied = nil // these brokers tell only by refusing
	listed, err := ListGroups(ctx, c)
	if err != nil || len(listed) == 0 {
		return nil, nil, err
	}
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = listed.Groups()
	resp, err := req.RequestWith(ctx, ops.Chunked(c.Kafka.Broker(int(listed[req.Groups[0]].Coordinator))))
	if err != nil {
		return nil, nil, err
	}
	for _, g := range resp.Groups { // any broker checks the permission first, for groups of every type
		if g.ErrorCode == kerr.GroupAuthorizationFailed.Code {
			denied = append(denied, g.Group)
			delete(listed, g.Group)
		}
	}
	slices.Sort(denied)
	groups, err = describeListed(ctx, c, listed.Sorted())
	return groups, denied, err
}
