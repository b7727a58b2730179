package console

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/schema"
)

// planFunc reads a submitted form, and returns the change that it requests. If kctl offers the same
// change, its validation errors, losses and warnings come from package ops, and the planFunc adds
// only messages.
type planFunc func() (ops.Change, error)

// addAction adds a form to the page, and runs its change if this request submits that form. After a
// failure, the form keeps the values that the user has entered. A page that sets its Subject must
// do so before it adds forms.
func (v *request) addAction(f page.Form, plan planFunc) {
	if !v.featureAllowed(v.site.Write) {
		if note := (page.Note{Tone: page.ToneInfo, Text: readOnly}); !slices.Contains(v.Notes, note) {
			v.Notes = append(v.Notes, note)
		}
		return
	}
	if v.input("do") == f.Title {
		notes := len(v.Notes)
		err := v.submit(&f, plan)
		if err == nil && v.Status == http.StatusOK { // otherwise the change has built the response
			for _, n := range v.Notes[notes:] { // a redirect would drop them
				v.setNeutralMessage("%s Note: %s.", v.resultMessage, n.Text)
			}
			v.redirect = v.withSuccessMessage(cmp.Or(v.redirect, v.With()), time.Now())
			_, _ = v.Model.ViewAfterChange(v.ctx) // so that the next page shows the change
			return
		}
		if len(f.Losses) > 0 { // format the warnings as they will appear in the result
			for i := notes; i < len(v.Notes); i++ {
				v.Notes[i].Text = "Note: " + v.Notes[i].Text + "."
			}
		}
		if err != nil {
			v.failure, v.redirect, f = toHTTPError(err), "", v.withSubmittedValues(f)
			v.fail(v.failure)
		}
	}
	v.Forms = append(v.Forms, f)
}

// submit plans and runs the change of the posted form f, unless the form must not be applied.
func (v *request) submit(f *page.Form, plan planFunc) error {
	if v.cannotApply != nil {
		return v.cannotApply
	}
	if !v.hiddenFieldMatches("about", v.Subject) {
		return httpErrorf(http.StatusConflict, "Nothing was changed, because what this form refers to was recreated or "+
			"has changed since you opened it. Check this page, then submit the form again.")
	}
	ch, err := plan()
	if err != nil {
		return err
	}
	return v.run(f, ch)
}

// hiddenFieldMatches reports whether a submitted hidden field still has the value that the page
// would give it now. It is also true if either value is empty: a program that posts without loading
// the page has no such field, and has reviewed nothing.
func (v *request) hiddenFieldMatches(name, now string) bool {
	return now == "" || cmp.Or(v.input(name), now) == now
}

// digest returns a hash of values that may be long, or may contain names that are hidden from the
// user.
func digest(values ...any) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(fmt.Sprintln(values...))))
}

func (v *request) confirmed(ch ops.Change) bool {
	return ch.ApprovalWord != "" && v.input("confirm") == ch.ApprovalWord
}

// run executes the change of the form f. The result is shown as a success only if the change has
// completed without a warning. The page waits at most outcomeTimeout for the change to be
// confirmed, and otherwise reports that it has started.
func (v *request) run(f *page.Form, ch ops.Change) error {
	// Losses that include record counts keep changing on a busy topic, so their confirmation is
	// tied only to the page's Subject and the form's values.
	if v.confirmed(ch) && (ch.AlwaysShowLosses || ch.Explicit) {
		ch.Losses = nil
	}
	if ch.Apply != nil {
		ch.Apply = ops.ProgressStep(func() { v.applying = true }).Then(ch.Apply)
	}
	late := false
	if confirm := ch.Confirm; confirm != nil {
		ch.Confirm = func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, outcomeTimeout)
			defer cancel()
			err := confirm(ctx)
			late = ctx.Err() != nil
			return err
		}
	}
	status, err := ops.ChangeRunner{
		NoWait: ch.Confirm == nil,
		Prompt: func(losses []string) error { return v.confirmLosses(f, losses, ch) },
	}.Run(v.ctx, ch)
	switch {
	case status == ops.ChangeUnchanged:
		v.setNeutralMessage("There was nothing to change.")
	case status == ops.ChangeUnconfirmed:
		v.setNeutralMessage("%s The change was saved, but not every broker has confirmed it.", v.resultMessage)
	case status == ops.ChangeStarted && (err == nil || late):
		v.setNeutralMessage("%s", cmp.Or(v.resultMessage, "The operation has started and continues in the background."))
	case errors.Is(err, context.DeadlineExceeded) || err != nil && ops.IsBrokerUnreachable(err):
		return fmt.Errorf("the change was not confirmed, but may have taken effect: %w", err)
	case err != nil:
		return err
	}
	return nil
}

