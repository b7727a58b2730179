package console

import (
	"cmp"
	"crypto/hmac"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/karstlog/karst/console/page"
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
	v.said = page.Clip(fmt.Sprintf(format, args...), 1000)
}

// withSuccessMessage adds the action's success message to a redirect address. The message is
// signed, so that a forged link cannot make the console show a text of the forger's choice.
func (v *visit) withSuccessMessage(address string) string {
	path, query, _ := strings.Cut(address, "?")
	q, _ := url.ParseQuery(query) // the console wrote it
	q.Set("done", "1")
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
	switch said := v.param("said"); {
	case said != "" && hmac.Equal([]byte(v.param("seal")), []byte(v.signMessage(said))):
		v.Note(page.Good, said)
	case v.param("done") != "":
		v.Note(page.Good, "Done.")
	}
}
