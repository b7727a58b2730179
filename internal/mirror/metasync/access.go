package metasync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/security/quota"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// maxCopiedRules is the most ACLs and quotas that a mirror may create. Their list is part of the
	// mirror's settings and state, which each change writes to the metadata log in full.
	maxCopiedRules = 100_000
	// maxConflictTries is how often SyncAccess tries to apply its change while somebody else keeps
	// changing the mirror, an ACL or a quota.
	maxConflictTries = 10
)

// SyncAccess brings the ACLs and quotas up to date with the source, once. The caller must have
// checked that the client is connected to the mirror's source cluster.
func (c *Syncer) SyncAccess(ctx context.Context, source *kgo.Client) error {
	if err := c.accessLock.Acquire(ctx); err != nil {
		return err
	}
	defer c.accessLock.Release()
	m, settings, err := c.mirror()
	if m == nil || !m.State.IsFetching() {
		return err
	}
	r := c.readSourceSecurity(ctx, source, m.Settings)
	isForGroups := func(b acl.Binding) bool { return b.Type == acl.Group }
	if mirror.CopiesOnlyExclusiveACLs(m.Settings) && slices.ContainsFunc(mirror.FilterACLs(r.ACLs.Value()), isForGroups) {
		topics := setOf(mirror.TopicNames(slices.Collect(m.Topics())))
		groups := sourcecluster.NewGroupQuery(m.Settings, settings, topics).Read(ctx, source)
		r.groups, r.err = groups.IDsWithOffsets(), cmp.Or(r.err, groups.Err)
	}
	for range maxConflictTries {
		if err = c.applyACLsAndQuotas(ctx, r); !controller.IsConflict(err) {
			break
		}
	}
	if err = cmp.Or(err, r.err); err != nil {
		report := *c.access.Load()
		report.Skipped = []kctlmsg.MirrorNote{notef("ACLs and quotas may be out of date: %s.", err)}
		c.access.Store(&report)
	}
	return err
}

func (c *Syncer) applyACLsAndQuotas(ctx context.Context, r sourceSecurity) error {
	im := c.o.Image()
	m, exists := metadata.MirrorsOf(im).Get(c.name)
	if !exists || !m.State.IsFetching() {
		return nil
	}
	plan := c.planAccess(r, mirror.AccessScopeOf(im, m), m, im)
	if len(plan.Managed) > maxCopiedRules {
		return fmt.Errorf("a mirror copies at most %d ACLs and quotas; select fewer with acls.include", maxCopiedRules)
	}
	if !plan.Command.IsEmpty() {
		err := c.o.Propose(ctx, plan.Command)
		if !controller.IsConflict(err) { // also log a failed proposal, which may still be committed
			c.logToAudit(plan.Change, err)
		}
		if err != nil {
			return err
		}
	}
	if r.err == nil {
		c.access.Store(new(c.aclAndQuotaReport(r, plan)))
	}
	return nil
}

func (s *Service) planAccess(r sourceSecurity, scope mirror.AccessScope, m *metadata.Mirror, im *metadata.Image,
) mirror.AccessPlan {
	scope.Groups, scope.SuperUsers = r.groups, s.SuperUsers()
	return mirror.PlanAccess(r.SourceAccess, scope, m, im.Security())
}

// previewAccess reports what a new mirror would do with ACLs, quotas and users.
func (s *Service) previewAccess(ctx context.Context, source *kgo.Client, values map[string]string, topics []string,
	groups []string,
) (kctlmsg.MirrorMetadata, error) {
	r := s.readSourceSecurity(ctx, source, values)
	r.groups = groups
	id, err := sourcecluster.ClusterID(ctx, source)
	if err != nil {
		r.err = cmp.Or(r.err, fmt.Errorf("failed to read the source cluster ID: %w", err))
	}
	m := &metadata.Mirror{SourceID: id, Settings: values}
	im := s.o.Image()
	scope := mirror.PlannedAccessScope(im, m.SourceID, topics)
	plan := s.planAccess(r, scope, m, im)
	report := withUsers(s.aclAndQuotaReport(r, plan), s.usersReport(ctx, source, scope.Adopted))
	for _, text := range plan.Effects {
		report.AccessEffects = append(report.AccessEffects, notef("%s", text))
	}
	return report, r.err
}

