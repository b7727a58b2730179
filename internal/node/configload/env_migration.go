package configload

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/vfs"
	storagefiles "github.com/karstlog/karst/storage/files"
)

// A data directory may have been used by a release that interpreted KAFKA_ variables differently.
// This file only checks that no effective value changes when such a directory is migrated.
//
// The other interpretations read some variables literally and let them override all names of a
// setting, which is how KARST_ variables work. They are therefore reproduced by adding those KARST_
// variables to the input. The error advises the operator to do the same.

// interpretationFile is in the data directory. 0.8.0 reads it too, so a rollback changes no value.
const interpretationFile = "settings.reading"

// The contents of interpretationFile.
const (
	kafkaInterpretation   = "kafka"  // the current one
	literalInterpretation = ""       // no file: created by 0.4.0 or earlier
	joinerInterpretation  = "joiner" // created by 0.5.0 to 0.8.0 with karst.join
)

func readInterpretation(fsys vfs.FS, data string) (string, error) {
	path := filepath.Join(data, interpretationFile)
	text, err := storagefiles.ReadIfExists(fsys, path)
	name := string(bytes.TrimSpace(text))
	if err != nil || text != nil && name != kafkaInterpretation && name != joinerInterpretation {
		return literalInterpretation, fmt.Errorf("%s is corrupt or unreadable", path)
	}
	return name, nil
}

// MarkEnvMigrated marks the data directory as needing no migration, unless only KARST_
// variables keep its values the same. Removing those, as the rollback of a deployment does, would
// then change the values silently.
func (l *LoadedConfig) MarkEnvMigrated(fsys vfs.FS) error {
	data := l.Broker.Data
	name, err := readInterpretation(fsys, data) // a corrupt file is replaced
	if name == kafkaInterpretation || err == nil && l.ambiguous {
		return nil
	}
	if err := fsys.MkdirAll(data, 0o755); err != nil {
		return err
	}
	return vfs.WriteAtomic(fsys, filepath.Join(data, interpretationFile), []byte(kafkaInterpretation+"\n"))
}

// checkMigration returns l, unless l changes an effective value of an existing data directory. It
// then returns a loader with one error for each such value.
func (l *loader) checkMigration() *loader {
	owner, _ := l.interpretAs(literalInterpretation) // the interpretations can disagree about the directory itself
	if !owner.existing {
		owner = l
	}
	name, unreadable := readInterpretation(l.host.files, owner.dataDir())
	if !owner.existing || name == kafkaInterpretation {
		return l
	}
	old, changes := l.changesFrom(name, unreadable)
	if len(changes) == 0 {
		in := *l.input
		in.settings = slices.DeleteFunc(slices.Clone(in.settings), func(s setting) bool {
			return s.layer == inKarstVariable && s.name != "karst.data"
		})
		_, changes = in.interpretLeniently().changesFrom(name, unreadable)
		l.ambiguous = len(changes) > 0
		return l
	}
	old.Broker, old.errs = nil, slices.Concat(old.errs, changes, []error{errors.New("this data directory was " +
		"last used under different rules for KAFKA_ variables, and has not been modified. A KARST_ variable is " +
		"read literally and overrides the other sources, so you can also use it to choose a new value")})
	return old
}

// changesFrom reproduces another interpretation, and returns an error for each effective value that
// differs in l.
func (l *loader) changesFrom(name string, unreadable error) (old *loader, changes []error) {
	old, pins := l.interpretAs(name)
	for _, e := range old.Entries {
		was, now := old.effective(e.Name), l.effective(e.Name)
		hasEffect := was.name == e.Name && (e.Class == ClassHonoured || l.used[e.Name])
		if pins[e.Source] && hasEffect && was.normalized() != now.normalized() {
			changes = append(changes, describeChange(was, now, unreadable))
		}
	}
	return old, changes
}

// interpretAs reproduces another interpretation. It also returns the sources that it had to pin,
// that is, to treat as KARST_ variables. Without any, it returns l.
func (l *loader) interpretAs(name string) (_ *loader, pins map[string]bool) {
	dropped := map[string]bool{}
	for {
		in := *l.input
		in.settings, pins = slices.Clone(in.settings), map[string]bool{}
		for _, candidates := range l.candidates(dropped) {
			if s := applyKarstPrecedence(candidates)[0]; !dropped[s.source] && l.needsPin(name, s, l.readAsKafka(candidates)[0]) {
				s.layer, s.ignorable = inKarstVariable, false
				in.settings, pins[s.source] = append(in.settings, s), true
			}
		}
		if len(pins) == 0 {
			return l, nil
		}
		slices.SortStableFunc(in.settings, func(a, b setting) int { return cmp.Compare(a.layer, b.layer) })
		old := in.interpretLeniently()
		source := l.unusedPin(name, old, pins)
		if source == "" {
			return old, pins
		}
		dropped[source] = true
	}
}

// needsPin reports whether another interpretation tried the literal value where l may not use it.
func (l *loader) needsPin(name string, literal, kafka setting) bool {
	if literal.normalized() == kafka.normalized() {
		return l.skipped[literal.source]
	}
	o, _ := config.Lookup(config.ScopeBroker, literal.name)
	deletesRecords := isRetention(literal.name) || strings.HasPrefix(literal.name, "log.clean")
	return name == literalInterpretation || o.Sensitive || deletesRecords && !isSafer(kafka, literal)
}

// unusedPin returns a pinned source whose value the other interpretation did not accept, or "".
func (l *loader) unusedPin(name string, old *loader, pins map[string]bool) string {
	for _, s := range old.errSettings {
		if pins[s.source] {
			return s.source
		}
	}
	if name != joinerInterpretation || old.Broker == nil {
		return ""
	}
	// Of the variables that l ignores, joinerInterpretation accepted only those with an ambiguous
	// value.
	for _, s := range l.settings {
		if s.ignorable && pins[s.source] &&
			!slices.ContainsFunc(old.Broker.Outdated, func(o config.ProblematicSetting) bool { return o.Name == s.name }) {
			return s.source
		}
	}
	return ""
}

// effective returns the setting that determines an option's value. A default has no source.
func (l *loader) effective(option string) setting {
	for _, name := range namesOf(option) {
		if s, ok := l.raw[name]; ok {
			return s
		}
	}
	o, _ := config.Lookup(config.ScopeBroker, option)
	return setting{name: option, value: o.Default}
}

// describeChange explains why a value would change and how to keep it. unreadable is the error from
// reading interpretationFile.
func describeChange(was, now setting, unreadable error) error {
	variable := ownVariableOf(was.name)
	if unreadable != nil {
		return fmt.Errorf("%s: the previous value is unknown, because %w; set the intended value in %s",
			was.name, unreadable, variable)
	}
	if was.fromFile {
		variable += "_FILE"
	}
	source := was.source
	if source == setSource {
		source = "--override " + was.name
	}
	reason := now.origin() + " now takes precedence over " + was.origin()
	if now.source == "" || now.derived || isOwnOption(was.name) {
		reason = source + " is now ignored"
	} else if now.source == was.source && now.name == was.name {
		reason = "the backslashes in " + source + " are now escape characters"
	}
	return fmt.Errorf("%s: the value would change, because %s; to keep it, add the environment variable %s to "+
		"this broker, with the same value as %s", was.name, reason, variable, source)
}
