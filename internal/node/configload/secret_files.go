package configload

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/config"
)

// secretFiles lists the files that hold secrets: the properties file if it contains one, and the
// files that _FILE variables name for secret options. A reference to a config provider is not a
// secret.
func (l *loader) secretFiles() (files []string) {
	for _, name := range l.names() {
		s := l.raw[name]
		switch o, _ := config.Lookup(config.ScopeBroker, name); {
		case !o.Sensitive || strings.Contains(name, "certificate"):
		case name == "karst.store.key" && l.has(name) && l.host.exists(l.value(name)):
			files = append(files, l.value(name))
		case strings.HasSuffix(s.source, "_FILE"):
			files = append(files, l.getenv(s.source))
		case s.rawText != "" && !strings.Contains(s.rawText, "${") &&
			strings.HasPrefix(s.source, filepath.Base(l.o.File)+":"):
			files = append(files, l.o.File)
		}
	}
	if l.o.hasSecretFrom(unitVariables) {
		files = append(files, unitVariables)
	}
	return slices.Compact(slices.Sorted(slices.Values(files)))
}

// unitVariables is the file from which the package's systemd unit takes the broker's variables.
const unitVariables = "/etc/default/karst"

// hasSecretFrom reports whether a file has the name and value of one of the secret variables.
func (o Options) hasSecretFrom(file string) bool {
	return slices.ContainsFunc(o.Environ, func(entry string) bool {
		name, value, _ := strings.Cut(entry, "=")
		option, fromFile := OptionOfVariable(name)
		known, _ := config.Lookup(config.ScopeBroker, option)
		isPath := fromFile || option == "karst.store.key" && looksLikePath(value)
		if value == "" || isPath || !known.Sensitive && name != "AWS_SECRET_ACCESS_KEY" {
			return false
		}
		text, _ := o.ReadFile(file) // if the broker cannot read it, not every user can
		return strings.Contains(string(text), name) && strings.Contains(string(text), value)
	})
}
