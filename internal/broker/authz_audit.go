package broker

import (
	"cmp"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// pendingAudit holds the audit lines of a request's allowed changes until the response is sent.
// Each line then gets its outcome from the response, so that no handler can forget to report a
// failure.
type pendingAudit struct {
	log    *audit.Logger
	call   *protocol.Call
	intent kctlmsg.RequestEffect
	next   responseEntry // see Guard.setAuditEntry
	lines  []pendingLine
}

type pendingLine struct {
	audit.Event
	entry responseEntry
	// sampleDetails is set for a request that may be routine application traffic, of which only
	// samples are logged. It returns the details.
	sampleDetails func() []string
}

func (g *Authorizer) audits() bool { return g != nil && g.Audit != nil }

func (g *Authorizer) pendingAuditOf(c *protocol.Call) *pendingAudit {
	return c.Observer(func() protocol.CallObserver { return &pendingAudit{log: g.Audit, call: c} }).(*pendingAudit)
}

// setAuditEntry selects the entry of the response that determines the outcome of the changes that
// are checked next. The default is the entry for their topic or group, or else the whole response.
func (g *Authorizer) setAuditEntry(c *protocol.Call, e responseEntry) {
	if g.audits() {
		g.pendingAuditOf(c).next = e
	}
}

// auditDecision audits a denial, or the use of a permission for a change.
func (g *Authorizer) auditDecision(c *protocol.Call, q acl.Request, d acl.Decision, change bool, detail string) {
	if g.Audit == nil || d.Allowed && !change {
		return
	}
	e := decisionEvent(c, q, d, detail)
	if !change || e.ValidateOnly {
		e.Kind = audit.KindAccess
	}
	g.record(c, e, q.Type)
}

// auditChange writes a change to the audit log. It checks no ACL.
func (g *Authorizer) auditChange(c *protocol.Call, t acl.ResourceType, name, detail string, allowed bool) {
	if g.audits() {
		g.record(c, auditEvent(c, t, name, detail, allowed), t)
	}
}

// auditResult is auditChange for an allowed change that has no entry of its own in the response.
func (g *Authorizer) auditResult(c *protocol.Call, t acl.ResourceType, name, detail string, err error) {
	if g.audits() {
		e, o := auditEvent(c, t, name, detail, true), g.pendingAuditOf(c)
		o.setOutcome(&e, resultSummary{}.with(&protocol.ResponseError{Code: codeOf(err), Reason: orEmpty(errorMessage(err))}))
		o.lines = append(o.lines, pendingLine{Event: e})
	}
}

func (g *Authorizer) record(c *protocol.Call, e audit.Event, t acl.ResourceType) {
	switch key := kmsg.Key(c.Key()); {
	case e.Kind != audit.KindChange || !e.Allowed:
		g.Audit.Log(e)
	case key == kmsg.Metadata || key == kmsg.StreamsGroupHeartbeat: // these create topics in the background
		e.Outcome = audit.OutcomeStarted
		g.Audit.Log(e)
	default:
		o := g.pendingAuditOf(c)
		o.lines = append(o.lines, pendingLine{Event: e, entry: cmp.Or(o.next, responseEntry{resourceType: t, name: e.Resource})})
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
		Kind: audit.KindChange, Allowed: allowed, Principal: who.Principal, Host: who.Host.String(), Listener: who.Listener,
		Mechanism: who.Mechanism, ClientID: c.ClientID(), Request: permissions[c.Key()].name,
		ResourceType: t.String(), Resource: name,
		Detail: detail, ValidateOnly: strings.HasPrefix(detail, validateOnlyMark),
		Call: audit.CallID{Conn: c.Conn().ID, Received: c.ReceivedAt().UnixNano()},
	}
}

// OnComplete implements protocol.CallObserver.
func (o *pendingAudit) OnComplete(req kmsg.Request, resp kmsg.Response, results []protocol.ResponseError) {
	inProgress := false
	if req == nil || resp == nil {
		results = []protocol.ResponseError{{Code: protocol.CodeConnectionClosed}}
	} else {
		results, inProgress = kctlResults(req, resp, results)
	}
	o.intent.Async = o.intent.Async || inProgress
	summaries := summarizeResults(o.lines, results)
	for _, l := range o.lines {
		if l.Outcome == "" {
			o.setOutcome(&l.Event, cmp.Or(summaries[l.entry], summaries[responseEntry{}]))
		}
		switch {
		case l.sampleDetails != nil:
			o.logSample(l)
		case inProgress || o.intent.FirstRequest != nil:
			o.log.LogUnlessRecent(l.Event)
		case o.intent.Async:
			o.log.LogAndSuppressRepeats(l.Event)
		default:
			o.log.Log(l.Event)
		}
	}
}

func (o *pendingAudit) logSample(l pendingLine) {
	if o.log.ShouldSample(l.Event) {
		for _, l.Detail = range l.sampleDetails() {
			o.log.Log(l.Event)
		}
	}
}
