// Package configload reads the operator's properties file, environment variables and flags into one
// validated broker configuration.
//
// Load merges the sources by precedence, resolves secrets, and translates the variables of Kafka's
// container images and Kafka's controller quorum into Karst's settings. It then chooses the
// addresses to bind and to advertise. It reports all errors together, with secrets redacted.
package configload

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/authn"
	"github.com/karstlog/karst/internal/util/properties"
	"github.com/karstlog/karst/internal/util/textfile"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Options lists the sources of the settings, in order of precedence, the highest first.
type Options struct {
	// Flags are settings given by flags of their own, by option name ("listeners", "karst.data").
	Flags map[string]string
	// Sets are the arguments of --set, as "name=value". The last one for a name takes precedence.
	Sets []string
	// Environ is the environment as os.Environ gives it; nil: none.
	Environ []string
	// File is a properties file; empty: none.
	File string
	// EmptyFileName indicates that --config was given with an empty value.
	EmptyFileName bool
	// ReadFile reads File and the files named by *_FILE variables; nil: os.ReadFile.
	ReadFile func(name string) ([]byte, error)
	// Strict rejects unknown setting names instead of warning about them (--strict-config).
	Strict bool
	// KafkaCompat applies Kafka's default listener and its old host and port settings, for kafka-server-start.
	KafkaCompat bool
	// Embedded is for a broker inside another program. Questionable settings then cause warnings,
	// never errors.
	Embedded bool
	// ValidateOnly indicates that the settings are only checked and no broker is starting. A port
	// that is in use is then not a problem, because the broker with these settings may be the one
	// that uses it.
	ValidateOnly bool
	// TargetHost names another machine for which the settings are validated. The data, certificates
	// and network of this machine are then ignored, and no name is resolved.
	TargetHost string

	host *Host // nil: this machine
}

// LoadedConfig is the outcome of Load.
type LoadedConfig struct {
	// Static holds the settings in canonical form, by name, for config.Layers.Static. Unknown names
	// are left out. Hidden options are included, although package config does not show them.
	Static   map[string]string
	Broker   *config.Broker
	Warnings []Warning
	Sources  map[string]string   // the origin of each Static setting: "flag", "--set", a variable, or a file and line
	Entries  []ClassifiedSetting // every setting that was found, by name
	// IgnoredVariables counts the KAFKA_* variables that name no setting.
	IgnoredVariables int
	// CompatImage indicates that the process runs in the container image that is a drop-in
	// replacement for Kafka's images.
	CompatImage bool
	// FirstStartup indicates that the data directory holds no broker data yet.
	FirstStartup bool

	redact    func(string) string // hides the secrets of secrets.go in a text
	ambiguous bool                // see MarkEnvMigrated
}

// Warning is a problem that the operator should see but that does not prevent startup.
type Warning struct {
	Names     []string // settings, by name
	Text      string   // a sentence in lower case without the names
	InEntries bool     // LoadedConfig.Entries reports the same problem
}

// String puts the names before the text.
func (w Warning) String() string { return strings.Join(w.Names, ", ") + ": " + w.Text }

// LogWarnings logs one line for each warning.
func (l *LoadedConfig) LogWarnings(log *slog.Logger) {
	for _, w := range l.Warnings {
		log.Warn(w.Text, "options", strings.Join(w.Names, ","))
	}
}

// SettingClass is how a setting is treated: honoured, ignored or rejected.
type SettingClass int8

// The classes.
const (
	ClassHonoured       SettingClass = iota + 1 // it takes effect
	ClassNotImplemented                         // stored, but its feature is not supported yet
	ClassNoEffect                               // accepted and ignored
	ClassUnknown                                // not an option; a warning, or an error with --strict-config
	ClassRejected                               // fails startup
)

// String returns the word that `kctl config validate` prints.
func (c SettingClass) String() string {
	return [...]string{"", "honoured", "not yet", "no effect", "unknown", "rejected"}[c]
}

// ClassifiedSetting is one setting with its class.
type ClassifiedSetting struct {
	Name, Value string // a secret's value is "[hidden]"
	Source      string
	Class       SettingClass
	Reason      string // why the setting has no effect, or what is wrong
	Suggest     string // for an unknown name the nearest known one, if any
}

