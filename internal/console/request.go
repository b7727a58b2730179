package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/util/slowclient"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const readOnly = "The console is read-only. To allow changes, enable security or set karst.console.write=true"

// request is the state of one HTTP request to the console, including the page that is built as its
// response.
type request struct {
	*page.Page
	*Backend
	site *site
	ctx  context.Context
	w    http.ResponseWriter
	r    *http.Request

	cookie, principal string
	auth              AuthInfo
	hasSession        bool
	form              slowclient.BodyReader
	host              netip.Addr
	view              *clusterview.View // unfiltered: pages must check permissions
	client            *kgo.Client       // acts as the principal
	admin             *kadm.Client
	redirect          string
	resultMessage     string // describes what the action has changed
	neutralResult     bool
	cannotApply       error                                      // why the posted form must not be applied
	applying          bool                                       // the form's change has begun
	failure           error                                      // the error of the form's action
	impairments       func(int32) (kctlmsg.ImpairedBroker, bool) // set by the first call of impairment
}

type httpError struct {
	status int
	text   string
}

func (r httpError) Error() string { return r.text }

func httpErrorf(status int, format string, args ...any) error {
	return httpError{status, fmt.Sprintf(format, args...)}
}

func invalid(format string, args ...any) error {
	return httpErrorf(http.StatusBadRequest, format, args...)
}

// withBrokerMessage replaces the text of a Kafka error by the broker's message, if there is one.
// The HTTP status stays that of the error.
func withBrokerMessage(err error, message string) error {
	if err == nil || message == "" {
		return err
	}
	return httpError{statusOf(err), message}
}

func statusOf(err error) int {
	if r, ok := errors.AsType[httpError](err); ok {
		return r.status
	}
	switch k, ok := errors.AsType[*kerr.Error](err); {
	case operr.IsStringTooLong(err):
		return http.StatusBadRequest
	case !ok || k.Retriable:
		return http.StatusServiceUnavailable
	case strings.HasSuffix(k.Message, "AUTHORIZATION_FAILED"):
		return http.StatusForbidden
	}
	return http.StatusBadRequest
}

func (v *request) fail(err error) {
	if err != nil {
		v.Status = statusOf(err)
		v.AddNote(page.ToneBad, page.Truncate(operr.TextWithoutErrorCodes(err.Error()), 1000))
	}
}

// warnIfIncomplete shows a non-nil error as a warning that the page is incomplete. The rest of the
// page is still shown.
func (v *request) warnIfIncomplete(err error) {
	if err != nil {
		v.MarkIncomplete("This page is incomplete: " + page.Truncate(operr.TextWithoutErrorCodes(err.Error()), 1000))
	}
}

// shortContext returns a context with a short timeout for one part of a page, so that a stalled
// broker does not use up the time of the other parts.
func (v *request) shortContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(v.ctx, partTimeout)
}

func (v *request) posted() bool { return v.r.Method == http.MethodPost }

func (v *request) param(name string) string { return v.URL.Query().Get(name) }

func (v *request) input(name string) string { return v.r.PostForm.Get(name) }

func (v *request) identity() protocol.Identity {
	return protocol.Identity{Principal: v.principal, Groups: v.auth.Groups, Host: v.host}
}

func (v *request) decide(op acl.Operation, t acl.ResourceType, name string) acl.Decision {
	return v.Decide(v.aclRequest(op, t, name))
}

// decideForReader implements health.AuthorizeFunc: it is decide, but an empty name stands for all names.
func (v *request) decideForReader(op acl.Operation, t acl.ResourceType, name string) acl.Decision {
	q := v.aclRequest(op, t, name)
	q.AllNames = name == ""
	return v.Decide(q)
}

func (v *request) aclRequest(op acl.Operation, t acl.ResourceType, name string) acl.Request {
	return acl.Request{Principal: v.principal, Groups: v.auth.Groups, Host: v.host, Operation: op, Type: t, Name: name}
}

func (v *request) may(op acl.Operation, t acl.ResourceType, name string) bool {
	return v.decide(op, t, name).Allowed
}

func (v *request) seesTopic(name string) bool { return v.may(acl.Describe, acl.Topic, name) }

// require returns an error unless the user may perform op on the resource. Unlike the method may,
// it writes a denial to the audit log, so use it for resources that the request itself names.
func (v *request) require(op acl.Operation, t acl.ResourceType, name string) error {
	d := v.decide(op, t, name)
	if d.Allowed {
		return nil
	}
	v.auditAccess(op, t, name, false)
	if group := d.GroupPrincipal(); group != "" {
		return httpErrorf(http.StatusForbidden, "%s is a member of %s, which is denied the %s permission on %s %q.",
			v.principal, group, op, t, name)
	}
	return httpErrorf(http.StatusForbidden, "%s does not have the %s permission on %s %q.", v.principal, op, t, name)
}

