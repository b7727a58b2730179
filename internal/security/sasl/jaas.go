package sasl

import (
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/internal/util/textfile"
)

// JAASModule is one login module of a JAAS configuration.
type JAASModule struct {
	Class   string
	Options map[string]string
	Lines   map[string]int // the line number of each option's value, from 1
}

var (
	jaasToken  = lazyregexp.New(`(?s)/\*.*?\*/|//[^\r\n]*|"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'|[^\s=;"'{}/]+|\S`)
	jaasEscape = lazyregexp.New(`(?s)\\(?:[0-3][0-7]{2}|[0-7]{1,2}|.)`)
	jaasWord   = lazyregexp.New(`^[\pL_$*][\pL\pN_$.*-]*$`)
	jaasFlags  = []string{"required", "requisite", "sufficient", "optional"}
)

// ParseJAAS reads the value of sasl.jaas.config: `Class required name=value ...;`.
// Errors never quote the text, which holds passwords.
func ParseJAAS(text string) (JAASModule, error) {
	t := tokenize(text)
	m, err := t.module()
	if err == nil && len(t.rest) > 0 {
		err = errors.New("unexpected text after the semicolon that ends the login module")
	}
	return m, err
}

// ParseJAASFile reads sections of the form `Name { module; ... };`. It leaves ${name} as it is.
func ParseJAASFile(text string) (map[string][]JAASModule, error) {
	sections := map[string][]JAASModule{}
	for t := tokenize(text); len(t.rest) > 0; t.skip(";") {
		name, _ := UnquoteJAAS(t.next())
		if !t.skip("{") {
			return nil, fmt.Errorf("line %d: expected a section of the form NAME { ... }; comments begin with //", t.line)
		}
		for !t.skip("}") {
			m, err := t.module()
			if err != nil {
				return nil, fmt.Errorf("line %d: %w", t.line, err)
			}
			sections[name] = append(sections[name], m)
		}
	}
	return sections, nil
}

// JAASPath returns the file that java.security.auth.login.config names, which may be a file: URL.
func JAASPath(location string) string {
	if u, err := url.Parse(location); err == nil && u.Scheme == "file" {
		return u.Path + u.Opaque
	}
	return location
}

// jaasPlaceholder matches the placeholders that Java replaces, with the name as its group, and the
// ${{...}} that Java leaves unchanged.
var jaasPlaceholder = lazyregexp.New(`(?s)\$\{\{.*?(?:\}\}|$)|\$\{([^}]*)\}`)

// ExpandJAAS replaces each ${name} in a value of a JAAS file by a system property, as Java does.
func ExpandJAAS(value string, properties map[string]string) (_ string, err error) {
	return jaasPlaceholder().ReplaceAllStringFunc(value, func(found string) string {
		switch {
		case strings.HasPrefix(found, "${{"):
			return found
		case found == "${/}":
			return string(filepath.Separator)
		}
		property, ok := properties[found[2:len(found)-1]]
		if !ok { // the name may be part of a password
			err = errors.New("a ${...} placeholder refers to an undefined system property; define it with " +
				"-DNAME=VALUE in KAFKA_OPTS")
		}
		return property
	}), err
}

// HasJAASPlaceholder reports whether Java would replace a part of a value of a JAAS file.
func HasJAASPlaceholder(value string) bool {
	expanded, _ := ExpandJAAS(value, nil)
	return expanded != value
}

type token struct {
	text string
	line int
}

type tokens struct {
	rest []token
	line int // line number of the last token
}

func tokenize(text string) *tokens {
	text = string(textfile.ToUTF8([]byte(text)))
	t, line, counted := &tokens{}, 1, 0
	for _, at := range jaasToken().FindAllStringIndex(text, -1) {
		line, counted = line+strings.Count(text[counted:at[0]], "\n"), at[0]
		if s := text[at[0]:at[1]]; !strings.HasPrefix(s, "//") && !strings.HasPrefix(s, "/*") {
			t.rest = append(t.rest, token{s, line})
		}
	}
	return t
}

// next returns the next token, or "" at the end.
func (t *tokens) next() (text string) {
	if len(t.rest) > 0 {
		text, t.line, t.rest = t.rest[0].text, t.rest[0].line, t.rest[1:]
	}
	return text
}

func (t *tokens) skip(text string) bool {
	return len(t.rest) > 0 && t.rest[0].text == text && t.next() == text
}

func (t *tokens) module() (JAASModule, error) {
	m := JAASModule{Class: t.next(), Options: map[string]string{}, Lines: map[string]int{}}
	if !jaasWord().MatchString(m.Class) || !slices.Contains(jaasFlags, strings.ToLower(t.next())) {
		return JAASModule{}, errors.New(`expected a login module of the form CLASS required NAME="VALUE"`)
	}
	for !t.skip(";") {
		if len(t.rest) == 0 || t.skip("}") {
			return JAASModule{}, errors.New("the login module does not end with a semicolon")
		}
		name, nameOK := UnquoteJAAS(t.next())
		equals := t.skip("=")
		value, valueOK := UnquoteJAAS(t.next())
		if !nameOK || !equals || !valueOK {
			return JAASModule{}, errors.New("option " + strconv.Itoa(len(m.Options)+1) +
				` of the login module is not of the form NAME="VALUE"; check its quotes`)
		}
		m.Options[name], m.Lines[name] = value, t.line
	}
	return m, nil
}

// UnquoteJAAS reads a bare word, or a string with the escapes of Java's StreamTokenizer.
func UnquoteJAAS(token string) (string, bool) {
	if len(token) < 2 || token[0] != '"' && token[0] != '\'' {
		return token, jaasWord().MatchString(token)
	}
	return jaasEscape().ReplaceAllStringFunc(token[1:len(token)-1], func(escape string) string {
		if n, err := strconv.ParseUint(escape[1:], 8, 8); err == nil {
			return string(rune(n))
		}
		if i := strings.IndexByte("abfnrtv", escape[1]); i >= 0 {
			return "\a\b\f\n\r\t\v"[i : i+1]
		}
		return escape[1:]
	}), true
}
