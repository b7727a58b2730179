package broker

import (
	"cmp"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
	"github.com/karstlog/karst/security/audit"
)

// order holds the audit lines of a request's allowed changes until the request is answered. Each
// then gets its outcome from the response, so that no handler can forget to report a failure.
type order struct {
	log    *audit.Logger
	call   *protocol.Call
	intent private.Intent
	next   entry // see Guard.auditEntry
	lines  []heldLine
}

type heldLine struct {
	audit.Event
	entry entry
	// routine is set for what may be an application's routine, of which only samples are logged. It
	// returns the details.
	routine func() []string
}

func (g *Guard) audits() bool { return g != nil && g.Audit != nil }

func (g *Guard) orderOf(c *protocol.Call) *order {
	return c.Witness(func() protocol.Witness { return &order{log: g.Audit, call: c} }).(*order)
}

// auditEntry says which entry of the response has the outcome of the changes that are checked next.
// Without it, that is the entry of their topic or group, or else the whole response.
func (g *Guard) auditEntry(c *protocol.Call, e entry) {
	if g.audits() {
		g.orderOf(c).next = e
	}
}

// auditDecision audits a refusal, and the use of a permission for a change.
func (g *Guard) auditDecision(c *protocol.Call, q acl.Request, d acl.Decision, change bool, detail string) {
	if g.Audit == nil || d.Allowed && !change {
		return
	}
	e := decisionEvent(c, q, d, detail)
	if !change || e.Trial {
		e.Kind = audit.Access
	}
	g.record(c, e, q.Type)
}

// auditChange writes a change to the audit log. It checks no ACL.
func (g *Guard) auditChange(c *protocol.Call, t acl.ResourceType, name, detail string, allowed bool) {
	if g.audits() {
		g.record(c, auditEvent(c, t, name, detail, allowed), t)
	}
}

// auditResult is auditChange for an allowed change that has no entry of its own in the response.
func (g *Guard) auditResult(c *protocol.Call, t acl.ResourceType, name, detail string, err error) {
	if g.audits() {
		e, o := auditEvent(c, t, name, detail, true), g.orderOf(c)
		o.conclude(&e, tally{}.with(&protocol.Refusal{Code: codeOf(err), Reason: orEmpty(errorMessage(err))}))
		o.lines = append(o.lines, heldLine{Event: e})
	}
}

func (g *Guard) record(c *protocol.Call, e audit.Event, t acl.ResourceType) {
	switch key := kmsg.Key(c.Key()); {
	case e.Kind != audit.Change || !e.Allowed:
		g.Audit.Log(e)
	case key == kmsg.Metadata || key == kmsg.StreamsGroupHeartbeat: // they create topics in the background
		e.Outcome = audit.Started
		g.Audit.Log(e)
	default:
		o := g.orderOf(c)
		o.lines = append(o.lines, heldLine{Event: e, entry: cmp.Or(o.next, entry{of: t, name: e.Resource})})
	}
}

func decisionEvent(c *protocol.Call, q acl.Request, d acl.Decision, detail string) audit.Event {
	e := auditEvent(c, q.Type, q.Name, detail, d.Allowed)
	e.Operation, e.Rule = q.Operation.String(), d.Rule()
	return e
}

func auditEvent(c *protocol.Call, t acl.ResourceType, name, detail string, allowed bool) audit.Event {
	who := c.Identity()
	return audit.Event{
		Kind: audit.Change, Allowed: allowed, Principal: who.Principal, Host: who.Host.String(), Listener: who.Listener,
		Mechanism: who.Mechanism, ClientID: c.ClientID(), Request: permissions[c.Key()].name,
		ResourceType: t.String(), Resource: name,
		Detail: detail, Trial: strings.HasPrefix(detail, validateOnlyMark),
		Call: audit.CallID{Conn: c.Conn().ID, Received: c.Received().UnixNano()},
	}
}

// Answered implements protocol.Witness.
func (o *order) Answered(req kmsg.Request, resp kmsg.Response, results []protocol.Refusal) {
	goesOn := false
	if req == nil || resp == nil {
		results = []protocol.Refusal{{Code: protocol.CodeClosed}}
	} else {
		results, goesOn = privateResults(req, resp, results)
	}
	o.intent.Starts = o.intent.Starts || goesOn
	tallies := tallyFor(o.lines, results)
	for _, l := range o.lines {
		if l.Outcome == "" {
			o.conclude(&l.Event, cmp.Or(tallies[l.entry], tallies[entry{}]))
		}
		switch {
		case l.routine != nil:
			o.logSample(l)
		case goesOn || o.intent.Continues != nil:
			o.log.LogRecurring(l.Event)
		case o.intent.Starts:
			o.log.LogFirst(l.Event)
		default:
			o.log.Log(l.Event)
		}
	}
}

func (o *order) logSample(l heldLine) {
	if o.log.Samples(l.Event) {
		for _, l.Detail = range l.routine() {
			o.log.Log(l.Event)
		}
	}
}
