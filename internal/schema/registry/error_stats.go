package registry

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/schema/registry/routes"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/errorstats"
)

// countDenial records a missing permission for `kctl doctor`. It skips the console's calls, as the
// broker does: the console shows the error to its user, and no application is waiting for the
// permission.
func (u *userCall) countDenial(q acl.Request) {
	if u.isConsole {
		return
	}
	u.o.ErrorStats.AddDenial(errorstats.ACLDenial{
		Caller: u.who.Caller(u.clientID), Groups: q.Groups, Request: "Registry",
		Operation: int8(q.Operation), ResourceType: int8(q.Type), Resource: q.Name,
	})
}

// countErrorResponse adds a response to the broker's error statistics if it is an error.
func (u *userCall) countErrorResponse(ctx context.Context, a routes.Response, began time.Time) {
	e := a.Err
	if e == nil || ctx.Err() != nil {
		return
	}
	r := errorstats.ClientError{
		Caller: u.who.Caller(u.clientID), Request: "Registry", Error: errorstats.HTTPErrorName(a.Status),
		Reason: fmt.Sprintf("error %d: %s", e.Code, e.Message), Name: u.method + " " + u.path, Waited: time.Since(began),
	}
	segments := strings.Split(u.path, "/")
	precedesSubject := func(s string) bool { return s == "subjects" || s == "config" || s == "mode" }
	if i := slices.IndexFunc(segments, precedesSubject) + 1; i > 0 && i < len(segments) {
		subject, _ := url.PathUnescape(segments[i]) // a malformed subject maps to no topic
		r.Topic = state.TopicOfSubject(subject)
	}
	r.Class = errorstats.ClassOf(r.Request, r.Error)
	switch {
	case (e.Code == state.CodeNoRoute || e.Code == state.CodeNoMethod) && u.method != http.MethodPost: // a port probe
		r.Class = errorstats.ClassExpected
	case e.Code == state.CodeNoConfig, e.Code == state.CodeNoMode: // the subject has no setting of its own
		r.Class = errorstats.ClassExpected
	case e.Busy: // karst.memory.limit, which one client's calls can reach
		r.Class = errorstats.ClassClientFault
	}
	u.o.ErrorStats.Add(r)
}
