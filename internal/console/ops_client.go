package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
)

// ops returns the client for package ops, whose operations the console shares with kctl. The client
// has the permissions of the logged-in user.
func (v *request) ops() ops.Client {
	return ops.Client{
		Kafka: v.client, Admin: v.admin, Timeout: pageTimeout, Now: time.Now,
		Derive: v.connect, Warn: v.warn,
	}
}

// warn adds a warning, unless the page already shows it in the message of the action that led here.
// The warnings of a posted form are all kept, because they become that message.
func (v *request) warn(format string, args ...any) {
	text := operr.TextWithoutErrorCodes(fmt.Sprintf(format, args...))
	if v.posted() || !slices.ContainsFunc(v.Notes, func(n page.Note) bool { return strings.Contains(n.Text, text) }) {
		v.AddNote(page.ToneWarn, text)
	}
}

// connect returns a Kafka client with the user's permissions. The revocation check must come after
// the client is created; package userconn explains why.
func (v *request) connect(more ...kgo.Opt) (*kgo.Client, error) {
	client, err := v.Relay.Client(v.identity(), more...)
	if err != nil || v.auth.Revoked == nil {
		return client, err
	}
	if err := v.auth.Revoked(); err != nil {
		client.Close()
		return nil, err
	}
	return client, nil
}

// detachFromSession wraps a step that may revoke the user's own credentials, so that the revocation
// does not cancel the step halfway. A revocation by somebody else still closes the step's
// connections.
func detachFromSession(step ops.ChangeStep) ops.ChangeStep {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), pageTimeout)
		defer cancel()
		return step(ctx)
	}
}

var statusByErrorKind = map[operr.Kind]int{
	operr.KindInvalid: http.StatusBadRequest, operr.KindNotFound: http.StatusNotFound, operr.KindConflict: http.StatusConflict,
	operr.KindPrecondition: http.StatusConflict, operr.KindTimeout: http.StatusServiceUnavailable,
}

// toHTTPError turns the error of an operation into an error with an HTTP status and a text for the
// page. It returns nil for nil.
func toHTTPError(err error) error {
	if several, ok := errors.AsType[*operr.MultiError](err); ok {
		return httpError{statusOf(toHTTPError(several.First())), err.Error()}
	}
	if errors.Is(err, operr.ErrDenied) {
		return httpError{http.StatusForbidden, err.Error()}
	}
	for e := err; e != nil; {
		f, ok := errors.AsType[*operr.Error](e)
		if !ok {
			break
		}
		if f.Kind != 0 {
			return httpError{statusByErrorKind[f.Kind], err.Error()}
		}
		e = f.Err
	}
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return httpError{http.StatusNotFound, err.Error()}
	}
	if b, ok := errors.AsType[*operr.BrokerError](err); ok {
		return withBrokerMessage(err, b.Message)
	}
	return err
}

// asSentence turns a message of package ops, which begins with a word in lower case, into a sentence.
func asSentence(message string) string { return strings.ToUpper(message[:1]) + message[1:] + "." }
