package certs

import (
	"cmp"
	"encoding/asn1"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// keywords are the attributes that Java prints by name.
var keywords = map[string]string{
	"2.5.4.3": "CN", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST", "2.5.4.9": "STREET", "2.5.4.10": "O", "2.5.4.11": "OU",
	"0.9.2342.19200300.100.1.25": "DC", "0.9.2342.19200300.100.1.1": "UID",
}

// attributeSET is a relative distinguished name. encoding/asn1 takes the ASN.1 type from the name's suffix.
type attributeSET []struct {
	Type  asn1.ObjectIdentifier
	Value asn1.RawValue
}

// subjectText formats a subject by RFC 2253 exactly as Java does, so that ACLs written for Kafka match.
func subjectText(der []byte) (string, error) {
	var sets []attributeSET
	if _, err := asn1.Unmarshal(der, &sets); err != nil {
		return "", fmt.Errorf("cannot parse the certificate's subject: %w", err)
	}
	var parts []string
	for _, set := range slices.Backward(sets) {
		var attributes []string
		for _, a := range set {
			var value string
			keyword := keywords[a.Type.String()]
			if _, err := asn1.Unmarshal(a.Value.FullBytes, &value); err == nil && keyword != "" {
				attributes = append(attributes, keyword+"="+escapeAttribute(value))
			} else {
				attributes = append(attributes, fmt.Sprintf("%s=#%x", cmp.Or(keyword, a.Type.String()), a.Value.FullBytes))
			}
		}
		parts = append(parts, strings.Join(attributes, "+"))
	}
	return strings.Join(parts, ","), nil
}

func escapeAttribute(value string) string {
	start, end := len(value)-len(strings.TrimLeft(value, " \r")), len(strings.TrimRight(value, " \r"))
	var b strings.Builder
	for i, r := range value {
		if i < start || i >= end || strings.ContainsRune(`,=+<>#;"\`, r) {
			b.WriteByte('\\')
		}
		b.WriteRune(r)
	}
	return strings.ReplaceAll(b.String(), "\x00", `\00`)
}

// PrincipalMappingRules is a parsed ssl.principal.mapping.rules.
type PrincipalMappingRules []rule

type rule struct {
	pattern    *regexp.Regexp // nil: DEFAULT
	whole      *regexp.Regexp // pattern, anchored at both ends
	emptyAtEnd *regexp.Regexp // matches one character if pattern matches the empty text after it
	template   string
	letterCase string // "L", "U" or ""
}

var (
	ruleSyntax      = lazyregexp.New(`^(?:DEFAULT|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?))\s*(?:,[\s,]*|$)`)
	replacementPart = lazyregexp.New(`\\.|\$\{\w+\}|\$\d*`)
)

// ParsePrincipalMappingRules reads a list of DEFAULT and RULE:pattern/replacement/[L|U]. The empty
// list means DEFAULT.
func ParsePrincipalMappingRules(text string) (PrincipalMappingRules, error) {
	var rules PrincipalMappingRules
	for text = cmp.Or(strings.TrimSpace(text), "DEFAULT"); text != ""; {
		m := ruleSyntax().FindStringSubmatch(text)
		if m == nil {
			return nil, fmt.Errorf("invalid rule at %q: expected DEFAULT or RULE:pattern/replacement/, optionally "+
				"followed by L or U", text)
		}
		var r rule
		if strings.HasPrefix(text, "RULE:") {
			var errs [3]error
			r.pattern, errs[0] = regexp.Compile(m[1])
			r.whole, errs[1] = regexp.Compile(`^(?:` + m[1] + `)$`)
			r.emptyAtEnd, errs[2] = regexp.Compile(`^(?s:.)(?:` + m[1] + `)$`)
			if err := cmp.Or(errs[:]...); err != nil {
				return nil, fmt.Errorf("%w (look-around and back references are not supported)", err)
			}
			r.template, r.letterCase = convertJavaReplacement(m[2], r.pattern.NumSubexp()), m[3]
		}
		rules, text = append(rules, r), text[len(m[0]):]
	}
	return rules, nil
}

// convertJavaReplacement converts a replacement string from Java's syntax to Go's. As in Java, $12
// means group 12 if that group exists, and otherwise group 1 followed by a 2.
func convertJavaReplacement(replacement string, groups int) string {
	return replacementPart().ReplaceAllStringFunc(replacement, func(part string) string {
		if strings.HasPrefix(part, "${") {
			return part
		}
		for end := len(part); part[0] == '$' && end > 1; end-- {
			if n, err := strconv.Atoi(part[1:end]); err == nil && n <= groups {
				return fmt.Sprintf("${%d}%s", n, part[end:])
			}
		}
		return strings.ReplaceAll(strings.TrimPrefix(part, `\`), "$", "$$")
	})
}

// MapToUser applies the first rule that matches the whole of a certificate's RawSubject.
func (rules PrincipalMappingRules) MapToUser(rawSubject []byte) (string, error) {
	subject, err := subjectText(rawSubject)
	if err != nil {
		return "", err
	}
	for _, r := range rules {
		if r.pattern == nil {
			return subject, nil
		}
		if r.whole.MatchString(subject) {
			return r.apply(subject), nil
		}
	}
	return "", fmt.Errorf("no rule of ssl.principal.mapping.rules matches %q", subject)
}

func (r rule) apply(subject string) string {
	user := r.pattern.ReplaceAllString(subject, r.template)
	// Unlike Go, Java also replaces an empty match directly after the last match.
	matches := r.pattern.FindAllStringIndex(subject, -1)
	if last := matches[len(matches)-1]; last[0] < last[1] && r.emptyAtEnd.MatchString(subject[len(subject)-1:]) {
		user += string(r.pattern.ExpandString(nil, r.template, "", nil))
	}
	switch r.letterCase {
	case "L":
		return strings.ToLower(user)
	case "U":
		return strings.ToUpper(user)
	}
	return user
}