// Load reads and checks the settings; the precedence is flag, --set, KARST_*, KAFKA_*, file, default. If any are invalid, it
// returns their errors joined, together with a result whose Broker is nil.
func Load(o Options) (*LoadedConfig, error) {
	if o.ReadFile == nil {
		o.ReadFile = os.ReadFile
	}
	in := &input{o: o, host: cmp.Or(o.host, LocalHost())}
	if o.TargetHost != "" {
		in.host = otherHost(o.TargetHost)
	}
	if o.ValidateOnly {
		in.host.inUse = func(string) bool { return false }
	}
	in.detectImage()
	if err := in.read(); err != nil {
		return nil, err
	}
	l := in.interpretLeniently()
	if !o.Embedded {
		l = l.checkMigration()
	}
	return l.LoadedConfig, secrets{l}.hideSecrets()
}

// interpretLeniently interprets the input. Whenever an ignorable source is rejected, at which Kafka
// would not stop, it starts over without that source.
func (in *input) interpretLeniently() *loader {
	skipped := map[string]bool{}
	for {
		l := in.interpret(skipped)
		i := slices.IndexFunc(l.errSettings, func(s setting) bool { return s.ignorable && !skipped[s.source] })
		if i < 0 {
			return l
		}
		skipped[l.errSettings[i].source] = true
	}
}

// interpret validates the input. skipped holds the ignorable sources to leave out.
func (in *input) interpret(skipped map[string]bool) *loader {
	l := &loader{
		LoadedConfig: &LoadedConfig{
			Static: map[string]string{}, Sources: map[string]string{}, Warnings: slices.Clone(in.warnings),
			IgnoredVariables: in.env.ignored, CompatImage: in.image == imageCompat,
		},
		input: in, skipped: skipped, raw: map[string]setting{}, used: map[string]bool{}, rejected: map[string]string{},
	}
	l.merge()
	l.warnOfDifferences()
	secrets{l}.readSecrets(false)
	l.translateKafkaSettings()
	l.FirstStartup = !l.existing
	l.checkFileKind()
	l.checkInitialTopics()
	old := &misreadChecker{loader: l}
	storeMarker := old.translateStore()
	old.checkAmbiguousUnits()
	l.classifyAll()
	b := l.parseBroker()
	clusterID := l.clusterID()
	l.checkLocations()
	l.rejectUnsupportedStorage()
	old.checkKafkaDifferences(b)
	old.checkEmptyProtections(b)
	l.checkZooKeeper()
	l.finishEntries()
	if len(l.errs) > 0 {
		return l
	}
	b.ClusterID, b.SecretFiles, b.Store.MarkerFile = clusterID, l.secretFiles(), storeMarker
	l.addHostDefaults(b)
	old.noteOutdated(b)
	l.checkReplication(b)
	l.checkVolumes(b)
	l.secureCluster(b)
	return l
}

// read gathers the settings of all sources.
func (in *input) read() error {
	file, fileErr := in.o.readProperties()
	env, envErr := readEnviron(in.o.Environ, in.o.ReadFile)
	sets, setsErr := splitSets(in.o.Sets)
	var flags []setting
	for _, name := range slices.Sorted(maps.Keys(in.o.Flags)) {
		flags = append(flags, setting{name: name, value: in.o.Flags[name], source: flagSource})
	}
	for i, source := range [...][]setting{
		inFile: file, inKafkaVariable: env.kafka, inKarstVariable: env.karst, inSet: sets, inFlag: flags,
	} {
		for j := range source {
			source[j].layer = layer(i)
		}
		in.settings = append(in.settings, source...)
	}
	in.env, in.dialect, in.warnings = env, dialectOf(env.kafka), env.warnings
	if in.o.File != "" && len(file) == 0 && in.image == "" {
		in.warnings = append(in.warnings, Warning{Names: []string{in.o.File}, Text: "the file contains no settings"})
	}
	if in.image != "" && !in.o.ValidateOnly {
		in.warnOfUnreadFiles()
	}
	in.warnOfRepeats(sets)
	return errors.Join(fileErr, envErr, setsErr)
}

