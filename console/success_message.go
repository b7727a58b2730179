package console

import (
	"crypto/hmac"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/internal/humanize"
)

// recentMessage is how long a success message is shown as current. The message is part of the page's
// address, which can be opened again when the change has been undone.
const recentMessage = 2 * time.Minute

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
func (v *visit) withSuccessMessage(address string, now time.Time) string {
	path, query, _ := strings.Cut(address, "?")
	q, _ := url.ParseQuery(query) // the console wrote it
	if !v.saidNeutrally {
		q.Set("done", "1")
	}
	if v.said != "" {
		q.Set("said", v.said)
		q.Set("seal", v.seal(v.said, now.Unix()))
	}
	return path + "?" + q.Encode()
}

// seal returns the time of a message, followed by a signature of both.
func (v *visit) seal(text string, unix int64) string {
	at := strconv.FormatInt(unix, 10) + "."
	return at + v.site.sessions.sign("said", v.cookie, at+text)[:24]
}

func (v *visit) showSuccessMessage(now time.Time) {
	said, done := v.param("said"), v.param("done") != ""
	at, _, _ := strings.Cut(v.param("seal"), ".")
	unix, _ := strconv.ParseInt(at, 10, 64) // the signature of an invalid time does not match
	age := now.Sub(time.Unix(unix, 0))
	switch signed := said != "" && hmac.Equal([]byte(v.param("seal")), []byte(v.seal(said, unix))); {
	case signed && age > recentMessage:
		v.Note(page.Info, "The result of an action "+humanize.Duration(age.Truncate(time.Minute))+" ago was: "+said)
	case signed && done:
		v.Note(page.Good, said)
	case signed:
		v.Note(page.Info, said)
	case done:
		v.Note(page.Good, "Done.")
	}
	if v.param("again") != "" {
		v.Note(page.Info, "The form was submitted more than once, but was applied only once.")
	}
}
