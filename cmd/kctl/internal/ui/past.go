package ui

import (
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/timetext"
)

// ParsePastTime reads the flag that gives the time up to which a command deletes or restores, and prints
// the time as it has understood it.
func (s *Session) ParsePastTime(c *cli.Context, flag string) (time.Time, error) {
	text, now := c.String(flag), s.Now()
	t, err := timetext.PastTime(text, now)
	if err != nil {
		return t, exit.Usagef("--%s: %s", flag, err)
	}
	s.Info("--%s is %s (%s)", flag, units.FormatTimestamp(t.UnixMilli()), units.FormatAgo(t, now))
	if timetext.MayBeSecondsOrYear(text) {
		s.Warn(timetext.WrongUnitWarning, text)
	}
	return t, nil
}
