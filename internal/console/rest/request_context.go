package rest

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/protocol/errorstats"
)

// call is one HTTP request.
type call struct {
	s     *Service
	w     http.ResponseWriter
	r     *http.Request
	ctx   context.Context
	user  User
	query url.Values
	began time.Time

	routed     bool // a route matches the method and path
	statusSent bool
	warning    string // the request's first warning

	deniedPermission errorstats.Permission // zero unless a permission was denied

	// batchBytes bounds a batch with several records. It comes from the topic's settings in the
	// metadata image batchImage.
	batchBytes int
	batchImage *metadata.Image
	// confluent is config.ConfluentJSONKey in that image. Without it, fields that have no effect
	// are ignored, as earlier releases did.
	confluent bool
}

// topic returns a topic on which the user has a permission. The partition leaders check the
// permission again, but a denial here comes before the body is read, and does not reveal whether
// the topic exists.
func (c *call) topic(name string, op acl.Operation) (*metadata.Topic, error) {
	if err := c.require(name, op); err != nil {
		return nil, err
	}
	t, ok := c.s.o.Image().Topic(name)
	if !ok {
		return nil, operr.WithMessage(kerr.UnknownTopicOrPartition,
			"topic "+name+" does not exist; create it with kctl topic create")
	}
	return t, nil
}

// require returns an error unless the user has a permission on a topic.
func (c *call) require(topic string, op acl.Operation) error {
	if c.allows(op, acl.Topic, topic) {
		return nil
	}
	return operr.WithMessage(kerr.TopicAuthorizationFailed,
		c.user.Principal+" does not have the "+op.String()+" permission on topic "+topic)
}

// allows reports whether the user has a permission. It audits every denial, and every read that is
// allowed.
func (c *call) allows(op acl.Operation, t acl.ResourceType, name string) bool {
	u := c.user
	d := c.s.o.Decide(acl.Request{
		Principal: u.Principal, Groups: u.Groups, Host: u.Host, Operation: op, Type: t, Name: name,
	})
	if d.Allowed && c.r.Method != http.MethodGet {
		return true
	}
	e := c.accessEvent(op, t, name)
	e.Allowed, e.Rule = d.Allowed, d.Rule()
	if d.Allowed {
		c.s.o.Audit.LogUnlessRecent(e)
	} else {
		c.s.o.Audit.Log(e)
		c.deniedPermission = errorstats.Permission{Operation: int8(op), ResourceType: int8(t), Resource: name, DenyACL: d.DenyRule()}
		c.s.o.ErrorStats.AddDenial(errorstats.ACLDenial{Caller: c.caller(), Groups: u.Groups, Request: "HTTP", Permission: c.deniedPermission})
	}
	return d.Allowed
}

// accessEvent returns the audit log's line for an access that is allowed.
func (c *call) accessEvent(op acl.Operation, t acl.ResourceType, name string) audit.Event {
	return audit.Event{
		Kind: audit.KindAccess, Allowed: true, Principal: c.user.Principal, Host: c.user.Host.String(),
		Listener: config.HTTPListener, ClientID: clientID, Request: c.r.URL.Path, Operation: op.String(),
		ResourceType: t.String(), Resource: name,
	}
}

// currentTopic returns the newest state of a topic.
func (c *call) currentTopic(t *metadata.Topic) (*metadata.Topic, error) {
	if now, ok := c.s.o.Image().TopicByID(t.ID); ok {
		return now, nil
	}
	return nil, operr.WithMessage(kerr.UnknownTopicOrPartition, "topic "+t.Name+" was deleted")
}

// retry repeats a step that fails with a retriable error, as during a change of leaders.
func (c *call) retry(step func() error) error {
	return ops.Retry{Retriable: retriable, Backoff: retryBackoff, Timeout: ops.FailoverTimeout}.Do(c.ctx, step)
}

// warn adds a warning to the response. It is sent as a header, because streams and the REST Proxy's
// responses have no place for one in their bodies.
func (c *call) warn(format string, args ...any) {
	if c.warning == "" {
		c.warning = fmt.Sprintf(format, args...)
		c.w.Header().Set("Karst-Warning", c.warning)
	}
}

// warningMember returns the warning as a further member of a JSON object, or "".
func (c *call) warningMember() string {
	if c.warning == "" {
		return ""
	}
	return string(recordops.AppendJSONString([]byte(`,"warning":`), []byte(c.warning)))
}

// sendStatus sends the status. The content type is JSON unless the handler has set another.
func (c *call) sendStatus(status int) {
	if c.w.Header().Get("Content-Type") == "" {
		c.w.Header().Set("Content-Type", "application/json")
	}
	c.w.WriteHeader(status)
	c.statusSent = true
}

func (c *call) reply(status int, body []byte) error {
	c.w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	c.sendStatus(status)
	return c.send(body)
}

func (c *call) replyJSON(v any) error { return c.reply(http.StatusOK, jsonLine(v)) }

func jsonLine(v any) []byte {
	text, _ := json.Marshal(v) // only of this package's types, which always encode
	return append(text, '\n')
}
