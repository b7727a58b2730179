package admin

import (
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/pattern"
	"github.com/karstlog/karst/security/sasl"
)

var jaasToken = pattern.Lazy(`(?s)/\*.*?\*/|//[^\n]*|"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|[^\s=;"']+|\S`)

// jaasOptions reads `Module required name=value ...;`. As in Kafka, a value is in double quotes, single quotes or none.
// It accepts more than a broker does, such as a missing semicolon.
// Errors never quote the text, which holds a password.
func jaasOptions(text string) (map[string]string, error) {
	if m, err := sasl.ParseJAAS(text); err == nil {
		return m.Options, nil
	}
	var tokens []string
	for _, t := range jaasToken().FindAllString(text, -1) {
		if t == `"` || t == "'" {
			return nil, exit.Usagef("sasl.jaas.config: a quote is not closed")
		}
		if t != ";" && !strings.HasPrefix(t, "/*") && !strings.HasPrefix(t, "//") {
			tokens = append(tokens, t)
		}
	}
	for len(tokens) > 0 && (len(tokens) == 1 || tokens[1] != "=") { // the module and its flag
		tokens = tokens[1:]
	}
	options := map[string]string{}
	for ; len(tokens) > 0; tokens = tokens[3:] {
		if len(tokens) < 3 || tokens[1] != "=" || tokens[2] == "=" {
			return nil, exit.Usagef("sasl.jaas.config: want one login module with NAME=VALUE options; quote a value that contains spaces, = or ;")
		}
		options[tokens[0]], _ = sasl.UnquoteJAAS(tokens[2]) // any bare word will do
	}
	return options, nil
}
