package recordops

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/util/humanize"
)

// Filter selects records. All of its parts that are set must match. It is not safe for concurrent
// use.
type Filter struct {
	Key   *KeyQuery
	Text  *TextQuery     // matches the displayed key, value or headers
	Regex *regexp.Regexp // matches the displayed or raw key, value or headers
	Where []FilterCondition

	// DecodedOnly keeps Regex from searching the bytes of a key or value that a schema has decoded.
	DecodedOnly bool
	// Invert selects exactly the records that the filter would otherwise reject.
	Invert bool

	// undecoded counts the records that did not match while their key or value could not be decoded
	// completely. cause is the reason for the first such record.
	undecoded int64
	cause     error
	// seen has an entry for each of Where. It is nil until a record has passed the other parts.
	seen      []fieldHistory
	unescaped []byte
}

// IsSet reports whether the filter has any condition, and so can reject a record.
func (f *Filter) IsSet() bool {
	return f.Key != nil || f.Text != nil || f.Regex != nil || f.Where != nil
}

// Match reports whether a record passes the filter. It decodes no more of the record than it needs.
func (f *Filter) Match(r *LazyRecord) bool {
	ok, uncertain := f.match(r)
	if err := cmp.Or(r.err(), uncertain); !ok && err != nil {
		f.undecoded++
		f.cause = cmp.Or(f.cause, err)
	}
	return ok != f.Invert
}

// Matcher returns Match as a function for a search through many records. The function reuses one
// LazyRecord.
func (f *Filter) Matcher(ctx context.Context, c *Codec) func(*kgo.Record) bool {
	view := new(LazyRecord)
	return func(r *kgo.Record) bool {
		*view = LazyRecord{ctx: ctx, codec: c, record: r}
		return f.Match(view)
	}
}

// MissedMatchesWarning explains why the filter may have missed matches, or returns "".
func (f *Filter) MissedMatchesWarning() string {
	var reasons []string
	for i, seen := range f.seen {
		if reason := f.Where[i].mismatchWarning(seen); reason != "" {
			reasons = append(reasons, reason)
		}
	}
	if f.cause != nil {
		reasons = append(reasons, fmt.Sprintf("%s could not be decoded: %s", humanize.Count(f.undecoded, "record"), f.cause))
	}
	if reasons == nil {
		return ""
	}
	effect := "the search may have missed matches"
	if f.Invert {
		effect += ", which the inverted search then includes"
	}
	return effect + ", because " + strings.Join(reasons, "; and because ")
}

// DescribeMissingFields returns a clause that names the fields of Where which no record has had, or
// "". A misspelt field would otherwise look like a value that does not occur.
func (f *Filter) DescribeMissingFields() string {
	var names []string
	hint := ""
	for i, seen := range f.seen {
		p := f.Where[i].path
		if seen.exists || slices.Contains(names, p.text) {
			continue
		}
		names = append(names, p.text)
		if p.root == "" && slices.Contains([]string{"key", "value", "header", "headers"}, p.steps[0]) {
			hint = "; use no prefix for fields of the value, @key for the key, and @header.NAME for a header"
		}
	}
	if names == nil {
		return ""
	}
	return "none of the searched records has the field " + strings.Join(names, " or ") + hint
}

// match ignores Invert. If the record does not match, uncertain is set if the reason may be data
// that the filter could not read.
func (f *Filter) match(r *LazyRecord) (ok bool, uncertain error) {
	if f.Key != nil && !f.Key.matches(r) {
		return false, nil
	}
	if f.Text != nil && !f.anyPartMatches(r, f.Text.occursIn) || f.Regex != nil && !f.regexMatches(r) {
		return false, cmp.Or(r.Value().unknownError(), r.Key().unknownError())
	}
	if f.seen == nil {
		f.seen = make([]fieldHistory, len(f.Where))
	}
	ok = true
	for i := range f.Where {
		c, seen := &f.Where[i], &f.seen[i]
		if !ok && seen.exists {
			continue
		}
		values := c.values(r)
		seen.exists = seen.exists || len(values) > 0
		if ok && !c.matches(values, seen) {
			ok = false
			if field := c.path.field(r); field != nil {
				uncertain = field.hiddenDataError(c.path.steps, values)
			}
		}
	}
	return ok, uncertain
}

func (f *Filter) regexMatches(r *LazyRecord) bool {
	inStored := func(field *KeyOrValue) bool {
		return !(f.DecodedOnly && field.JSON != nil) && !bytes.Equal(field.DisplayValue(), field.Raw) && f.Regex.Match(field.Raw)
	}
	return f.anyPartMatches(r, f.Regex.Match) || inStored(r.Key()) || inStored(r.Value())
}

// anyPartMatches searches the value, the key and the headers, each as it is written and with its
// JSON escapes resolved.
func (f *Filter) anyPartMatches(r *LazyRecord, matches func([]byte) bool) bool {
	in := func(data []byte) bool {
		if found := matches(data); found || !hasEscapes(data) {
			return found
		}
		f.unescaped = appendUnescaped(f.unescaped[:0], data)
		return matches(f.unescaped)
	}
	if in(r.Value().DisplayValue()) || in(r.Key().DisplayValue()) {
		return true
	}
	for _, h := range r.record.Headers {
		if in(h.Value) || in([]byte(h.Key)) {
			return true
		}
	}
	return r.Value().opaqueMatches(in) || r.Key().opaqueMatches(in)
}