// warnOfRepeats warns about settings that a later --set on the command line overrides.
func (in *input) warnOfRepeats(sets []setting) {
	for i, s := range sets {
		if slices.ContainsFunc(sets[i+1:], func(later setting) bool { return later.name == s.name && later.value != s.value }) {
			in.warnings = append(in.warnings, Warning{
				Names: []string{s.name}, Text: "specified more than once on the command line; only the last value is used",
			})
		}
	}
}

func (o Options) readProperties() ([]setting, error) {
	if o.File == "" {
		return nil, nil
	}
	b, err := o.ReadFile(o.File)
	if err != nil {
		return nil, fmt.Errorf("cannot read the configuration: %w", err)
	}
	marked := hasByteOrderMark(string(b))
	if b, err = textfile.DecodeText(b); err != nil {
		return nil, fmt.Errorf("cannot read the configuration file %s: %w", o.File, err)
	}
	props, err := properties.Parse(string(b))
	if err != nil {
		return nil, fmt.Errorf("cannot read the configuration file %s: %w", o.File, err)
	}
	var out []setting
	for _, p := range properties.MaskPossibleSecrets(props, isSettingName) {
		source := fmt.Sprintf("%s:%d", filepath.Base(o.File), p.Line)
		out = append(out, setting{
			name: p.Name, value: p.Value, rawText: p.Raw, source: source, masked: p.Masked,
			afterBOM: marked && p.Line == 1,
		})
	}
	return out, nil
}

func splitSets(sets []string) ([]setting, error) {
	var out []setting
	for i, s := range sets {
		name, value, ok := strings.Cut(s, "=")
		if name = strings.TrimSpace(name); !ok || name == "" || !isSettingName(name) && properties.NameIncludesSecret(name) {
			if name != "" && !isSettingName(name) { // it may be a secret
				return nil, fmt.Errorf("invalid --set flag (occurrence %d): expected name=value", i+1)
			}
			return nil, fmt.Errorf("--set %q: expected name=value", s)
		}
		out = append(out, setting{name: name, value: value, source: setSource})
	}
	return out, nil
}

func (l *loader) classifyAll() {
	for _, name := range l.names() {
		s := l.raw[name]
		e, err := l.classify(s)
		if l.o.Strict && e.Class == ClassUnknown {
			err = fmt.Errorf("%s: %s%s", name, cmp.Or(e.Reason, "no such option"), didYouMean(e.Suggest))
		}
		if err != nil {
			l.reject(err, name)
		}
		if !s.derived {
			l.Entries = append(l.Entries, e)
		}
	}
}

// classify puts one setting into Static and classifies it.
func (l *loader) classify(s setting) (ClassifiedSetting, error) {
	e := ClassifiedSetting{Name: s.name, Value: s.value, Source: s.source}
	o, known := config.Lookup(config.ScopeBroker, s.name)
	if !known {
		e.Value = hidden // it may be a secret under a mistyped name
		if s.masked {
			e.Class, e.Reason = ClassUnknown, properties.MaskedPropertyHint
			return e, nil
		}
		if reason, ok := retiredReason(s.name); ok {
			e.Class, e.Reason = ClassNoEffect, reason
			return e, nil
		}
		e.Class, e.Suggest = ClassUnknown, config.SuggestOptionName(config.ScopeBroker, s.name)
		return e, nil
	}
	empty := strings.TrimSpace(s.value) == ""
	if o.Sensitive = o.IsSecretValue(s.value) || s.secret; o.Sensitive && !empty {
		e.Value = hidden
	}
	e.Class, e.Reason = classOf(o.Treatment), o.Reason
	if o.Treatment == config.SupportHidden {
		l.Static[s.name], l.Sources[s.name] = s.value, s.source
		return e, nil
	}
	v, err := o.Canonical(s.value)
	if err != nil {
		return e, fmt.Errorf("%w%s", err, s.syntaxHint())
	}
	l.Static[s.name], l.Sources[s.name] = v, s.source
	if s.secret && !empty {
		config.MarkSecret(l.Static, s.name)
	}
	return e, nil
}