// auditAccess writes an access to the audit log.
func (v *request) auditAccess(op acl.Operation, t acl.ResourceType, name string, allowed bool) {
	v.Audit.Log(audit.Event{
		Kind: audit.KindAccess, Allowed: allowed, Principal: v.principal, Host: v.host.String(), Listener: "http",
		Request: v.URL.Path, Operation: op.String(), ResourceType: t.String(), Resource: page.Truncate(name, 1000),
		Rule: v.decide(op, t, name).Rule(),
	})
}

// featureAllowed reports whether a guarded feature, such as reading records, is available: its
// setting is on, security is on, or the port is on loopback and the request has passed no proxy.
func (v *request) featureAllowed(setting bool) bool {
	return setting || v.site.secured() || v.site.Loopback && !proxied(v.r)
}

// addQueryForm adds the form that chooses what the page shows.
func (v *request) addQueryForm(title string, fields ...page.Field) {
	for i, f := range fields {
		if f.Time {
			v.pinTime(f.Name)
		}
		fields[i].Value = v.param(f.Name)
	}
	v.Query = &page.Form{Title: title, Fields: fields}
}

func (v *request) history(span time.Duration, series ...clusterview.Series) (time.Time, []page.Sparkline) {
	h := v.Model.History(v.ctx, span, series...)
	trends := make([]page.Sparkline, len(series))
	for i, points := range h.Points {
		for _, p := range points {
			trends[i] = append(trends[i], int64(p))
		}
	}
	return h.Start, trends
}

// addCharts adds a chart of each series over the time span that the user chose. The parameter now
// holds the current value of each series.
func (v *request) addCharts(series []clusterview.Series, now ...clusterview.Count) {
	span := 15 * time.Minute
	v.Span = "15m"
	for _, choice := range []string{"15m", "1h", "6h", "24h"} {
		v.Spans = append(v.Spans, link(choice, v.With("span", choice)))
		if v.param("span") == choice {
			v.Span = choice
			span, _ = time.ParseDuration(choice)
		}
	}
	start, trends := v.history(span, series...)
	v.Marks = chartMarks(v, series[0], start)
	for i, s := range series {
		switch s.Of {
		case clusterview.SeriesBytesIn:
			page.AddChart(v.Page, "Produced", start, trends[i], page.Rate(now[i]))
		case clusterview.SeriesBytesOut:
			page.AddChart(v.Page, "Consumed", start, trends[i], page.Rate(now[i]))
		case clusterview.SeriesLag:
			page.AddChart(v.Page, "Lag in records", start, trends[i], now[i])
		}
	}
}

// parseNumber reads a whole number that is not negative. Empty text gives -1.
func parseNumber[N int16 | int32 | int64](label, text string) (N, error) {
	if text = strings.TrimSpace(text); text == "" {
		return -1, nil
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 || int64(N(n)) != n {
		return 0, invalid("%s: %q is not a whole number, or is out of range.", label, text)
	}
	return N(n), nil
}

func requiredNumber[N int32 | int64](label, text string) (N, error) {
	n, err := parseNumber[N](label, text)
	if n < 0 {
		return 0, invalid("%s: a number is required.", label)
	}
	return n, err
}

// parsePairs reads lines of the form name=value.
func parsePairs(text string) (all [][2]string, _ error) {
	for line := range strings.Lines(text) {
		if name, value, ok := strings.Cut(line, "="); ok {
			all = append(all, [2]string{strings.TrimSpace(name), strings.TrimSpace(value)})
		} else if line = strings.TrimSpace(line); line != "" {
			return nil, invalid("%.100q is not in the format name=value.", line)
		}
	}
	return all, nil
}

func link(value any, href string) page.Link { return page.Link{Value: value, Href: href} }

func badge(tone page.Tone, text string) page.Badge { return page.Badge{Tone: tone, Text: text} }

func urlByName(path, name string) string { return path + "?name=" + url.QueryEscape(name) }

func topicLink(name string) page.Link { return link(name, urlByName("/topic", name)) }

// urlByID returns the URL of the page of a group or transaction. The id is escaped twice, because
// browsers rewrite line breaks and invalid UTF-8 in the hidden fields of forms.
func urlByID(path, id string) string { return urlByName(path, url.PathEscape(id)) }

func (v *request) idParam() string {
	if id, err := url.PathUnescape(v.param("name")); err == nil {
		return id
	}
	return v.param("name")
}

func groupLink(id string) page.Link { return link(id, urlByID("/group", id)) }

func brokerLink(id int32) any {
	if id < 0 {
		return nil
	}
	return link(page.ID(id), brokerURL(id))
}

func brokerURL(id int32) string { return fmt.Sprint("/broker?id=", id) }

// offsetCell returns the cell for an offset. A negative offset gives an empty cell, not
// "unknown".
func offsetCell(offset int64) any {
	if offset < 0 {
		return nil
	}
	return page.ID(offset)
}
