package applycmd

import (
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// principals returns the principals that appear in the users and acls sections. --prune affects
// only these.
func (w *desiredState) principals() map[string]bool {
	named := map[string]bool{}
	for user := range w.passwords {
		named[userPrefix+user] = true
	}
	for b := range w.acls {
		named[b.Principal] = true
	}
	return named
}

// compareACLs returns the ACLs to add, which are missing from the cluster, and the ACLs to remove,
// which belong to a principal in the manifests but are not listed there.
func (w *desiredState) compareACLs(have ops.ACLs) ops.ACLReplacement {
	named := w.principals()
	return ops.ACLReplacement{
		Have:   have,
		Add:    w.acls.Select(func(b acl.Binding) bool { return !have[b] }),
		Remove: have.Select(func(b acl.Binding) bool { return named[b.Principal] && !w.acls[b] }),
	}
}

// warnOfUnpruned warns that n entries are not pruned because no file has their section. They may be
// defined in files that were not passed to the command.
func (p *plan) warnOfUnpruned(section string, n int) {
	if n > 0 {
		p.Warn("%s are not pruned, because the files have no %[1]s section. To remove the existing %[1]s of the "+
			"principals in the files (%[2]d in total), add `%[1]s: []` to a file",
			section, n)
	}
}

func (p *plan) planQuotas() error {
	named := p.want.principals()
	if p.surplus != nil {
		named = nil // the surplus includes their unlisted quotas
		for _, q := range p.surplus.quotas {
			p.planQuota(ops.Quota{Entity: q.Entity}, q.Values)
		}
	}
	if p.want.quotas == nil && (!p.prune || len(named) == 0) {
		return nil
	}
	ctx, cancel := p.withTimeout()
	defer cancel()
	all, err := p.Quotas(ctx, nil)
	have, want := map[string]map[string]float64{}, map[string]ops.Quota{}
	for _, q := range all {
		have[entityKey(q.Entity)] = q.Values
		if named[quotaPrincipal(q)] {
			want[entityKey(q.Entity)] = ops.Quota{Entity: q.Entity}
		}
	}
	if p.want.quotas == nil { // a failure to list quotas is then harmless
		p.warnOfUnpruned("quotas", len(want))
		return nil
	}
	maps.Copy(want, p.want.quotas)
	for _, id := range slices.Sorted(maps.Keys(want)) {
		p.planQuota(want[id], have[id])
	}
	return exit.Wrap("quotas", err)
}

func (p *plan) planQuota(want ops.Quota, have map[string]float64) {
	changed := map[string]float64{}
	if p.prune {
		for key := range have {
			changed[key] = 0
		}
	}
	maps.Copy(changed, want.Values)
	maps.DeleteFunc(changed, func(key string, limit float64) bool { return have[key] == limit })
	if len(changed) == 0 {
		return
	}
	x := &stage{Change: p.QuotaChange(ops.Quota{Entity: want.Entity, Values: changed})}
	p.stages = append(p.stages, x)
	for _, key := range slices.Sorted(maps.Keys(changed)) {
		s := step{resource: "quota " + want.Entity.String(), action: "unset", key: key, stage: x}
		if have[key] != 0 {
			s.from = new(formatLimit(have[key]))
		}
		if changed[key] != 0 {
			s.action, s.to = "set", new(formatLimit(changed[key]))
		} else {
			p.Warn("%s loses its %s limit; a more general quota will apply if one exists", want.Entity, key)
		}
		p.steps = append(p.steps, s)
	}
}

// planAccess plans the ACL and user changes. Users are created after the ACLs, so that a new user
// cannot authenticate before its Deny rules are in effect. The exception is ACLs that lock the
// caller out, which are applied after the users.
func (p *plan) planAccess() error {
	if p.want.acls == nil && len(p.want.passwords) == 0 && p.surplus == nil {
		return nil
	}
	ctx, cancel := p.withTimeout()
	defer cancel()
	have, err := p.ACLs(ctx)
	if err != nil && p.want.acls != nil {
		return exit.Wrap("ACLs", err)
	}
	r, caller := p.want.compareACLs(have), p.CallerIdentity(ctx)
	switch {
	case p.surplus != nil:
		r.Remove = p.surplus.acls
		if err := p.planUserDeletions(); err != nil {
			return err
		}
	case !p.prune:
		r.Remove = nil
	case p.want.acls == nil:
		p.warnOfUnpruned("acls", len(r.Remove))
		r.Remove = nil
	}
	// A missing user may be the admin who is meant to replace the caller.
	if (p.surplus != nil || p.missing != nil) && r.LocksOut(caller) {
		return &exit.Error{
			Status: exit.PreconditionFailed, Text: "the ACLs in the files would lock you out",
			Advice: "add an ACL to the files that allows " + caller.Principal + " to alter the cluster",
		}
	}
	p.risks = r.Risks(caller)
	p.accessChange.Add, p.accessChange.Remove = r.Add, r.Remove
	steps := r.Steps()
	early := len(steps)
	if r.LocksOut(caller) {
		early = slices.IndexFunc(steps, func(s ops.ACLStep) bool { return s.Bindings[0].Type == acl.Cluster })
	}
	p.planACLs(steps[:early])
	p.planUsers(caller)
	p.planACLs(steps[early:])
	p.noteInheritedACLs(r)
	return nil
}

// noteInheritedACLs adds a risk to the plan for the existing ACLs that a new user inherits although
// the files do not list them.
func (p *plan) noteInheritedACLs(r ops.ACLReplacement) {
	unlisted := maps.Clone(r.Have)
	maps.DeleteFunc(unlisted, func(b acl.Binding, _ bool) bool { return p.want.acls[b] })
	for _, b := range r.Remove {
		delete(unlisted, b)
	}
	for _, name := range p.accessChange.NewUsers {
		p.risks = append(p.risks, unlisted.InheritedBy(name)...)
	}
}

func (p *plan) planACLs(steps []ops.ACLStep) {
	users := slices.Collect(maps.Keys(p.want.passwords))
	for _, s := range steps {
		outcomes, rows := make([]error, len(s.Bindings)), map[step]int{}
		x := &stage{
			Change: p.ACLChange(s.Bindings, s.Create, outcomes, users...), access: true,
			accepted: func(row step) bool { return outcomes[rows[row]] == nil },
		}
		p.stages = append(p.stages, x)
		for i, b := range s.Bindings {
			row := step{resource: "acl " + b.Principal, stage: x}
			row.key = fmt.Sprintf("%s %s:%s:%s from %s", b.Operation, b.Type, b.Pattern, b.Name, b.Host)
			permission := new(b.Permission.String())
			switch {
			case s.Create:
				row.action, row.to = "create", permission
			case b.Permission == acl.Deny:
				row.action, row.from, row.to = "delete", permission, new("wider access")
			default:
				row.action, row.from = "delete", permission
			}
			p.steps, rows[row] = append(p.steps, row), i
		}
	}
}

// findUsers sets p.users and p.missing.
func (p *plan) findUsers() (err error) {
	names := slices.Sorted(maps.Keys(p.want.passwords))
	if len(names) == 0 {
		return nil
	}
	ctx, cancel := p.withTimeout()
	defer cancel()
	if p.users, err = p.Users(ctx, names...); err != nil {
		return exit.Wrap("users", err)
	}
	for _, name := range names {
		if err := ops.CheckNewUser(name); err != nil && p.users[name] == nil {
			return err
		}
	}
	p.missing = exit.ForEach(names, func(name string) error {
		if p.users[name] != nil || p.want.passwords[name] != "" {
			return nil
		}
		return &exit.Error{
			Status: exit.Usage, Text: "user " + name + " does not exist, so a password is required",
			Advice: `set the user's password in the files to env:NAME or "@FILE", and run the command again`,
		}
	})
	return nil
}

// planUsers plans the password changes. The caller's own password is changed last, because any
// connection that kctl opens afterwards would need the new password.
func (p *plan) planUsers(caller *kctlmsg.Caller) {
	names := slices.Sorted(maps.Keys(p.want.passwords))
	isCaller := func(name string) bool { return caller != nil && caller.Principal == userPrefix+name }
	if i := slices.IndexFunc(names, isCaller); i >= 0 {
		names = slices.Concat(names[:i], names[i+1:], names[i:i+1])
	}
	for _, name := range names {
		p.planUser(name, p.users[name], isCaller(name))
	}
}

func (p *plan) planUser(name string, have ops.Credentials, isCaller bool) {
	password, s := p.want.passwords[name], step{resource: "user " + name, action: "create", key: "password"}
	if password == "" {
		if have == nil {
			s.stage = new(stage) // it never runs, so the step is shown as failed
			p.steps = append(p.steps, s)
		}
		return
	}
	ctx, cancel := p.withTimeout()
	defer cancel()
	s.to = new("[hidden]")
	switch same, err := p.HasPassword(ctx, name, have, password); {
	case same:
		return
	case err != nil:
		p.Warn("assuming that the password of user %s has changed, because the current password cannot be checked: %s",
			name, operr.Text(err))
		s.action, s.from = "set", new("unknown")
	case have != nil:
		s.action, s.from = "set", s.to
	}
	if have == nil {
		p.accessChange.NewUsers = append(p.accessChange.NewUsers, name)
	}
	if isCaller {
		p.Warn("this changes your own password; use the new password the next time you authenticate as %s", name)
	}
	change := p.PasswordChange(name, have, have.ForNewPassword(), func() (string, error) { return password, nil })
	s.stage = &stage{Change: change, access: true}
	p.steps, p.stages = append(p.steps, s), append(p.stages, s.stage)
}
