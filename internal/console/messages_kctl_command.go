package console

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/console/records"
	"github.com/karstlog/karst/internal/util/humanize"
)

// kctlCommand returns the kctl command line that reads the records which the page shows.
func (b recordBrowser) kctlCommand(position string, uncommitted bool) string {
	words := []string{"kctl consume", position}
	if self, ok := b.v.Image().Broker(metadata.BrokerID(b.v.ID)); ok && len(self.Endpoints) > 0 {
		words = append(words, "-b", humanize.ShellQuote(address(self.Endpoints[0])))
	}
	for _, name := range []string{"key", "text", "where"} {
		if text := b.v.param(name); text != "" && b.filter.IsSet() {
			words = append(words, "--"+name, humanize.ShellQuote(text))
		}
	}
	if b.filter.Regex != nil {
		words = append(words, "--grep", humanize.ShellQuote(printablePattern(b.filter.Regex.String())))
	}
	if b.filter.Invert {
		words = append(words, "--invert")
	}
	for _, p := range protoParts {
		if subject := b.style.Proto.Get(p.subject); subject != "" {
			words = append(words, p.subjectFlag, humanize.ShellQuote(subject))
		}
		if message := b.style.Proto.Get(p.message); message != "" {
			words = append(words, p.messageFlag, humanize.ShellQuote(message))
		}
	}
	if uncommitted {
		words = append(words, "--isolation read_uncommitted")
	}
	if strings.HasPrefix(b.Name, "-") {
		words = append(words, "--")
	}
	return strings.Join(append(words, humanize.ShellQuote(b.Name)), " ")
}

// rangeFlags returns the flags with which kctl consume reads exactly the offsets of a cursor.
func rangeFlags(c records.Cursor) string {
	var partitions, starts, ends []string
	for _, p := range slices.Sorted(maps.Keys(c)) {
		partitions = append(partitions, fmt.Sprint(p))
		starts, ends = append(starts, fmt.Sprintf("%d:%d", p, c[p].From)), append(ends, fmt.Sprintf("%d:%d", p, c[p].To))
	}
	return fmt.Sprintf("--partitions %s --start %s --end %s --exit",
		strings.Join(partitions, ","), strings.Join(starts, ","), strings.Join(ends, ","))
}

// printablePattern escapes the characters of a regular expression that a terminal would act on.
func printablePattern(pattern string) string {
	var b strings.Builder
	for _, r := range pattern {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			fmt.Fprintf(&b, `\x{%x}`, r)
		}
	}
	return b.String()
}
