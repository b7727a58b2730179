package acl

import (
	"strings"
	"unicode"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

var (
	subjectForm = lazyregexp.New(`^(?:CN|OU?|C|L|ST|DC|UID) *=`)
	// Keytool and OpenSSL print spaces around an attribute's name. The subject in a client's
	// principal has none.
	attributeName = lazyregexp.New(`(^|[^\\],) *([A-Z]+) *= *`)
)

// NormalizePrincipal returns a principal without the characters that copying and pasting tend to
// add: invisible characters, leading and trailing spaces, and spaces between the parts of a
// certificate's subject. Principals are compared exactly, so an ACL with such a typo denies and
// revokes nothing.
func NormalizePrincipal(principal string) string {
	visible := strings.Map(func(r rune) rune {
		if unicode.In(r, unicode.Cc, unicode.Cf) {
			return -1
		}
		return r
	}, principal)
	kind, name, typed := strings.Cut(strings.TrimSpace(visible), ":")
	if !typed {
		return kind
	}
	name = strings.TrimSpace(name)
	if kind == "User" && subjectForm().MatchString(name) {
		name = attributeName().ReplaceAllString(name, "$1$2=")
	}
	return kind + ":" + name
}
