package ui

import (
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/timetext"
)

// PastTime reads the flag that gives the time up to which a command deletes or restores, and prints
// the time as it has understood it.
func (s *Session) PastTime(c *cli.Context, flag string) (time.Time, error) {
	text, now := c.String(flag), s.Now()
	t, err := timetext.Past(text, now)
	if err != nil {
		return t, exit.Usagef("--%s: %s", flag, err)
	}
	s.Say("--%s is %s (%s)", flag, units.FormatMillis(t.UnixMilli()), units.FormatAgo(t, now))
	if timetext.MayBeOtherUnit(text) {
		s.Warn(timetext.OtherUnitWarning, text)
	}
	return t, nil
}
