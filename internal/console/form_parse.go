package console

import (
	"bytes"
	"crypto/hmac"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/slowclient"
)

// Reading a form has three steps: checking the permission, reserving memory, and counting the
// form's entries. An action's own permission is checked by the Kafka request that it sends, which
// is too late to protect the memory. So a form larger than maxFieldBytes is read only if the user
// has the permission for the action that accepts such a form.
const (
	maxFormBytes  = 8 << 20
	maxFieldBytes = 64 << 10 // of a form without that permission, and of any field but the long ones
	maxFields     = 100
	// formMemoryFactor is how many copies of a large form are in memory at the same time: the raw
	// body, the text, the unescaped value, the record, the batch and the request.
	formMemoryFactor = 6
)

var errExpired = httpErrorf(http.StatusForbidden, "Nothing was changed, because the form has expired. Submit it again. "+
	"If this message returns, make sure that cookies are enabled.")

// longFieldLines returns the line limit of a field that may be long, or 0 for any other field. The
// lines of a value or a schema are not parsed as entries, so only the form's size limits them.
func longFieldLines(name string) int {
	return map[string]int{
		"value": maxFormBytes, "schema": maxFormBytes, "headers": 10_000, "references": schema.MaxReferences,
		"plan": 100_000,
	}[name]
}

// largeFormPermission returns the permission for a large form on the requested page. It reports
// false if the page has no such form.
func (v *request) largeFormPermission() (_ acl.Operation, _ acl.ResourceType, name string, ok bool) {
	switch v.URL.Path {
	case "/topic/messages":
		return acl.Write, acl.Topic, v.param("name"), true
	case "/topic/settings":
		return acl.AlterConfigs, acl.Topic, v.param("name"), true
	case "/group/reset":
		return acl.Read, acl.Group, v.idParam(), true
	case "/config", "/broker":
		return acl.AlterConfigs, acl.Cluster, acl.ClusterResourceName, true
	case "/schemas", "/schemas/subject": // the subject is in the form, or may be an alias
		return acl.Describe, acl.Topic, "", true
	}
	return 0, 0, "", false
}

// readAuthenticatedForm reads the form of an authenticated user, with the size limit that the
// user's permissions allow.
func (v *request) readAuthenticatedForm() error {
	op, kind, name, hasLarge := v.largeFormPermission()
	anyName := acl.Request{Principal: v.principal, Groups: v.auth.Groups, Host: v.host, Operation: op, Type: kind}
	switch {
	case !hasLarge:
	case name == "" && v.AllowsAny(anyName), v.may(op, kind, name):
		return v.readForm(maxFormBytes)
	case v.r.ContentLength > maxFieldBytes:
		return v.require(op, kind, name)
	}
	return v.readForm(maxFieldBytes)
}

// readForm reads a posted form, and checks its origin and its CSRF token. The handler releases
// v.form.
func (v *request) readForm(maxBytes int) error {
	if err := new(http.CrossOriginProtection).Check(v.r); err != nil {
		return httpErrorf(http.StatusForbidden, "The form was rejected because it was submitted from another site.")
	}
	_ = http.NewResponseController(v.w).SetReadDeadline(time.Now().Add(pageTimeout))
	v.form = slowclient.BodyReader{Pool: v.HTTP.Bodies, MaxBytes: maxBytes, Copies: formMemoryFactor}
	text, err := v.form.Read(v.w, v.r)
	switch {
	case errors.Is(err, slowclient.ErrTooLarge):
		return httpErrorf(http.StatusRequestEntityTooLarge, "The form is larger than %d KiB.", maxBytes>>10)
	case errors.Is(err, slowclient.ErrNoMemory):
		return httpErrorf(http.StatusServiceUnavailable, "The broker does not have enough free memory to process this "+
			"form. Try again later.")
	case err != nil:
		return invalid("The form cannot be read: %v", err)
	}
	if v.r.PostForm, err = decodeForm(text); err != nil {
		return err
	}
	if !hmac.Equal([]byte(v.input("token")), []byte(v.Token)) {
		return errExpired
	}
	return nil
}

// decodeForm parses a form, and limits the number of fields and the number of entries in each. An
// action can therefore safely split any field.
func decodeForm(text []byte) (url.Values, error) {
	const tooLarge = http.StatusRequestEntityTooLarge
	if bytes.Count(text, []byte("&")) >= maxFields {
		return nil, httpErrorf(tooLarge, "The form has more than %d fields.", maxFields)
	}
	form, err := url.ParseQuery(string(text))
	if err != nil {
		return nil, invalid("The form cannot be read: %v", err)
	}
	for name := range form {
		switch value, lines := form.Get(name), longFieldLines(name); {
		case lines == 0 && len(value) > maxFieldBytes:
			return nil, httpErrorf(tooLarge, "The field %.40q is larger than %d KiB.", name, maxFieldBytes>>10)
		case lines > 0 && strings.Count(value, "\n") > lines:
			return nil, httpErrorf(tooLarge, "The field %q has more than %d lines.", name, lines)
		}
	}
	return form, nil
}
