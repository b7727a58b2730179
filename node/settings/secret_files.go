package settings

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/config"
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
		case s.written != "" && !strings.Contains(s.written, "${") &&
			strings.HasPrefix(s.source, filepath.Base(l.o.File)+":"):
			files = append(files, l.o.File)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(files)))
}
