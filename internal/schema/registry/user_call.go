package registry

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/protocol"
)

// userCall implements routes.Backend for one call of one user.
type userCall struct {
	*Service
	who       protocol.Identity
	clientID  string
	isConsole bool
	revokedAt int64 // the user's last revocation when the call began
	// The call's method and path, for the audit log and for sizing the memory reservation.
	method, path string
	reservation  memory.Reservation
	reserved     bool
	current      *snapshot // includes all writes acknowledged before the call; nil until read
}

// ClusterID implements routes.Backend.
func (u *userCall) ClusterID() string { return u.o.ClusterID() }

// Warn implements routes.Backend.
func (u *userCall) Warn(v state.Version) {
	u.o.Logger.Warn("a new schema version was registered with warnings",
		"subject", v.Subject, "version", v.Version, "id", v.ID, "warnings", v.Warnings)
}

// Admit implements routes.Backend. It catches up with the leader only if the local copy would deny
// the call.
func (u *userCall) Admit(ctx context.Context, check func(state.UserView) error) error {
	if now := u.copy.published.Load(); now != nil && u.checkOwner(now) == nil && check(u.view(now)) == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	now, err := u.catchUpWithLeader(ctx, true)
	if err != nil {
		return err
	}
	return u.auditIfDenied(cmp.Or(u.checkOwner(now), check(u.view(now))))
}

// Read implements routes.Backend.
func (u *userCall) Read(ctx context.Context, immutable bool, query func(state.UserView) error) error {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	if immutable { // any copy with the id has the right schema; only a miss needs the leader
		short, cancel := context.WithTimeout(ctx, shortLeaderTimeout)
		_, _ = u.catchUpWithLeader(short, false) // on failure the older copy is used
		cancel()
		if now := u.copy.published.Load(); now != nil && u.query(ctx, now, query) == nil {
			return nil
		}
	}
	var err error
	if u.current, err = u.catchUpWithLeader(ctx, true); err != nil {
		return err
	}
	return u.auditIfDenied(u.query(ctx, u.current, query))
}

func (u *userCall) query(ctx context.Context, now *snapshot, query func(state.UserView) error) error {
	if err := u.checkOwner(now); err != nil {
		return err
	}
	if err := u.Reserve(ctx, u.responseBytes(now.state)); err != nil {
		return err
	}
	return query(u.view(now))
}

// checkOwner enforces that, while the topic belongs to another registry, only users who may read
// the topic can see its schemas. This matches the access that they had before Karst served the
// schemas.
func (u *userCall) checkOwner(now *snapshot) error {
	if now.hasOtherOwner() && !u.authorize(acl.Read, u.o.Topic).Allowed {
		return &state.Error{
			Code: state.CodeDenied, Denied: &state.Permission{Operation: "Read", Topic: u.o.Topic},
			Message: "Access denied: this operation requires Read on the topic " + u.o.Topic +
				" until Karst takes over that topic with `kctl schema adopt`",
		}
	}
	return nil
}

func (u *userCall) view(now *snapshot) state.UserView {
	return state.UserView{State: now.state, Allowed: func(n state.Permission) bool {
		return u.authorize(aclOperation(n.Operation), n.Topic).Allowed
	}}
}

// Write implements routes.Backend.
func (u *userCall) Write(ctx context.Context, c state.Change) (result state.ChangeResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	now := u.current // a registration has just done a Read
	if now == nil {
		if now, err = u.catchUpWithLeader(ctx, true); err != nil {
			return result, err
		}
	}
	var need state.Permission
	if err := u.query(ctx, now, func(v state.UserView) (err error) {
		c, need, err = v.Authorize(c)
		return err
	}); err != nil {
		return result, u.auditIfDenied(err)
	}
	line := u.auditEvent(audit.KindChange, aclOperation(need.Operation), need.Topic, describe(c))
	defer func() { u.auditOutcome(line, c.MaybeWritten, err) }()
	if u.who.Principal != protocol.AnonymousPrincipal {
		c.Principal, c.RevokedAt = u.who.Principal, u.revokedAt
	}
	if now.topic.IsZero() { // only a change that is really written creates the topic
		if d, err := now.state.PlanChange(c); err != nil || len(d.Records) == 0 {
			return d.Result, err
		}
	}
	err = retry(ctx, func() (err error) {
		result, err = u.trySendChange(ctx, &c)
		return err
	})
	if c.MaybeWritten {
		u.recordWrite(c, result, err)
	}
	if err != nil && c.MaybeWritten && state.AsError(err).Code == state.CodeNoLeader {
		err = state.Errorf(state.CodeNoLeader, "%v. The change may still take effect.", err)
	}
	return result, err
}

