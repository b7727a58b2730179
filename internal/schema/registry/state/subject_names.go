package state

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// A subject outside the default context is called ":.context:name", and ":.context:" names the
// context itself. In the default context the prefix is left out, so "" names that context.
const (
	defaultContext = "."
	globalContext  = ".__GLOBAL" // has only settings, which all contexts inherit
	// AllContexts, at the start of a subject prefix, makes it match in every context.
	AllContexts = ":*:"

	maxSubjectBytes = 4096
)

// splitContext returns the context of a subject and its name there.
func splitContext(subject string) (context, name string) {
	if !strings.HasPrefix(subject, ":.") {
		return defaultContext, subject
	}
	context, name, _ = strings.Cut(subject[1:], ":")
	return context, name
}

func contextOf(subject string) string {
	context, _ := splitContext(subject)
	return context
}

// QualifySubject returns the canonical name of a subject that is given within a context, such as
// ".staging". A subject that names its own context keeps that context.
func QualifySubject(context, subject string) string {
	for context == defaultContext || strings.HasPrefix(subject, ":.") {
		if !strings.HasPrefix(subject, ":.") {
			return subject
		}
		if context, subject = splitContext(subject); context != defaultContext {
			break
		}
	}
	return ":" + context + ":" + subject
}

func canonical(subject string) string { return QualifySubject(defaultContext, subject) }

// isContext reports whether a canonical name denotes a context rather than a subject.
func isContext(subject string) bool {
	_, name := splitContext(subject)
	return name == ""
}

// checkName rejects a subject name that cannot be stored. It also accepts the name of a context.
func checkName(subject string) error {
	context, name := splitContext(subject)
	odd := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("._-", r)
	}
	var why string
	switch {
	case len(subject) > maxSubjectBytes:
		return Errorf(CodeInvalidSubject, "Invalid subject: the name is %d bytes long, and the limit is %d",
			len(subject), maxSubjectBytes)
	case !utf8.ValidString(subject) || strings.ContainsFunc(subject, unicode.IsControl):
		why = "the name must be valid UTF-8 without control characters"
	case strings.ContainsFunc(context, odd):
		why = "a context name can contain only letters, digits, '.', '_' and '-'"
	case name == "__GLOBAL" || name == "__EMPTY" || strings.HasPrefix(name, AllContexts),
		context == globalContext && name != "":
		why = "the name is reserved"
	default:
		return nil
	}
	return Errorf(CodeInvalidSubject, "Invalid subject %q: %s", subject, why)
}