// logToAudit writes changes of ACLs and quotas to the audit log, with the mirror as the principal.
// err is the outcome of the proposal.
func (c *Syncer) logToAudit(change metadata.AlterSecurity, err error) {
	for i, r := range slices.Concat(change.Delete, change.Put) {
		deleted := i < len(change.Delete)
		e := audit.Event{Kind: audit.KindChange, Allowed: true, Principal: "Mirror:" + c.name, Outcome: audit.OutcomeDone}
		switch r := r.(type) {
		case metadata.ACL:
			e.Request, e.ResourceType, e.Resource = "CreateAcls", r.Type.String(), r.Name
			e.Detail = acl.Binding(r).String()
			if deleted {
				e.Request = "DeleteAcls"
			}
		case metadata.Quota:
			e.Request, e.ResourceType, e.Resource = "AlterClientQuotas", acl.Cluster.String(), acl.ClusterResourceName
			who := quota.FormatEntity(quota.EntityParts(r.Entity))
			e.Detail = fmt.Sprintf("%s: set %s=%.15g", who, r.Key, r.Value)
			if deleted {
				e.Detail = who + ": remove " + r.Key
			}
		}
		if err != nil {
			e.Detail += "; error: " + err.Error()
			e.Outcome, e.Error = audit.OutcomeUnknown, err.Error()
		}
		c.o.Audit.Log(e)
	}
}

func (s *Service) aclAndQuotaReport(r sourceSecurity, plan mirror.AccessPlan) kctlmsg.MirrorMetadata {
	e := kctlmsg.MirrorMetadata{
		ACLs: plan.ACLs, Quotas: plan.Quotas, UsersToCreate: slices.DeleteFunc(plan.Users, s.o.HasUser),
		MissingPermissions: r.missing,
	}
	if plan.ACLs > 0 && !s.o.Authorization.Enabled {
		e.Skipped = append(e.Skipped, mirror.UnenforcedACLsEntry().ToMirrorNote(""))
	}
	for _, text := range slices.Concat(r.skipped, plan.Skipped) {
		e.Skipped = append(e.Skipped, notef("%s", text))
	}
	return e
}

// sourceSecurity is the result of reading the source's ACLs and quotas.
type sourceSecurity struct {
	mirror.SourceAccess
	groups []string // see mirror.AccessScope
	// missing has a note for each permission that the mirror's user does not have at the source.
	missing []kctlmsg.MirrorNote
	skipped []string
	err     error // the first error other than a missing permission
}

// readSourceSecurity reads the source's ACLs and quotas. It returns no rules if the source's
// origins cannot be read, because a copy of one of this cluster's rules cannot be recognised
// without them.
func (s *Service) readSourceSecurity(ctx context.Context, source *kgo.Client, settings map[string]string,
) (r sourceSecurity) {
	origins, err := mirror.ReadRulesWithOrigins(func() (mirror.Origins, error) {
		origins, err := sourcecluster.ReadOrigins(ctx, source, mirror.OriginsRequest(s.o.Image()))
		return origins, err
	}, func() { r = readRules(ctx, source, settings) })
	if err != nil {
		return sourceSecurity{err: err}
	}
	r.Origins = origins
	return r
}

func readRules(ctx context.Context, source *kgo.Client, settings map[string]string) (r sourceSecurity) {
	r.ACLs = mirror.Present[[]metadata.SecurityRecord](nil) // if all are excluded, the source has none that count
	if settings[mirror.ACLsExclude] != ".*" {
		r.ACLs = sourcecluster.ACLs(ctx, source)
	}
	r.Quotas, r.skipped = sourcecluster.Quotas(ctx, source)
	if errors.Is(r.Quotas.Err(), kerr.UnsupportedVersion) {
		r.skipped = append(r.skipped, "Quotas are not copied, because the source does not support listing them.")
	}
	r.noteError("ACLs", r.ACLs.Err(), mirror.UnreadableACLsEntry().ToMirrorNote(""))
	r.noteError("quotas", r.Quotas.Err(), notef("Quotas are not copied, because they cannot be read from the source. "+
		"Grant DescribeConfigs on the source cluster."))
	return r
}

// noteError records why the source's ACLs or quotas could not be read, if err is not nil. denied is
// the note for a missing permission. A feature that the source does not support or has disabled is
// not an error.
func (r *sourceSecurity) noteError(what string, err error, denied kctlmsg.MirrorNote) {
	switch {
	case err == nil, errors.Is(err, kerr.SecurityDisabled), errors.Is(err, kerr.UnsupportedVersion):
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		r.missing = append(r.missing, denied)
	case r.err == nil:
		r.err = fmt.Errorf("failed to read the source's %s: %w", what, err)
	}
}
