package console

import (
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops/operr"
)

func TestOperationErrorsMapToHTTPStatuses(t *testing.T) {
	busy := &operr.Error{Kind: operr.KindPrecondition, Text: "busy"}
	denied := operr.WithMessage(kerr.TopicAuthorizationFailed, "not you")
	for want, err := range map[string]error{
		"409 group g: busy":               operr.Wrap("group g", busy),
		"400 no":                          operr.Invalidf("no"),
		"403 not you":                     operr.Wrap("topic t", denied),
		"409 2 errors:\n  busy\n  closed": operr.Join(busy, errors.New("closed")),
		"503 closed":                      errors.New("closed"),
	} {
		if got := fmt.Sprint(statusOf(toHTTPError(err)), " ", toHTTPError(err)); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	if err := toHTTPError(nil); err != nil {
		t.Error(err)
	}
}
