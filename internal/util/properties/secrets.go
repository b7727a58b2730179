package properties

import (
	"fmt"
	"strings"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// The format accepts any text, so a typo can move a secret into a field that error messages print.
// If the backslash at the end of a line is missing, the rest of a key or a JAAS line is parsed as a
// list of names. If the '=' is missing, a password becomes part of its name. With one backslash too
// many, it becomes part of the previous value.

var (
	secretName     = lazyregexp.New(`(?i)pass|pwd|secre|key|jaas|token|cert|credential|login`)
	nameWithSecret = lazyregexp.New(`(?i)(password|secret|passphrase|(keystore|secret)\.key|key\.pem|` +
		`jaas\.config|\.token)[^.]`)
	dottedName = lazyregexp.New(`^[^"'+/;]+\.[^"'+/;]*$`)
	singleWord = lazyregexp.New(`^([A-Z][A-Z0-9_]*|[a-z_-]+|[a-z]+([A-Z][a-z]+)+)$`)

	secretValue = lazyregexp.New(`(?is)PRIVATE KEY-----|LoginModule\s+\w+\s|://[^/@\s]*:[^/@\s]*@|` +
		`(passwords?|secret|passphrase|(keystore|secret)\.key|jaas\.config)\s*=`)
)

// MaskedPropertyHint explains to the user why a property was masked, and what to check.
const MaskedPropertyHint = "not a setting; the text is not shown because it may be part of a secret. Write each setting " +
	"as NAME=VALUE, and to continue a value on the next line, end the line with \\"

// MaskPossibleSecrets hides each property whose name is unknown and may be part of a secret: it
// renames the property to "line N" and drops its value. Consecutive masked properties are merged
// into one.
func MaskPossibleSecrets(lines []Property, known func(name string) bool) (out []Property) {
	afterSecret := false
	for _, p := range lines {
		masked := !known(p.Name) && !p.isName(afterSecret)
		switch last := len(out) - 1; {
		case !masked:
			out = append(out, p)
		case last >= 0 && out[last].Masked:
			out[last].Name = fmt.Sprintf("lines %d-%d", out[last].Line, p.Line)
		default:
			out = append(out, Property{Name: fmt.Sprintf("line %d", p.Line), Line: p.Line, Masked: true})
		}
		afterSecret = masked || secretName().MatchString(p.Name) || ContainsSecret(p.Value)
	}
	return out
}

func (p Property) isName(afterSecret bool) bool {
	dotted := dottedName().MatchString(p.Name)
	switch {
	case NameIncludesSecret(p.Name):
		return false
	case dotted && p.assigned:
		return true
	}
	return !afterSecret && strings.Trim(p.Value, "=") != "" && (dotted || singleWord().MatchString(p.Name))
}

// NameIncludesSecret reports whether a name continues after the name of a secret setting, as happens
// when the '=' before the secret is missing.
func NameIncludesSecret(name string) bool { return nameWithSecret().MatchString(name) }

// ContainsSecret reports whether a value contains a private key, a JAAS line, a URL with a password or
// the setting of a secret.
func ContainsSecret(value string) bool { return secretValue().MatchString(value) }