func classOf(t config.SupportLevel) SettingClass {
	switch t {
	case config.SupportFull:
		return ClassHonoured
	case config.SupportNotImplemented:
		return ClassNotImplemented
	}
	return ClassNoEffect
}

// finishEntries gives each entry its final class. It gives one warning for each reason why settings
// have no effect, and one for each unknown setting.
func (l *loader) finishEntries() {
	names := map[string][]string{}
	for i := range l.Entries {
		e := &l.Entries[i]
		if reason := l.rejected[e.Name]; reason != "" {
			e.Class, e.Reason, e.Suggest = ClassRejected, reason, ""
		} else if l.used[e.Name] {
			e.Class, e.Reason = ClassHonoured, ""
		}
		switch e.Class {
		case ClassUnknown:
			text := cmp.Or(e.Reason, unknownOption) + didYouMean(e.Suggest)
			l.Warnings = append(l.Warnings, Warning{Names: []string{e.Name}, Text: text, InEntries: true})
		case ClassNoEffect:
			text := "accepted but ignored: " + e.Reason
			names[text] = append(names[text], e.Name)
		case ClassNotImplemented:
			text := "requires a feature that is not supported yet: " + e.Reason
			names[text] = append(names[text], e.Name)
		}
	}
	for _, text := range slices.Sorted(maps.Keys(names)) {
		l.Warnings = append(l.Warnings, Warning{Names: names[text], Text: text, InEntries: true})
	}
}

const unknownOption = "no such option, ignored"

func didYouMean(suggest string) string {
	if suggest == "" {
		return ""
	}
	return "; did you mean " + suggest + "?"
}

// parseBroker builds the typed configuration from the valid settings. It returns nil if they cannot
// be used together.
func (l *loader) parseBroker() *config.Broker {
	b, warnings, err := config.ParseBroker(l.Static)
	for _, w := range warnings {
		l.warn(w.Text, w.Names...)
	}
	errs := []error{err}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		errs = joined.Unwrap()
	} else if err == nil {
		errs = authn.ValidateConfig(b)
	}
	for _, err := range errs {
		if conflict, ok := errors.AsType[*config.ConflictError](err); ok {
			l.reject(err, conflict.Names...)
		} else if bad, ok := errors.AsType[*config.ValueError](err); ok {
			l.reject(fmt.Errorf("%w%s", err, l.raw[bad.Name].syntaxHint()), bad.Name)
		} else if err != nil {
			l.reject(err)
		}
	}
	return b
}

// addHostDefaults adds what depends on this machine and on how the broker was started.
func (l *loader) addHostDefaults(b *config.Broker) {
	name := sync.OnceValue(l.host.advertisedName)
	for i := range b.Advertised {
		if a := &b.Advertised[i]; a.Host == "" {
			a.Host = name()
		}
	}
	b.OptionalAddrs = l.optional
	// Kafka's settings give each broker on a machine its own ports, but have no setting for the
	// HTTP port.
	if !l.given("karst.http.addr") && (l.o.KafkaCompat || l.fromVoters || l.image != "") {
		b.OptionalAddrs = append(b.OptionalAddrs, b.HTTPAddr)
	}
	b.Cluster.FromVoters, b.Cluster.AnyClusterPort = l.fromVoters, l.raw["karst.cluster.addr"].derived
	l.Broker = b
}

// clusterID returns the given cluster id in canonical form. Kafka accepts any text, so an invalid
// id that was meant for Kafka's images is ignored with a warning instead of being rejected.
func (l *loader) clusterID() string {
	const option = "karst.cluster.id"
	given, source := l.Static[option], l.Sources[option]
	id, err := uuid.Parse(strings.TrimSuffix(given, "=="))
	switch {
	case given == "":
	case err == nil:
		return id.String()
	case strings.HasPrefix(source, "KARST_") || !strings.Contains(source, "CLUSTER_ID"):
		l.reject(&config.ValueError{Name: option, Value: given, Reason: "Expected a 22-character base64url UUID"}, option)
	default:
		l.warn(given+" is not a base64url-encoded UUID (the format that Kafka's tools generate), so it is ignored; "+
			"a new cluster will get a random id", source)
	}
	return ""
}
