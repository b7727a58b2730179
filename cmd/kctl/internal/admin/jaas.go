package admin

import (
	"cmp"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/security/sasl"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

var jaasToken = lazyregexp.New(`(?s)/\*.*?\*/|//[^\n]*|"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|[^\s=;"']+|\S`)

// jaasModule reads `Module required name=value ...;`. As in Kafka, a value is in double quotes, single quotes or none.
// It accepts more than a broker does, such as a missing semicolon.
// Errors never quote the text, which holds a password.
func jaasModule(text string) (sasl.JAASModule, error) {
	if m, err := sasl.ParseJAAS(text); err == nil {
		return m, nil
	}
	var tokens []string
	for _, t := range jaasToken().FindAllString(text, -1) {
		if t == `"` || t == "'" {
			return sasl.JAASModule{}, exit.Usagef("sasl.jaas.config: missing closing quote")
		}
		if t != ";" && !strings.HasPrefix(t, "/*") && !strings.HasPrefix(t, "//") {
			tokens = append(tokens, t)
		}
	}
	m := sasl.JAASModule{Options: map[string]string{}}
	for len(tokens) > 0 && (len(tokens) == 1 || tokens[1] != "=") { // the module and its flag
		m.Class, tokens = cmp.Or(m.Class, tokens[0]), tokens[1:]
	}
	for ; len(tokens) > 0; tokens = tokens[3:] {
		if len(tokens) < 3 || tokens[1] != "=" || tokens[2] == "=" {
			return sasl.JAASModule{}, exit.Usagef("sasl.jaas.config: expected one login module with NAME=VALUE options; " +
				"quote values that contain a space, = or ;")
		}
		m.Options[tokens[0]], _ = sasl.UnquoteJAAS(tokens[2]) // an unquoted word is accepted as is
	}
	return m, nil
}
