package jsontree

import (
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/timeparse"
)

// Time reads a string as a time. It is not exact if the text is finer than nanoseconds.
func (v *Value) Time() (t time.Time, exact bool, err error) {
	t, err = timeparse.Date(v.Text)
	rest := v.Text[strings.LastIndexAny(v.Text, ".,")+1:]
	fraction := strings.TrimSuffix(rest, strings.TrimLeft(rest, "0123456789"))
	return t, err == nil && len(strings.TrimRight(fraction, "0")) <= 9, err
}
