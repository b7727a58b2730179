package ui

import (
	"slices"
	"strings"
)

// The states that are coloured, in lower case: red for a failure, and yellow for a risk or a
// temporary condition. Healthy states stay plain, so that the others stand out.
var (
	redStates = []string{
		"critical", "dead", "failed", "failing", "fenced", "gave-up", "impaired", "lost", "no answer",
		"no-dead-letters", "offline", "stuck", "unreadable", "will-lose",
	}
	yellowStates = []string{
		"draining", "expiring", "falling-behind", "held", "locks-expire", "not seen", "partial", "rebalancing",
		"throttled", "unconfirmed", "unfinished", "warning", "window-full",
	}
)

// ColourByState returns a text for stdout in the colour of a state. The text must already be
// escaped and wrapped.
func (s *Session) ColourByState(state, text string) string {
	switch state = strings.ToLower(state); {
	case s.OutColours && slices.Contains(redStates, state):
		return withSGR("31", text)
	case s.OutColours && slices.Contains(yellowStates, state):
		return withSGR("33", text)
	}
	return text
}

func withSGR(sgr, text string) string { return "\x1b[" + sgr + "m" + text + "\x1b[0m" }
