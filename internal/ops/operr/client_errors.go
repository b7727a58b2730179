package operr

import (
	"errors"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// Go and franz-go describe an unreachable broker in their own terms, and export no types for most
// of these errors. All code that shows an error or a warning therefore passes its text through
// ReplaceLibraryPhrases.

const (
	brokerTooOldText = "broker is too old; the broker has already indicated it will not know how to handle the request"
	unknownKeyText   = "request key is unknown"
	fieldTooLongText = "request has a field too long to encode"
)

// ReplaceLibraryPhrases replaces the error phrases of Go and franz-go in a text with wording that
// users understand.
func ReplaceLibraryPhrases(text string) string {
	return strings.NewReplacer(
		noControllerText, "the cluster has no controller",
		brokerTooOldText, "the broker does not support this request",
		fieldTooLongText, "a name or value exceeds the Kafka protocol's limit of 32767 bytes",
		"context deadline exceeded", "timed out",
		"context canceled", "the request was cancelled before a response arrived",
		"i/o timeout", "timed out",
		"has 1 separate shard errors, first: ", "failed on 1 broker: ",
		"separate shard errors, first: ", "failed sub-requests; first error: ",
		"unable to dial: dial tcp: ", "cannot connect: ",
		"unable to dial: dial tcp ", "cannot connect to ",
		"unable to dial: ", "cannot connect: ",
		"dial tcp: ", "",
		"dial tcp ", "",
		": connect: ", ": ",
	).Replace(text)
}

// IsUnsupported reports whether a broker does not support a request, because it is Apache Kafka or
// too old.
func IsUnsupported(err error) bool {
	return err != nil && (errors.Is(err, kerr.UnsupportedVersion) ||
		strings.Contains(err.Error(), brokerTooOldText) || strings.Contains(err.Error(), unknownKeyText))
}

// IsStringTooLong reports whether a request was not sent because one of its strings is too long.
func IsStringTooLong(err error) bool {
	return err != nil && strings.Contains(err.Error(), fieldTooLongText)
}

var errorCode = lazyregexp.New(`\b[A-Z][A-Z_]+( \(-?\d+\))?: `)

// TextWithoutErrorCodes is ReplaceLibraryPhrases for the console. It also removes the names of
// Kafka's error codes, and keeps the descriptions that follow them.
func TextWithoutErrorCodes(text string) string {
	return errorCode().ReplaceAllStringFunc(ReplaceLibraryPhrases(text), func(match string) string {
		name := match[:strings.IndexAny(match, " :")]
		for code := int16(-1); code < 256; code++ {
			if k := kerr.TypedErrorForCode(code); k != nil && k.Message == name {
				return ""
			}
		}
		return match
	})
}
