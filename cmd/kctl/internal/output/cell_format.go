package output

import (
	"fmt"
	"time"

	"github.com/karstlog/karst/internal/util/humanize"
)

// JoinInts formats broker ids as 1,2,3.
func JoinInts(ids []int32) string { return humanize.IDs(ids) }

func StringOrEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

func EmptyIfNil[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}

func FormatSeconds(s *float64) string {
	if s == nil {
		return ""
	}
	if *s < 10 {
		return fmt.Sprintf("%.1fs", *s)
	}
	return humanize.Duration(time.Duration(*s * float64(time.Second)))
}

func NilIfEmpty(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

// NilIfNegative returns a pointer to n, or nil if n is negative. Brokers use -1 for "unknown".
func NilIfNegative(n int64) *int64 {
	if n < 0 {
		return nil
	}
	return &n
}

// FormatOrUnknown formats a number that may be null.
func FormatOrUnknown(n *int64, format func(int64) string) string {
	if n == nil {
		return "unknown"
	}
	return format(*n)
}

// SizeColumn returns a column of sizes in bytes. A negative number means unknown.
func SizeColumn[T any](key, head, doc string, bytes func(T) int64) Column[T] {
	return Column[T]{
		Key: key, Head: head, Doc: doc, Right: true, Value: func(r T) any { return NilIfNegative(bytes(r)) },
		Text: func(r T) string { return FormatOrUnknown(NilIfNegative(bytes(r)), humanize.Size) },
	}
}

// FormatStaleCount formats a count whose current value is unknown. n is the last known value.
func FormatStaleCount(n int64) string { return "unknown (was " + humanize.Number(n) + ")" }

// StaleCountColumn returns a column of counts that may be out of date. A table shows such a count
// as "unknown", with the last known value. Machine-readable output keeps a stale count above 0,
// because scripts look for exactly those, but has null instead of a stale 0, which would wrongly
// suggest that all is well.
func StaleCountColumn[T any](key, head, doc string, count func(T) (n int, stale bool)) Column[T] {
	return Column[T]{
		Key: key, Head: head, Doc: doc, Right: true,
		Value: func(r T) any {
			if n, stale := count(r); n > 0 || !stale {
				return n
			}
			return nil
		},
		Text: func(r T) string {
			n, stale := count(r)
			if stale {
				return FormatStaleCount(int64(n))
			}
			return humanize.Number(int64(n))
		},
	}
}