// trySendChange makes one attempt to write a change. If the attempt may have been written, it sets
// c.MaybeWritten.
func (u *userCall) trySendChange(ctx context.Context, c *state.Change) (result state.ChangeResult, err error) {
	t, err := u.leader.topic(ctx)
	if err != nil {
		return result, err
	}
	if t == nil {
		return result, errors.Join(u.o.Topics.Create(ctx), errors.New("the schemas topic is being created"))
	}
	deadline, _ := ctx.Deadline()
	a := u.leader.write(ctx, t, &wire.PbSchemaWrite{
		Topic: t.ID[:], Change: state.EncodeJSON(c), TimeoutMs: time.Until(deadline).Milliseconds(),
	})
	c.MaybeWritten = c.MaybeWritten || a.GetAppended()
	switch {
	case a.GetFailure() != "":
		return result, errors.New(a.GetFailure())
	case a.GetCode() != 0:
		return result, &state.Error{Code: int(a.GetCode()), Message: a.GetMessage()}
	}
	err = json.Unmarshal(a.GetResult(), &result)
	return result, err
}

// describe describes a change for the audit log. It leaves out the schema, whose text is long and
// is in the topic anyway.
func describe(c state.Change) string {
	c.Schema, c.Expected = state.Schema{}, state.ChangeResult{}
	return string(state.EncodeJSON(c))
}

func aclOperation(op state.Operation) acl.Operation {
	for _, known := range [...]acl.Operation{acl.Describe, acl.Read, acl.Write, acl.Delete, acl.AlterConfigs, acl.Alter} {
		if known.String() == string(op) {
			return known
		}
	}
	panic("registry: no ACL has the operation " + op)
}

// aclRequest builds the ACL request for an operation on a topic, or on the cluster if topic is "".
func (u *userCall) aclRequest(op acl.Operation, topic string) acl.Request {
	q := acl.Request{Principal: u.who.Principal, Host: u.who.Host, Operation: op, Type: acl.Topic, Name: topic}
	q.Groups = u.who.Groups
	if topic == "" {
		q.Type, q.Name = acl.Cluster, acl.ClusterResourceName
	}
	return q
}

func (u *userCall) authorize(op acl.Operation, topic string) acl.Decision {
	return u.o.Authorize(u.aclRequest(op, topic))
}

// auditIfDenied records err in the audit log and the error statistics if it is an authorization
// failure.
func (u *userCall) auditIfDenied(err error) error {
	if e, ok := errors.AsType[*state.Error](err); ok && e.Denied != nil {
		kind := audit.KindChange
		if op := aclOperation(e.Denied.Operation); u.method == http.MethodGet || op == acl.Describe || op == acl.Read {
			kind = audit.KindAccess
		}
		u.o.Audit.Log(u.auditEvent(kind, aclOperation(e.Denied.Operation), e.Denied.Topic, u.method+" "+u.path))
		u.countDenial(u.aclRequest(aclOperation(e.Denied.Operation), e.Denied.Topic))
	}
	return err
}

// auditOutcome writes the audit log entry for an authorized change. sent indicates that the change
// may have been written.
func (u *userCall) auditOutcome(e audit.Event, sent bool, err error) {
	switch {
	case err == nil:
		e.Outcome = audit.OutcomeDone
	case sent && state.AsError(err).Code == state.CodeNoLeader:
		e.Outcome, e.Error = audit.OutcomeUnknown, err.Error()
	default:
		e.Outcome, e.Error = audit.OutcomeFailed, err.Error()
	}
	u.o.Audit.Log(e)
}

func (u *userCall) auditEvent(kind audit.Kind, op acl.Operation, topic, detail string) audit.Event {
	const maxDetail = 512
	q := u.aclRequest(op, topic)
	d := u.o.Authorize(q)
	return audit.Event{
		Kind: kind, Allowed: d.Allowed, Rule: d.Rule(), Principal: q.Principal, Host: q.Host.String(),
		Listener: u.who.Listener, Mechanism: u.who.Mechanism, ClientID: u.clientID, Request: "KarstSchemas",
		Operation: op.String(), ResourceType: q.Type.String(), Resource: q.Name,
		Detail: detail[:min(len(detail), maxDetail)],
	}
}