// confirmLosses returns nil if the user has confirmed these losses, and otherwise turns f into a
// confirmation form that lists them. That form carries the submitted values in hidden fields, so
// that the confirmation applies to exactly those values.
func (v *request) confirmLosses(f *page.Form, losses []string, ch ops.Change) error {
	word, same := ch.ApprovalWord, v.hiddenFieldMatches("reviewed", digest(losses))
	if same && v.confirmed(ch) {
		return nil
	}
	fields := []page.Field{hiddenField("reviewed", digest(losses))}
	for _, field := range f.Fields {
		fields = append(fields, hiddenField(field.Name, v.input(field.Name)))
	}
	mistyped := f.Danger && v.input("confirm") != ""
	*f = page.Form{
		Title: f.Title, Losses: losses, Danger: true, Primary: true, // so that no other button seems to confirm
		Help:   ch.IrreversibleWarning() + "You are connected to cluster " + strings.TrimSpace(v.Name+" at "+v.r.Host) + ".",
		Fields: append(fields, page.Field{Name: "confirm", Label: "Type " + word + " to confirm"}),
	}
	switch {
	case !same && !ch.AlwaysShowLosses && !ch.Explicit:
		return httpErrorf(http.StatusConflict, "Nothing was changed, because the losses are no longer those that you "+
			"reviewed. Review them again, then confirm.")
	case mistyped:
		return invalid("Nothing was changed. Type %s to confirm.", word)
	}
	return httpErrorf(http.StatusPreconditionRequired, "Nothing was changed yet. Review the consequences, then confirm.")
}

// reviewButton labels the button of a form that always leads to a confirmation step.
const reviewButton = "Review"

func (v *request) withSubmittedValues(f page.Form) page.Form {
	f.Expanded, f.Fields = true, slices.Clone(f.Fields)
	for i, field := range f.Fields {
		// HTML escaping can make a large value five times as long, and no memory pool accounts for
		// that.
		value := v.input(field.Name)
		if field.Type != "password" && field.Type != "hidden" && len(value) <= schema.MaxBytes {
			f.Fields[i].Value = value
		}
	}
	return f
}

// addPlannedAction adds an action whose plan the page shows. The page computes its plan again for
// the request that submits the form, and do runs only if the plan equals the one that the user has
// seen. The parameter plan contains everything that must not have changed.
func (v *request) addPlannedAction(f page.Form, plan string, do planFunc) {
	seen := digest(plan)
	f.AtBottom, f.Help = true, strings.TrimSpace("Submitting this form executes the plan above. "+f.Help)
	f.Fields = append(f.Fields, hiddenField("seen", seen))
	v.addAction(f, func() (ops.Change, error) {
		if v.input("seen") != seen {
			return ops.Change{}, httpErrorf(http.StatusConflict,
				"Nothing was changed, because the plan has changed since you viewed it. Review the updated plan on this page.")
		}
		return do()
	})
}

func hiddenField(name, value string) page.Field {
	return page.Field{Name: name, Value: value, Type: "hidden"}
}

// rowFormCell returns a table cell whose button opens the form f in place, or an empty cell if the
// console may not change anything. The action with the same title receives the submitted form.
func (v *request) rowFormCell(label string, f page.Form) any {
	if !v.featureAllowed(v.site.Write) {
		return ""
	}
	return v.NewRowForm(label, f)
}
