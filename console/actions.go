package console

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/schema"
)

// action adds a form to the page, and runs do if this request submits that form. After a failure,
// the form keeps the values that the user has entered.
func (v *visit) action(f page.Form, do func() error) {
	if !v.featureAllowed(v.site.Write) {
		if note := (page.Note{Tone: page.Info, Text: readOnly}); !slices.Contains(v.Notes, note) {
			v.Notes = append(v.Notes, note)
		}
		return
	}
	if v.input("do") == f.Title {
		err := do()
		if err == nil && v.Status == http.StatusOK { // with another status, do has written the answer
			v.redirect = v.withSuccessMessage(cmp.Or(v.redirect, v.With()))
			_, _ = v.Model.Fresh(v.ctx) // so that the next page shows the change
			return
		}
		if err != nil {
			v.fail(err)
			v.redirect, f = "", v.withSubmittedValues(f)
		}
	}
	v.Forms = append(v.Forms, f)
}

func (v *visit) withSubmittedValues(f page.Form) page.Form {
	f.Open, f.Fields = true, slices.Clone(f.Fields)
	for i, field := range f.Fields {
		// HTML's escapes can make a large value five times as long, in memory that nobody counts.
		value := v.input(field.Name)
		if field.Type != "password" && field.Type != "hidden" && len(value) <= schema.MaxBytes {
			f.Fields[i].Value = value
		}
	}
	return f
}

// plannedAction is an action whose plan the page shows. The page makes its plan anew for the
// request that submits the form, and do runs only if that is the plan which the user has seen. The
// text plan holds what must not have changed.
func (v *visit) plannedAction(f page.Form, plan string, do func() error) {
	digest := fmt.Sprintf("%x", sha256.Sum256([]byte(plan))) // a plan may be long, or have hidden names
	f.Last, f.Help = true, strings.TrimSpace("This form carries out the plan above. "+f.Help)
	f.Fields = append(f.Fields, hiddenField("seen", digest))
	v.action(f, func() error {
		if v.input("seen") != digest {
			return refuse(http.StatusConflict, "Nothing was changed, because the plan is no longer the one that you saw. "+
				"This page shows the new plan.")
		}
		err := do()
		if errors.Is(err, context.DeadlineExceeded) || ops.LostBroker(err) {
			return fmt.Errorf("the change is not confirmed, and may have taken effect: %w", err)
		}
		return err
	})
}

// awaitImage waits briefly until this broker's metadata shows a change. It may learn of one a
// moment after the controller.
func (v *visit) awaitImage(shows func(*metadata.Image) bool) bool {
	ctx, cancel := v.shortContext()
	defer cancel()
	for !shows(v.Image()) {
		if !tick.Sleep(ctx.Done(), 10*time.Millisecond) {
			return false
		}
	}
	return true
}

func hiddenField(name, value string) page.Field {
	return page.Field{Name: name, Value: value, Type: "hidden"}
}

// destructiveAction is an action that the user confirms by typing a word.
func (v *visit) destructiveAction(f page.Form, word string, do func() error) {
	v.action(withConfirmationField(f, word), func() error {
		if v.input("confirm") != word {
			return invalid("Nothing was changed. Type %s to confirm.", word)
		}
		return do()
	})
}

func withConfirmationField(f page.Form, word string) page.Form {
	f.Danger, f.Fields = true, append(f.Fields, page.Field{Name: "confirm", Label: "Type " + word + " to confirm"})
	return f
}

// rowFormCell returns a table cell whose button opens the form f in place, or an empty cell if the
// console may not change anything. The action with the same title receives the submitted form.
func (v *visit) rowFormCell(label string, f page.Form) any {
	if !v.featureAllowed(v.site.Write) {
		return ""
	}
	return v.InRow(label, f)
}

// setSuccessMessage sets the message that the next page shows if the current action succeeds.
func (v *visit) setSuccessMessage(format string, args ...any) {
	v.said = page.Clip(strings.TrimSpace(fmt.Sprintf(format, args...)), 1000)
}

// setNeutralMessage is setSuccessMessage for an action that has only begun, or has notes. The
// message does not get the colour of a success.
func (v *visit) setNeutralMessage(format string, args ...any) {
	v.setSuccessMessage(format, args...)
	v.saidNeutrally = true
}

// withSuccessMessage adds the action's success message to a redirect address. The message is
// signed, so that a forged link cannot make the console show a text of the forger's choice.
func (v *visit) withSuccessMessage(address string) string {
	path, query, _ := strings.Cut(address, "?")
	q, _ := url.ParseQuery(query) // the console wrote it
	if !v.saidNeutrally {
		q.Set("done", "1")
	}
	if v.said != "" {
		q.Set("said", v.said)
		q.Set("seal", v.signMessage(v.said))
	}
	return path + "?" + q.Encode()
}

func (v *visit) signMessage(text string) string {
	return v.site.sessions.sign("said", v.cookie, text)[:24]
}

func (v *visit) showSuccessMessage() {
	said, done := v.param("said"), v.param("done") != ""
	switch signed := said != "" && hmac.Equal([]byte(v.param("seal")), []byte(v.signMessage(said))); {
	case signed && done:
		v.Note(page.Good, said)
	case signed:
		v.Note(page.Info, said)
	case done:
		v.Note(page.Good, "Done.")
	}
}
