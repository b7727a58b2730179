package admin

import (
	"regexp"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

var (
	jaasToken  = regexp.MustCompile(`(?s)/\*.*?\*/|//[^\n]*|"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|[^\s=;"']+|\S`)
	jaasEscape = strings.NewReplacer(`\\`, `\`, `\n`, "\n", `\r`, "\r", `\t`, "\t", `\`, "")
)

// jaasOptions reads `Module required name=value ...;`. As in Kafka, a value is in double quotes, single quotes or none.
// It accepts more than a broker does, such as a missing semicolon.
// Errors never quote the text, which holds a password.
func jaasOptions(text string) (map[string]string, error) {
	var tokens []string
	for _, t := range jaasToken.FindAllString(text, -1) {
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
		value := tokens[2]
		if value[0] == '"' || value[0] == '\'' {
			value = jaasEscape.Replace(value[1 : len(value)-1])
		}
		options[tokens[0]] = value
	}
	return options, nil
}
