package metasync

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
)

// ObserveGroupsAndAccess fills in the groups and the permissions of o, for
// mirror.FindMissingResources. broker is one of the source's brokers. It writes nothing.
func (s *Service) ObserveGroupsAndAccess(ctx context.Context, source *kgo.Client, broker int32, o *mirror.ObservedResources) {
	m, im := o.Mirror, o.View.Image
	settings, _ := mirror.ParseSettings(m.Settings) // the settings have been validated
	q := sourcecluster.NewGroupQuery(m.Settings, settings, setOf(o.Topics))
	scope := mirror.PlannedAccessScope(im, m.SourceID, o.Topics)
	var listErr error
	if now, exists := metadata.MirrorsOf(im).Get(m.Name); exists {
		m, scope = now, mirror.AccessScopeOf(im, now)
		var local localGroups
		local, listErr = s.NewSyncer(m.Name).listLocal(ctx, m.Version)
		for id, g := range local {
			if len(g.Topics) > 0 { // the source might no longer list this group
				q.Known[id] = sourcecluster.NewGroup(id, g.Share)
			}
		}
	}
	groups := q.Read(ctx, source)
	if !m.State.MirroringEnded() {
		o.Groups = q.ToObservedGroups(groups)
		o.Groups.Err = cmp.Or(o.Groups.Err, listErr)
	}
	r := s.readSourceSecurity(ctx, source, m.Settings)
	mirrored := setOf(scope.Topics)
	for _, g := range groups.All {
		if g.HasOffsetsIn(mirrored) {
			r.groups = append(r.groups, g.ID)
		}
	}
	plan := s.planAccess(r, scope, m, im)
	a := &mirror.ObservedAccess{
		Result: aclListResult(m, r.ACLs.Err()), Source: mirror.FilterACLs(r.ACLs.Value()), Config: s.o.Authorization,
		Local: im.Security().ACLs, Copied: mirror.FilterACLs(m.Managed), NoCredentials: slices.DeleteFunc(plan.Users, s.o.HasUser),
	}
	if !m.State.MirroringEnded() {
		a.Local = a.Local.Without(mirror.FilterACLs(plan.Change.Delete)...).With(mirror.FilterACLs(plan.Change.Put)...)
		a.Copied = mirror.FilterACLs(plan.Managed)
	}
	if a.Result == mirror.ACLsListed {
		a.Settings, a.Err = sourcecluster.ReadAuthorizerSettings(ctx, source, broker)
	}
	if a.Config.Enabled {
		a.TransactionalIDs, a.TransactionsErr = sourcecluster.TransactionalIDs(ctx, source)
	}
	a.Err, o.Access = cmp.Or(r.err, a.Err), a
}

func aclListResult(m *metadata.Mirror, err error) mirror.ACLListResult {
	switch {
	case m.Settings[mirror.ACLsExclude] == ".*":
		return mirror.ACLsExcluded
	case errors.Is(err, kerr.SecurityDisabled):
		return mirror.ACLsDisabled
	case errors.Is(err, kerr.UnsupportedVersion):
		return mirror.ACLsUnsupported
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		return mirror.ACLsDenied
	}
	return mirror.ACLsListed
}
