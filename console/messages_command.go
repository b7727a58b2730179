package console

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/humanize"
)

// kctlCommand returns the kctl command line that reads the records which the page shows.
func (b browser) kctlCommand(start string, uncommitted bool) string {
	words := []string{"kctl consume", start}
	if self, ok := b.v.Image().Broker(metadata.BrokerID(b.v.ID)); ok && len(self.Endpoints) > 0 {
		words = append(words, "-b", humanize.ShellWord(address(self.Endpoints[0])))
	}
	if b.Only >= 0 {
		words = append(words, fmt.Sprint("--partitions ", b.Only))
	}
	if b.Only < 0 && b.filter.Key != nil && b.v.param("partition") == allPartitions {
		words = append(words, "--partitions all")
	}
	for _, name := range []string{"key", "text", "where"} {
		if text := b.v.param(name); text != "" && b.filter.IsSet() {
			words = append(words, "--"+name, humanize.ShellWord(text))
		}
	}
	if b.filter.Regex != nil {
		words = append(words, "--grep", humanize.ShellWord(printablePattern(b.filter.Regex.String())))
	}
	if b.filter.Invert {
		words = append(words, "--invert")
	}
	for _, p := range protoParts {
		if subject := b.style.Proto.Get(p.subject); subject != "" {
			words = append(words, p.subjectFlag, humanize.ShellWord(subject))
		}
		if message := b.style.Proto.Get(p.message); message != "" {
			words = append(words, p.messageFlag, humanize.ShellWord(message))
		}
	}
	if uncommitted {
		words = append(words, "--isolation read_uncommitted")
	}
	if strings.HasPrefix(b.Name, "-") {
		words = append(words, "--")
	}
	return strings.Join(append(words, humanize.ShellWord(b.Name)), " ")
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
