package console

import (
	"crypto/hmac"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/util/humanize"
)

// messageFreshness is how long a success message is shown as current. The message is part of the
// page's URL, which may be opened again after the change has been undone.
const messageFreshness = 2 * time.Minute

// setSuccessMessage sets the message that the next page shows if the current action succeeds.
func (v *request) setSuccessMessage(format string, args ...any) {
	v.resultMessage = page.Truncate(strings.TrimSpace(fmt.Sprintf(format, args...)), 1000)
}

// setNeutralMessage is setSuccessMessage for an action that has only begun, or has notes. The
// message does not get the colour of a success.
func (v *request) setNeutralMessage(format string, args ...any) {
	v.setSuccessMessage(format, args...)
	v.neutralResult = true
}

// withSuccessMessage adds the action's success message to a redirect URL. The message is signed, so
// that a forged link cannot make the console show arbitrary text.
func (v *request) withSuccessMessage(address string, now time.Time) string {
	path, query, _ := strings.Cut(address, "?")
	q, _ := url.ParseQuery(query) // the console wrote it
	if !v.neutralResult {
		q.Set("done", "1")
	}
	if v.resultMessage != "" {
		q.Set("said", v.resultMessage)
		q.Set("seal", v.signMessage(v.resultMessage, now.Unix()))
	}
	return path + "?" + q.Encode()
}

// signMessage returns the time of a message, followed by a signature of the time and the text.
func (v *request) signMessage(text string, unix int64) string {
	at := strconv.FormatInt(unix, 10) + "."
	return at + v.site.sessions.sign("said", v.cookie, at+text)[:24]
}

func (v *request) showSuccessMessage(now time.Time) {
	message, done := v.param("said"), v.param("done") != ""
	at, _, _ := strings.Cut(v.param("seal"), ".")
	unix, _ := strconv.ParseInt(at, 10, 64) // the signature of an invalid time does not match
	age := now.Sub(time.Unix(unix, 0))
	switch signed := message != "" && hmac.Equal([]byte(v.param("seal")), []byte(v.signMessage(message, unix))); {
	case signed && age > messageFreshness:
		v.AddNote(page.ToneInfo, "The result of an action "+humanize.Duration(age.Truncate(time.Minute))+" ago was: "+message)
	case signed && done:
		v.AddNote(page.ToneGood, message)
	case signed:
		v.AddNote(page.ToneInfo, message)
	case done:
		v.AddNote(page.ToneGood, "Done.")
	}
	if v.param("again") != "" {
		v.AddNote(page.ToneInfo, "The form was submitted more than once, but was applied only once.")
	}
}
