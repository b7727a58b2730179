package config

import (
	_ "embed"
	"flag"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var update = flag.Bool("update", false, "write docs/configuration.md")

const docsFile = "../../docs/configuration.md"

// docs/configuration.md is made from the table: go test ./internal/config -run Docs -update.
func TestDocsListEveryOption(t *testing.T) {
	want := docs()
	if *update {
		if err := os.WriteFile(docsFile, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	got, err := os.ReadFile(docsFile)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(want, string(got)); d != "" {
		t.Errorf("run: go test ./internal/config -run Docs -update (-table +file)\n%s", d)
	}
}

func docs() string {
	var b strings.Builder
	b.WriteString(docsIntro + "\n")
	section(&b, "Topic options", "Set these options with `kctl topic create --config` or `kctl topic alter`."+
		" If a row ends with a broker option in parentheses, that option provides the default."+
		" The notes in italics say how the option is handled when a topic is [mirrored](mirror.md).",
		Options(ScopeTopic))
	var own, kafka, later, none []Option
	for _, o := range Options(ScopeBroker) {
		switch {
		case strings.HasPrefix(o.Name, "karst."):
			own = append(own, o)
		case o.Treatment == SupportFull:
			kafka = append(kafka, o)
		case o.Treatment == SupportNotImplemented:
			later = append(later, o)
		default:
			none = append(none, o)
		}
	}
	section(&b, "Karst broker options", "", own)
	section(&b, "Kafka broker options", "These options have the same meaning as in Kafka.", kafka)
	section(&b, "Broker options for unimplemented features",
		"These options belong to features that Karst does not implement yet."+
			" The broker validates, stores and displays them, and logs a warning at startup if they are set.", later)
	section(&b, "Group options", "", Options(ScopeGroup))
	section(&b, "Client metrics subscriptions", "Manage subscriptions with `kctl config set client-metrics NAME`,"+
		" `kafka-client-metrics.sh` or `kafka-configs.sh --entity-type client-metrics`."+
		" See [client telemetry](monitoring.md#client-telemetry).", Options(ScopeClientMetrics))
	b.WriteString("## Accepted without effect\n\nThese Kafka options have no effect in Karst. Their values are" +
		" validated, and `kctl config` displays them. At startup, the broker logs the ones that you have set.\n")
	byReason(&b, none)
	b.WriteString("\nThe following options are accepted in a configuration file, but are not displayed.\n")
	byReason(&b, slices.DeleteFunc(slices.Clone(table().all), func(o Option) bool {
		return o.Scope != ScopeBroker || o.Treatment != SupportHidden
	}))
	b.WriteString("\nThe same applies to `zookeeper.*`, `confluent.*`, `log4j.*` and options that Kafka has removed.\n")
	return b.String()
}

// byReason lists options without effect, in one row for each reason.
func byReason(b *strings.Builder, list []Option) {
	names := map[string][]string{}
	for _, o := range list {
		names[o.Reason] = append(names[o.Reason], "`"+o.Name+"`")
	}
	b.WriteString("\n| options | reason |\n|---|---|\n")
	for _, o := range list {
		if same := names[o.Reason]; same[0] == "`"+o.Name+"`" {
			b.WriteString("| " + strings.Join(same, ", ") + " | " + o.Reason + " |\n")
		}
	}
}

func section(b *strings.Builder, title, text string, list []Option) {
	b.WriteString("## " + title + "\n\n")
	if text != "" {
		b.WriteString(text + "\n\n")
	}
	b.WriteString("| option | type | default | valid values | update mode | description |\n|---|---|---|---|---|---|\n")
	for _, o := range list {
		def := "`" + o.Default + "`"
		switch {
		case o.Null:
			def = "–"
		case o.Default == "":
			def = "empty"
		}
		doc := o.Doc
		switch {
		case o.Treatment == SupportNotImplemented:
			doc += " *Not implemented yet: " + o.Reason + ".*"
		case o.Sensitive:
			doc += " Secret."
		}
		if o.Scope == ScopeTopic && o.carry.IncludesBrokerDefault() {
			doc += " *Mirrored even if inherited from the broker default.*"
		} else if o.Scope == ScopeTopic && !o.carry.AppliesToMirror() {
			doc += " *Not mirrored.*"
		}
		if o.Scope != ScopeBroker && len(o.Synonyms) > 0 {
			doc += " (`" + strings.Join(o.Synonyms, "`, `") + "`)"
		}
		b.WriteString("| `" + o.Name + "` | " + strings.ToLower(o.Type.String()) + " | " + def + " | " + valid(o) + " | " +
			change(o) + " | " + doc + " |\n")
	}
	b.WriteString("\n")
}

func valid(o Option) string {
	if o.Valid == "" {
		return ""
	}
	return "`" + o.Valid + "`"
}

func change(o Option) string {
	switch o.Update {
	case UpdateReadOnly:
		return "restart"
	case UpdatePerBroker:
		return "per broker"
	case UpdateClusterWide:
		return "at run time"
	}
	return "at run time"
}

//go:embed testdata/intro.md
var docsIntro string
