package config

import (
	_ "embed"
	"fmt"
	"slices"
	"strings"
	"sync"
)

// options.tsv is the table itself: one option a line, see its first line for the columns. "-" is nothing, `""` is the
// empty value.
//
//go:embed options.tsv
var optionsTSV string

// options holds the parsed table.
type options struct {
	all    []Option // by scope, then name
	byName [ScopeClientMetrics + 1]map[string]int
}

var table = sync.OnceValue(func() *options {
	t, err := parseTable(optionsTSV)
	if err != nil {
		panic("config: options.tsv: " + err.Error()) // the file is embedded and covered by a test
	}
	return t
})

// Scopes lists all scopes, the most commonly used first.
func Scopes() []Scope { return []Scope{ScopeTopic, ScopeBroker, ScopeGroup, ScopeClientMetrics} }

// Options returns the options of a scope, sorted by name and without the hidden ones. The caller
// may modify the slice.
func Options(s Scope) []Option {
	t := table()
	out := make([]Option, 0, len(t.byName[s]))
	for _, o := range t.all {
		if o.Scope == s && o.Treatment != SupportHidden {
			out = append(out, o)
		}
	}
	return out
}

// find is Lookup within the package, without a copy. The option must not be changed.
func find(s Scope, name string) (*Option, bool) {
	t := table()
	i, ok := t.byName[s][name]
	if !ok {
		return nil, false
	}
	return &t.all[i], true
}

// Lookup finds an option by scope and name. Hidden options are found too, because files may contain them; check
// Option.Treatment before showing one to a client. A broker option of one listener, such as
// listener.name.external.ssl.keystore.location, is found under the name it overrides and returned with its full name.
func Lookup(s Scope, name string) (Option, bool) {
	if o, ok := find(s, name); ok {
		return *o, true
	}
	if s != ScopeBroker {
		return Option{}, false
	}
	base, ok := baseName(name)
	if !ok {
		return Option{}, false
	}
	b, _ := find(ScopeBroker, base)
	o := *b
	o.Name = name
	o.Synonyms = nil
	return o, true
}

// baseName resolves listener.name.<listener>.[<mechanism>.]<option> (KIP-103, KIP-86) to the option it overrides.
func baseName(name string) (string, bool) {
	rest, ok := strings.CutPrefix(name, listenerPrefix)
	if !ok || strings.Contains(rest, listenerPrefix) {
		return "", false
	}
	for { // the listener, then perhaps a mechanism; from a variable, both may contain dots
		if _, rest, ok = strings.Cut(rest, "."); !ok {
			return "", false
		}
		if _, known := find(ScopeBroker, rest); known && perListener(rest) {
			return rest, true
		}
	}
}

const listenerPrefix = "listener.name."

// tableName returns the name under which the option is listed in options.tsv. For a listener's
// option, that is the name without the listener's prefix.
func (o Option) tableName() string {
	if base, ok := baseName(o.Name); ok {
		return base
	}
	return o.Name
}

func perListener(name string) bool {
	name = strings.TrimPrefix(name, "karst.")
	return strings.HasPrefix(name, "ssl.") || strings.HasPrefix(name, "sasl.") || slices.Contains(listenerOnly, name)
}

// listenerOnly are the other options that Kafka reads with a listener's prefix.
var listenerOnly = []string{
	"principal.builder.class", "connections.max.reauth.ms", "max.connections", "max.connection.creation.rate",
}

// columns of options.tsv
const (
	colScope = iota
	colName
	colType
	colDefault
	colValid
	colUpdate
	colSynonyms
	colSensitive
	colTreatment
	colReason
	colDoc
	colCarry
	colWeaker
	columns
)

// parseTable reads options.tsv. Its cost is paid once, at the first look-up.
func parseTable(tsv string) (*options, error) {
	t := &options{all: make([]Option, 0, strings.Count(tsv, "\n"))}
	for s := range t.byName {
		t.byName[s] = map[string]int{}
	}
	for line := range strings.Lines(tsv) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		f := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		if len(f) != columns {
			return nil, fmt.Errorf("wrong number of columns (%d) in the row %q", len(f), line)
		}
		o, err := parseOption(f)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", f[colName], err)
		}
		t.byName[o.Scope][o.Name] = len(t.all)
		t.all = append(t.all, o)
	}
	return t, nil
}

func parseOption(f []string) (Option, error) {
	for i := range f {
		if f[i] == "-" && i != colDefault {
			f[i] = ""
		}
	}
	o := Option{
		Name:      f[colName],
		Scope:     Scope(slices.Index(scopeNames[:], f[colScope])),
		Type:      Type(slices.Index(typeNames[:], f[colType])),
		Update:    UpdateMode(slices.Index(updateNames[:], f[colUpdate])),
		Treatment: SupportLevel(slices.Index(treatmentWords[:], f[colTreatment])),
		Default:   f[colDefault],
		Valid:     f[colValid],
		Sensitive: f[colSensitive] == "yes",
		Reason:    f[colReason],
		Doc:       f[colDoc],
	}
	if o.Scope < ScopeTopic || o.Type < TypeBoolean || o.Update < UpdateReadOnly || o.Treatment < SupportFull {
		return o, fmt.Errorf("unknown value in one of these columns: scope %q, type %q, update %q, treatment %q",
			f[colScope], f[colType], f[colUpdate], f[colTreatment])
	}
	switch o.Default {
	case "-":
		o.Default, o.Null = "", true
	case `""`:
		o.Default = ""
	}
	if f[colSynonyms] != "" {
		o.Synonyms = strings.Split(f[colSynonyms], ",")
	}
	if o.Doc == "" && o.Treatment == SupportIgnored {
		o.Doc = "Has no effect in Karst: " + o.Reason + "."
	}
	o.Unit = unitOf(o.Name, o.Type)
	var err error
	if o.check, err = parseValidValues(o.Type, o.Valid); err != nil {
		return o, err
	}
	err = o.parseCarry(f[colCarry], f[colWeaker])
	return o, err
}

// treatmentWords are the spellings of each SupportLevel in options.tsv.
var treatmentWords = [...]string{"", "honour", "later", "ignore", "hidden"}

// unitOf derives the unit from the name, following Kafka's naming convention.
func unitOf(name string, t Type) Unit {
	if t != TypeInt && t != TypeLong && t != TypeShort && t != TypeDouble {
		return UnitNone
	}
	switch {
	case strings.HasSuffix(name, ".ms"), name == "karst.delete.grace":
		return UnitMilliseconds
	case strings.HasSuffix(name, ".seconds"), strings.HasSuffix(name, ".secs"):
		return UnitSeconds
	case strings.HasSuffix(name, ".minutes"):
		return UnitMinutes
	case strings.HasSuffix(name, ".hours"):
		return UnitHours
	case strings.Contains(name, "bytes"), strings.HasSuffix(name, "buffer.size"), strings.HasSuffix(name, "receive.size"):
		return UnitBytes
	}
	return UnitNone
}
