package configload

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/config"
)

// input is what Load has read, before any of it is interpreted.
type input struct {
	o    Options
	host *Host

	image       string // imagePlain or imageCompat; empty outside of an image
	mountedFile bool   // o.File is one of imageConfigFiles, and was not given explicitly

	settings []setting // of all sources, in rising order of precedence
	env      environment
	dialect  dialect
	warnings []Warning
}

// loader holds the state of one interpretation of the input. It collects all problems, so that the
// operator can correct them in one go.
type loader struct {
	*LoadedConfig
	*input
	raw map[string]setting // all sources merged, and the settings derived from them

	skipped          map[string]bool             // the ignorable sources that an earlier attempt has rejected
	kafkaDifferences []config.ProblematicSetting // where Kafka's value is not used, because it may be less safe

	existing   bool     // the data directory holds a broker already
	fromVoters bool     // see config.Cluster.FromVoters
	optional   []string // see config.Broker.OptionalAddrs

	used        map[string]bool   // settings that take effect through derived ones
	rejected    map[string]string // the reason, by setting
	errSettings []setting         // the settings that the errors are about
	errs        []error
	secretTexts []string // see secrets.go
}

// translateKafkaSettings derives Karst's settings from those of Kafka and its images. Each step
// sees the results of the earlier ones.
func (l *loader) translateKafkaSettings() {
	for _, name := range l.names() {
		if o, _ := config.Lookup(config.ScopeBroker, name); o.Type == config.TypeList {
			l.rewrite(name, strings.TrimRight(l.value(name), ", ")) // Kafka 3 accepts a comma at the end
		}
	}
	for _, name := range namesOf("log.retention.ms") {
		if l.number(name) < 0 {
			l.rewrite(name, "-1") // for Kafka, every negative number means no limit
		}
	}
	if l.image != "" {
		l.chooseImageDataDir()
	}
	l.translateMetadataDir()
	l.existing = l.holdsBrokerData(l.dataDir())
	if l.image != "" {
		l.runCommands()
	}
	l.translateHostAndPort()
	if l.image != "" {
		l.deriveImageListeners()
	}
	if l.o.KafkaCompat && !l.has("advertised.listeners") {
		l.derive("listeners", "PLAINTEXT://:9092", "Kafka default")
	}
	l.translateQuorum()
	l.translateAuthSettings()
}

// translateMetadataDir puts the data directory into metadata.log.dir, unless the metadata is somewhere else already.
func (l *loader) translateMetadataDir() {
	const option = "metadata.log.dir"
	data, logDirs := config.DataAndLogDirs(l.values())
	if !l.has(option) || l.given("karst.data") || l.holdsBrokerData(data) {
		return
	}
	if !l.has("log.dir") {
		l.derive("log.dirs", strings.Join(logDirs, ","), "default")
	}
	delete(l.raw, "karst.data")
	l.derive("karst.data", filepath.Join(l.value(option), ".karst"), "from "+option)
	l.markUsed(option)
}

func (l *loader) dataDir() string {
	data, _ := config.DataAndLogDirs(l.values())
	return data
}

func (l *loader) holdsBrokerData(data string) bool { return l.host.exists(filepath.Join(data, "raft")) }

func (l *loader) names() []string { return slices.Sorted(maps.Keys(l.raw)) }

func (l *loader) value(name string) string { return strings.TrimSpace(l.raw[name].value) }

func (l *loader) has(name string) bool { return l.value(name) != "" }

// given reports whether the operator set an option, even to the empty value.
func (l *loader) given(name string) bool {
	s, ok := l.raw[name]
	return ok && !s.derived
}

func (l *loader) isIgnorable(name string) bool { return l.raw[name].ignorable }

func (l *loader) isTrue(name string) bool { return strings.EqualFold(l.value(name), "true") }

// number returns an option's value as a number. It returns 0 for an invalid value, which classify
// reports.
func (l *loader) number(name string) int {
	n, _ := strconv.Atoi(l.value(name))
	return n
}

// listeners parses an option that lists listeners. It skips invalid entries, which parseBroker
// reports.
func (l *loader) listeners(name string) []config.Listener {
	var out []config.Listener
	for _, entry := range config.SplitList(l.value(name)) {
		if listener, err := config.ParseListener(entry); err == nil {
			out = append(out, listener)
		}
	}
	return out
}

func (l *loader) values() map[string]string {
	out := make(map[string]string, len(l.raw))
	for name := range l.raw {
		out[name] = l.value(name)
	}
	return out
}

func (in *input) getenv(name string) string {
	for _, variable := range in.o.Environ {
		if value, ok := strings.CutPrefix(variable, name+"="); ok {
			return value
		}
	}
	return ""
}

// derive sets an option to a derived value, unless the option is already set.
func (l *loader) derive(name, value, source string) {
	if _, ok := l.raw[name]; !ok {
		l.raw[name] = setting{name: name, value: value, source: source, derived: true}
	}
}

// rewrite changes the value of an option that is set, and keeps its source.
func (l *loader) rewrite(name, value string) {
	s := l.raw[name]
	s.value = value
	l.raw[name] = s
}

func (l *loader) markUsed(names ...string) {
	for _, name := range names {
		l.used[name] = true
	}
}

func (l *loader) warn(text string, names ...string) {
	l.Warnings = append(l.Warnings, Warning{Names: names, Text: text})
}

// reject records an error about the named settings, which fails startup. The error also shows where
// the first of those settings with a known source was set.
func (l *loader) reject(err error, names ...string) {
	for _, name := range names {
		l.errSettings = append(l.errSettings, l.raw[name])
		l.rejected[name] = strings.TrimPrefix(l.rejected[name]+"; "+err.Error(), "; ")
	}
	if i := slices.IndexFunc(names, func(name string) bool { return l.raw[name].source != "" }); i >= 0 {
		err = fmt.Errorf("%w (%s)", err, l.raw[names[i]].source)
	}
	l.errs = append(l.errs, err)
}

func (l *loader) rejectWith(text string, names ...string) {
	l.reject(errors.New(Warning{Names: names, Text: text}.String()), names...)
}

// rejectIfNewBroker rejects settings, but only at a broker's first startup. A broker that has data,
// or that a program embeds, may have run with these settings under an earlier version; an upgrade
// must not stop it, so it gets a warning. An ignorable source is dropped at every startup.
func (l *loader) rejectIfNewBroker(text string, names ...string) {
	if slices.ContainsFunc(names, l.isIgnorable) || !l.existing && !l.o.Embedded {
		l.rejectWith(text, names...)
		return
	}
	l.warn(text, names...)
	for _, name := range names {
		delete(l.used, name)
	}
}
