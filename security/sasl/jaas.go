package sasl

import (
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Module is one login module of a JAAS configuration.
type Module struct {
	Class   string
	Options map[string]string
}

var (
	jaasToken  = regexp.MustCompile(`(?s)/\*.*?\*/|//[^\n]*|"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'|[^\s=;"'{}]+|\S`)
	jaasEscape = regexp.MustCompile(`(?s)\\(?:[0-3][0-7]{2}|[0-7]{1,2}|.)`)
	jaasWord   = regexp.MustCompile(`^[\pL_$*][\pL\pN_$.*-]*$`)
	jaasFlags  = []string{"required", "requisite", "sufficient", "optional"}
)

// ParseJAAS reads the value of sasl.jaas.config: `Class required name=value ...;`.
// Errors never quote the text, which holds passwords.
func ParseJAAS(text string) (Module, error) {
	t := tokenize(text)
	m, err := t.module()
	if err == nil && len(t) > 0 {
		err = errors.New("text follows the ; of the login module")
	}
	return m, err
}

// ParseJAASFile reads sections of the form `Name { module; ... };`.
func ParseJAASFile(text string) (map[string][]Module, error) {
	sections := map[string][]Module{}
	for t := tokenize(text); len(t) > 0; t.skip(";") {
		name, _ := unquote(t.next())
		if !t.skip("{") {
			return nil, errors.New("expected sections of the form KafkaServer { ... }")
		}
		for !t.skip("}") {
			m, err := t.module()
			if err != nil {
				return nil, err
			}
			sections[name] = append(sections[name], m)
		}
	}
	return sections, nil
}

type tokens []string

func tokenize(text string) tokens {
	return slices.DeleteFunc(jaasToken.FindAllString(strings.TrimPrefix(text, "\ufeff"), -1), func(t string) bool {
		return strings.HasPrefix(t, "//") || strings.HasPrefix(t, "/*") && strings.HasSuffix(t, "*/")
	})
}

// next returns "" at the end.
func (t *tokens) next() (token string) {
	if len(*t) > 0 {
		token, *t = (*t)[0], (*t)[1:]
	}
	return token
}

func (t *tokens) skip(token string) bool { return len(*t) > 0 && (*t)[0] == token && t.next() == token }

func (t *tokens) module() (Module, error) {
	m := Module{Class: t.next(), Options: map[string]string{}}
	if !jaasWord.MatchString(m.Class) || !slices.Contains(jaasFlags, strings.ToLower(t.next())) {
		return Module{}, errors.New(`expected a login module of the form CLASS required NAME="VALUE"`)
	}
	for !t.skip(";") {
		if len(*t) == 0 || t.skip("}") {
			return Module{}, errors.New("the login module does not end with a semicolon")
		}
		name, nameOK := unquote(t.next())
		equals := t.skip("=")
		value, valueOK := unquote(t.next())
		if !nameOK || !equals || !valueOK {
			return Module{}, errors.New("option " + strconv.Itoa(len(m.Options)+1) + ` is not of the form NAME="VALUE"; check its quotes`)
		}
		m.Options[name] = value
	}
	return m, nil
}

// unquote reads a bare word, or a string with the escapes of Java's StreamTokenizer.
func unquote(token string) (string, bool) {
	if len(token) < 2 || token[0] != '"' && token[0] != '\'' {
		return token, jaasWord.MatchString(token)
	}
	return jaasEscape.ReplaceAllStringFunc(token[1:len(token)-1], func(escape string) string {
		if n, err := strconv.ParseUint(escape[1:], 8, 8); err == nil {
			return string(rune(n))
		}
		if i := strings.IndexByte("abfnrtv", escape[1]); i >= 0 {
			return "\a\b\f\n\r\t\v"[i : i+1]
		}
		return escape[1:]
	}), true
}
