package console

import (
	"fmt"
	"strings"
	"time"
	_ "time/tzdata" // container images and minimal systems have no zone files

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/util/timeparse"
)

// A form with a time field sends the browser's time zone in the parameter "zone", so that its URL
// means the same instant in every browser. Without JavaScript, times are both shown and parsed in
// UTC.

// parseTime parses a time as kctl does, but in the browser's time zone unless the text specifies
// another.
func (v *request) parseTime(text string) (time.Time, error) {
	text = strings.TrimPrefix(strings.TrimSpace(text), "@")
	zone, err := time.LoadLocation(v.param("zone"))
	if err != nil || zone == time.Local {
		zone = time.UTC
		if timeparse.HasNoZone(text) {
			return time.Time{}, invalid("Your time zone %.60q is unknown. Add a UTC offset such as +01:00 to the time.",
				v.param("zone"))
		}
	}
	_, noAge := timeparse.Duration(text)
	switch number := strings.Trim(text, "+-.0123456789") == "" && strings.Count(text, "-") < 2; {
	case number && (text == "" || strings.ContainsAny(text, "+-.")): // it is probably meant as a shift
		return time.Time{}, invalid("%q is not a valid time. Use a format such as 2026-01-31 14:30 or -2h.", text)
	case !number && noAge == nil:
		text = "-" + text // a duration means that long ago
	}
	t, err := timeparse.TimeIn(text, time.Now(), zone)
	if err != nil {
		return time.Time{}, invalid("%s.", err)
	}
	if t.Unix() < 0 {
		return time.Time{}, invalid("%q is not a time after 1970.", text)
	}
	return t.In(zone), nil
}

// timeParam parses a time from the page's URL, and shows how it was interpreted.
func (v *request) timeParam(name string) (time.Time, error) {
	text := strings.TrimSpace(v.param(name))
	t, err := v.parseTime(text)
	if err != nil || v.ExportFormat() != "" {
		return t, err
	}
	understood := t.Format("Monday, 2006-01-02 15:04:05 ") + t.Location().String()
	if t.Location() != time.UTC {
		understood += t.UTC().Format(" (2006-01-02 15:04:05 UTC)")
	}
	v.AddNote(page.ToneInfo, fmt.Sprintf("%.60q is interpreted as %s.", text, understood))
	if timeparse.MayBeSecondsOrYear(text) {
		v.AddNote(page.ToneWarn, fmt.Sprintf(timeparse.WrongUnitWarning+".", text))
	}
	return t, nil
}

// pinTime adds the UTC offset to a local time in the page's URL, before a form shows it. The time
// then keeps its meaning if somebody in another time zone opens the URL and submits the form.
func (v *request) pinTime(name string) {
	if t, err := v.parseTime(v.param(name)); err == nil && timeparse.HasNoZone(strings.TrimSpace(v.param(name))) {
		address, q := *v.URL, v.URL.Query()
		q.Set(name, t.Format("2006-01-02 15:04:05.999999999 -07:00"))
		address.RawQuery = q.Encode()
		v.URL = &address
	}
}
