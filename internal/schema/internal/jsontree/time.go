package jsontree

import (
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/timeparse"
)

// Time parses a string as a time. exact is false if the text has sub-nanosecond precision.
func (v *Value) Time() (t time.Time, exact bool, err error) {
	t, err = timeparse.Date(v.Text)
	rest := v.Text[strings.LastIndexAny(v.Text, ".,")+1:]
	fraction := strings.TrimSuffix(rest, strings.TrimLeft(rest, "0123456789"))
	return t, err == nil && len(strings.TrimRight(fraction, "0")) <= 9, err
}
